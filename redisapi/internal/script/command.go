package script

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/onced/onced/internal/redistable"
)

// change is what a script writes. The zero value means nothing.
type change struct {
	action redistable.ValueAction
	key    term
	data   term // for SetValue
	expiry expiry
}

// expiry is the time to live in a command. The zero value means forever.
type expiry struct {
	amount term
	unit   time.Duration
	keep   bool
}

// timeLeft is the reply to PTTL.
var timeLeft = term{kind: formulaTerm, text: "pttl"}

// command returns the reply to a call of Redis. caught is set if an error would not end the script.
func (t *tracer) command(args []term, caught bool) term {
	switch {
	case len(args) < 2 || args[0].kind != stringTerm || args[1].kind != keyTerm:
		return t.fail(errors.New("it calls a command without one of its KEYS"))
	case t.change != change{}:
		return t.fail(errors.New("it calls a command after a write"))
	}
	name, key, args := lower(args[0].text), args[1], args[2:]
	unit := time.Second
	if strings.HasPrefix(name, "p") {
		unit = time.Millisecond
	}
	switch n := len(args); {
	case name == "get" && n == 0:
		if t.exists(key) {
			return term{kind: storedTerm}
		}
		return boolean(false)
	case name == "exists" && n == 0:
		return count(t.exists(key))
	case name == "pttl" && n == 0:
		t.exists(key)
		return timeLeft
	case (name == "del" || name == "unlink") && n == 0:
		return count(t.write(t.exists(key), change{action: redistable.DeleteValue, key: key}))
	case (name == "expire" || name == "pexpire") && n == 1:
		c := change{action: redistable.SetExpiry, key: key, expiry: expiry{amount: args[0], unit: unit}}
		t.useTime(c, caught)
		return count(t.write(t.exists(key), c))
	case name == "setnx" && n == 1:
		return count(t.set(key, args[0], expiry{}, "nx", caught).isTrue())
	case (name == "setex" || name == "psetex") && n == 2:
		return t.set(key, args[1], expiry{amount: args[0], unit: unit}, "", caught)
	case name == "set" && n > 0:
		e, condition := t.setOptions(args[1:])
		return t.set(key, args[0], e, condition, caught)
	}
	return t.fail(fmt.Errorf("it calls the command %.40q, or calls it with other arguments than locks do", name))
}

// lower converts only ASCII letters, as Redis does.
func lower(text string) string {
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			r += 'a' - 'A'
		}
		return r
	}, text)
}

// exists reports whether a key has a value. Only one key can be examined.
func (t *tracer) exists(key term) bool {
	if t.form.key != (term{}) && t.form.key != key {
		t.fail(errors.New("it examines more than one key"))
	}
	t.form.key = key
	return t.state != missing
}

// write records a change if it takes effect, and reports whether it does.
func (t *tracer) write(applies bool, c change) bool {
	if applies {
		t.change = c
	}
	return applies
}

// useTime records that Redis checks a time, which it does even if the command has no effect.
func (t *tracer) useTime(c change, caught bool) {
	f := t.form
	if kind := c.expiry.amount.kind; kind != argumentTerm && kind != stringTerm && !c.expiry.amount.isNumber() {
		t.fail(errors.New("its time to live is not a number or an argument"))
	}
	if f.timed.action != 0 && f.timed.expiry != c.expiry {
		f.severalTimes = true
	}
	f.unclearErrors = f.unclearErrors || caught || f.timed.action != 0 && f.timed.action != c.action
	if f.timed.action != redistable.SetValue { // SET accepts fewer times than EXPIRE.
		f.timed = c
	}
	t.checksTime = true
}

// setOptions returns the options of SET. The condition is "nx", "xx", or "".
func (t *tracer) setOptions(options []term) (e expiry, condition string) {
	for ; len(options) > 0; options = options[1:] {
		option := ""
		if options[0].kind == stringTerm {
			option = lower(options[0].text)
		}
		unit, isTime := map[string]time.Duration{"ex": time.Second, "px": time.Millisecond}[option]
		switch {
		case (option == "nx" || option == "xx") && condition == "":
			condition = option
		case option == "keepttl" && e == expiry{}:
			e.keep = true
		case isTime && e == expiry{} && len(options) > 1:
			options = options[1:]
			e = expiry{amount: options[0], unit: unit}
		default:
			t.fail(errors.New("it calls SET with other options than locks do"))
		}
	}
	return e, condition
}

func (t *tracer) set(key, data term, e expiry, condition string, caught bool) term {
	if !data.isInput() {
		return t.fail(errors.New("it stores something other than a string or an argument"))
	}
	c := change{action: redistable.SetValue, key: key, data: data, expiry: e}
	if e.unit != 0 {
		t.useTime(c, caught)
	}
	if t.write(condition == "" || t.exists(key) == (condition == "xx"), c) {
		return term{kind: okTerm}
	}
	return boolean(false)
}
