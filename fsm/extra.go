package fsm

import (
	"encoding/binary"

	"github.com/onced/onced"
)

// LookupLevel is the feature level from which rows have an Extra.
const LookupLevel = 6

// Extra is the part of a Row that only lookups, steps, labels, and several attempts need. Like a Row, it is never modified, only
// replaced.
type Extra struct {
	// Attempts are those that have ended. The current attempt has the number NumberOffset + Row.Attempt, and began at
	// StartedAt, which is 0 for the first one.
	Attempts     []onced.Attempt
	NumberOffset uint32
	StartedAt    int64
	// ClearedAt is when a lookup or an operator last found that the operation had not happened, or 0.
	ClearedAt int64

	Lookup *onced.Lookup // of the current attempt
	Asked  Asked

	Resumable bool       // the current attempt was reserved with steps
	Worked    bool       // the current attempt has started a step, or looked one up
	Steps     []StepName // those that have started

	Step             *onced.Step // the row is a step; its Token is 0
	OperationAttempt uint32      // of a step: the number of the operation's attempt that reserved it
	EndsAt           int64       // of a step: when its operation expires; 0 while that is not completed

	// The other fields need GuardLevel.
	Subject  *onced.Subject
	Standing Standing
	Members  []onced.ID // not in a record; see guardRow and orderRow

	// These fields need SecretsLevel.
	ErasedAt int64  // when an operator erased the row, or 0; see erase.go
	StepSeed string // of an erased operation with steps, because it cannot be computed anymore

	Named *Named // needs NamedLevel
}

// Asked describes the lookups for the current attempt. It is zero before the first one.
type Asked struct {
	Count     uint32
	FirstAt   int64
	At        int64  // of the latest question, like the other fields
	Until     int64  // when it was answered, or when its time is over
	Token     uint64 // 0 after the answer
	Owner     string
	ByAccount bool
	Failed    bool // the answer was that the lookup could not tell
	Wanted    bool // the row has blocked another key since then, so its next lookup should not wait
}

// StepName is a step in the row of its operation.
type StepName struct {
	Name string
	Done bool // the step is known to be completed, so that a later step need not read it
	// ReleasedIn is the number of the operation's attempt that released the step, or 0. If that attempt starts another
	// step, this one is Skipped for good.
	ReleasedIn uint32
	Skipped    bool
}

var noExtra Extra

// extra returns the Extra of a row for reading. r can be nil.
func (r *Row) extra() *Extra {
	if r == nil || r.Extra == nil {
		return &noExtra
	}
	return r.Extra
}

// edit gives a new row a copy of its Extra, and returns that. The slices in it are still shared.
func (r *Row) edit() *Extra {
	r.Extra = new(*r.extra())
	return r.Extra
}

// The flags of an encoded Extra. A part without its flag is zero.
const (
	extraLookup = 1 << iota
	extraAsked
	extraResumable
	extraWorked
	extraStep
	extraSubject
	extraStanding
	extraMembers
)

func (e *Extra) append(b []byte) []byte {
	b = append(b, bits(e.Lookup != nil, e.Asked != Asked{}, e.Resumable, e.Worked, e.Step != nil, e.Subject != nil, e.Standing != Standing{}, len(e.Members) > 0))
	b = appendInts(b, int64(e.NumberOffset), e.StartedAt, e.ClearedAt, int64(len(e.Attempts)), int64(len(e.Steps)))
	for _, a := range e.Attempts {
		b = appendInts(b, int64(a.Number), int64(a.OperationAttempt), int64(a.StartedAt), int64(a.UnknownAt), int64(a.SettledAt))
		b = appendBytes(appendBytes(appendBytes(b, a.UnknownReason), a.Outcome), a.SettledBy)
	}
	for _, s := range e.Steps {
		b = appendBytes(appendInts(append(b, bits(s.Done, s.Skipped)), int64(s.ReleasedIn)), s.Name)
	}
	if l := e.Lookup; l != nil {
		b = appendBytes(appendBytes(appendBytes(append(b, bits(l.ByAccount)), l.Name), l.Account), l.Caller)
	}
	if a := e.Asked; a != (Asked{}) {
		b = appendInts(append(b, bits(a.ByAccount, a.Failed, a.Wanted)), int64(a.Count), a.FirstAt, a.At, a.Until, int64(a.Token))
		b = appendBytes(b, a.Owner)
	}
	if s := e.Step; s != nil {
		b = appendBytes(appendBytes(appendBytes(b, s.Name), s.Scope), s.Key)
		b = appendInts(b, int64(e.OperationAttempt), e.EndsAt)
	}
	if e.Subject != nil {
		b = appendSubject(b, e.Subject)
	}
	if s := e.Standing; s != (Standing{}) {
		b = append(b, bits(s.Declined, s.Allowed, s.RanOutsideSteps, s.LateResponse, s.Shared, s.OrderPaid, s.OrderFailed, s.Kept))
		b = append(b, byte(s.Overrode)|bits(s.Checked)<<7) // No Outcome needs the highest bit.
	}
	if len(e.Members) > 0 {
		b = appendInts(b, int64(len(e.Members)))
	}
	for _, id := range e.Members {
		b = appendID(b, id)
	}
	return b
}

