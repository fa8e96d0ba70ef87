package script

import (
	"errors"
	"reflect"

	"github.com/onced/onced/internal/redistable"
)

// state is the state of the key that a script examines.
type state uint8

const (
	missing state = iota
	own           // it has the value that the script compares it with
	other
	states // their number
)

// form is the canonical form of a script.
type form struct {
	key   term // that it examines
	owner term // that it compares the key's value with
	// outcomes has one element for each state, or one for each combination of answers if the script has questions.
	outcomes [states][]outcome

	keys, arguments int    // how many it needs
	oneKey          bool   // it would treat further keys like the first one
	numbers         []term // the arguments that it converts to numbers

	timed         change // a command with a time to live
	severalTimes  bool   // other commands have another one
	unclearErrors bool   // an invalid time would not simply end the script
}

// outcome is what a script does in one state.
type outcome struct {
	questions  []string // with the answers that lead to this outcome
	checksTime bool     // an invalid time to live results in an error
	change     change
	reply      term
}

// Script is a recognized script. It is safe for concurrent use.
type Script struct {
	form
	write     change
	condition redistable.ValueConditions
	replies   [states]term
	extension
}

// extension describes the scripts of redis-py, whose write also depends on the arguments and the time that is left.
type extension struct {
	adds         bool // if ARGV[3] is 0, the time is added to the current one
	onlyPositive bool // a time that is not positive leaves the lock unchanged
}

var (
	errConditions = errors.New("its write depends on more than the value of its key")
	errNotOneKey  = errors.New("it does not write a key only if the key is missing, or only if it has the caller's value")
)

// Recognize returns the script with the given text. The error says why it is not a script for locks.
func Recognize(text string) (*Script, error) {
	f, err := reduce(text)
	if err != nil {
		return nil, err
	}
	s := &Script{form: f}
	for st, outcomes := range f.outcomes {
		if len(outcomes) > 1 {
			return findExtension(f)
		}
		s.replies[st] = outcomes[0].reply
	}
	if f.severalTimes || f.timed.expiry.amount.kind == formulaTerm {
		return nil, errArithmetic
	}
	if !s.findWrite() {
		return nil, errNotOneKey
	}
	return s, nil
}

// reduce returns the canonical form of a script.
func reduce(text string) (f form, _ error) {
	tokens, err := tokenize(text)
	if err != nil {
		return f, err
	}
	for st := range states {
		for answers := range uint(1 << maxQuestions) {
			t := tracer{form: &f, state: st, tokens: tokens, answers: answers}
			if t.script(); t.err != nil {
				return f, t.err
			}
			if answers>>len(t.questions) == 0 { // Otherwise, an earlier trace had the same answers to its questions.
				f.outcomes[st] = append(f.outcomes[st], t.outcome)
			}
			if len(t.questions) == 0 {
				break
			}
		}
	}
	return f, nil
}

// findWrite finds the conditional write that has the script's effect in all states. Its result must tell apart the
// states that have different replies.
func (s *Script) findWrite() bool {
	ifMissing, ifOwn, none := s.outcomes[missing][0].change, s.outcomes[own][0].change, change{}
	switch {
	case s.outcomes[other][0].change != none:
		return false
	case ifOwn == none: // The result does not say whose value the key has.
		s.write, s.condition = ifMissing, redistable.IfAbsent
		return ifMissing != none && ifMissing.key == s.key && s.replies[own] == s.replies[other]
	case ifMissing == none && ifOwn.key != s.key: // The result describes only the key that is written.
		s.write, s.condition = ifOwn, redistable.IfEqual
		return s.replies[missing] == s.replies[other] && s.replies[own].kind != storedTerm
	case ifMissing == none:
		s.write, s.condition = ifOwn, redistable.IfEqual
		return true
	}
	s.write, s.condition = ifMissing, redistable.IfEqualOrAbsent
	renewal := change{action: redistable.SetExpiry, key: s.key, expiry: ifMissing.expiry}
	return ifMissing.key == s.key && (ifOwn == ifMissing || ifOwn == renewal && ifMissing.data == s.owner)
}

// findExtension returns the script of redis-py that has the same form.
func findExtension(f form) (*Script, error) {
	for _, known := range extensions {
		if reflect.DeepEqual(f, known.form) {
			return known, nil
		}
	}
	return nil, errConditions
}

var extensions = []*Script{
	newExtension(extension{onlyPositive: true}),
	newExtension(extension{adds: true}),
	newExtension(extension{adds: true, onlyPositive: true}),
}

// newExtension returns a script that extends a lock. The text is what the script means.
func newExtension(e extension) *Script {
	text := `if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end local ms = ARGV[2] `
	condition := redistable.IfEqual
	if e.adds {
		text += `local left = redis.call('pttl', KEYS[1]) if left < 0 then return 0 end if ARGV[3] == '0' then ms = ms + left end `
		condition |= redistable.IfExpires
	}
	if e.onlyPositive {
		text += `if tonumber(ms) <= 0 then return 1 end `
	}
	f, err := reduce(text + `redis.call('pexpire', KEYS[1], ms) return 1`)
	if err != nil {
		panic(err)
	}
	write := f.timed
	write.expiry.amount = term{kind: argumentTerm, n: 2}
	return &Script{form: f, write: write, condition: condition, replies: [states]term{integer(0), integer(1), integer(0)}, extension: e}
}