func (d *decoder) extra() *Extra {
	flags := d.byte()
	e := &Extra{
		Resumable: flags&extraResumable != 0, Worked: flags&extraWorked != 0,
		NumberOffset: uint32(d.varint()), StartedAt: d.varint(), ClearedAt: d.varint(),
	}
	attempts, steps := d.varint(), d.varint()
	for ; attempts > 0 && !d.failed; attempts-- {
		e.Attempts = append(e.Attempts, onced.Attempt{
			Number: uint32(d.varint()), OperationAttempt: uint32(d.varint()),
			StartedAt: onced.Instant(d.varint()), UnknownAt: onced.Instant(d.varint()), SettledAt: onced.Instant(d.varint()),
			UnknownReason: d.text(), Outcome: d.text(), SettledBy: d.text(),
		})
	}
	for ; steps > 0 && !d.failed; steps-- {
		set := d.byte()
		e.Steps = append(e.Steps, StepName{Done: set&1 != 0, Skipped: set&2 != 0, ReleasedIn: uint32(d.varint()), Name: d.text()})
	}
	if flags&extraLookup != 0 {
		e.Lookup = &onced.Lookup{ByAccount: d.byte() != 0, Name: d.text(), Account: d.text(), Caller: d.text()}
	}
	if flags&extraAsked != 0 {
		set := d.byte()
		e.Asked = Asked{
			ByAccount: set&1 != 0, Failed: set&2 != 0, Wanted: set&4 != 0,
			Count: uint32(d.varint()), FirstAt: d.varint(), At: d.varint(), Until: d.varint(), Token: uint64(d.varint()), Owner: d.text(),
		}
	}
	if flags&extraStep != 0 {
		e.Step = &onced.Step{Name: d.text(), Scope: d.text(), Key: onced.Key(d.text())}
		e.OperationAttempt, e.EndsAt = uint32(d.varint()), d.varint()
	}
	if flags&extraSubject != 0 {
		e.Subject = d.subject()
	}
	if flags&extraStanding != 0 {
		set, more := d.byte(), d.byte()
		e.Standing = Standing{
			Declined: set&1 != 0, Allowed: set&2 != 0, RanOutsideSteps: set&4 != 0, LateResponse: set&8 != 0, Shared: set&16 != 0,
			OrderPaid: set&32 != 0, OrderFailed: set&64 != 0, Kept: set&128 != 0, Overrode: Outcome(more & 127), Checked: more&128 != 0,
		}
	}
	if flags&extraMembers != 0 {
		for members := d.varint(); members > 0 && !d.failed; members-- {
			e.Members = append(e.Members, onced.ID{Tenant: d.text(), Scope: d.text(), Key: onced.Key(d.text())})
		}
	}
	return e
}

func (n *Named) append(b []byte) []byte {
	b = appendInts(append(b, bits(n.Resumed, n.Wanted, n.Replaced, n.Offered, n.PassedAt != 0), byte(n.Canceled)), n.Since, n.DueAt, n.Errors, n.Crashes)
	for _, text := range [...]string{n.Name, n.Account, n.Caller, n.Input, string(n.Stopped), n.Payment} {
		b = appendBytes(b, text)
	}
	if n.PassedAt != 0 {
		b = appendInts(b, n.PassedAt)
	}
	return b
}

func (d *decoder) named() *Named {
	set := d.byte()
	n := &Named{
		Resumed: set&1 != 0, Wanted: set&2 != 0, Replaced: set&4 != 0, Offered: set&8 != 0, Canceled: Outcome(d.byte()),
		Since: d.varint(), DueAt: d.varint(), Errors: d.varint(), Crashes: d.varint(),
		Name: d.text(), Account: d.text(), Caller: d.text(), Input: d.text(), Stopped: onced.StopReason(d.text()), Payment: d.text(),
	}
	if set&16 != 0 {
		n.PassedAt = d.varint()
	}
	return n
}

// bits returns a byte whose lowest bit is the first argument.
func bits(set ...bool) (b byte) {
	for i, is := range set {
		if is {
			b |= 1 << i
		}
	}
	return b
}

func appendInts(b []byte, values ...int64) []byte {
	for _, v := range values {
		b = binary.AppendVarint(b, v)
	}
	return b
}
