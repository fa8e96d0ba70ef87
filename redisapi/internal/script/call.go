package script

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"github.com/onced/onced/internal/redistable"
)

// Call is a script with its keys and arguments.
type Call struct {
	// Write has the effect of the script. If TimeError is set, the script has no effect, and Write must not run.
	Write redistable.ValueWrite
	// TimeError says why the time to live is invalid. Redis reports it only if the script reaches the command that has
	// the time, so the reply depends on the value of Write.EqualKey; see ReplyToRead.
	TimeError error

	script  *Script
	replies [states]Reply
}

// Reply is what a script returns: nil, an int64, a []byte, OK, or the TimeError.
type Reply any

// OK is the reply of SET.
type OK struct{}

// storedValue stands for the value of the key until it is known.
type storedValue struct{}

// ParseTime parses the time to live of a command with the given action.
type ParseTime func(action redistable.ValueAction, unit time.Duration, amount []byte) (redistable.ExpiryTime, error)

// Bind returns a call, which does not refer to the memory of the keys and the arguments. The error says why no write has
// the effect of the script with these arguments.
func (s *Script) Bind(keys, args [][]byte, parse ParseTime) (*Call, error) {
	if len(keys) < s.keys || s.oneKey && len(keys) > 1 || len(args) < s.arguments {
		return nil, fmt.Errorf("the script got %d keys and %d arguments; this port supports it with %d and %d",
			len(keys), len(args), s.keys, s.arguments)
	}
	in := inputs{keys, args}
	for _, argument := range s.numbers {
		if _, ok := wholeNumber(in.bytes(argument)); !ok {
			return nil, fmt.Errorf("the script converts ARGV[%d] to a number; this port supports only whole numbers of up to 15 digits", argument.n)
		}
	}
	c := &Call{script: s, Write: redistable.ValueWrite{
		Key: string(in.bytes(s.write.key)), Action: s.write.action, Data: in.bytes(s.write.data),
		If: s.condition, EqualKey: string(in.bytes(s.key)), EqualData: in.bytes(s.owner),
		Expiry: redistable.ExpiryTime{Keep: s.write.expiry.keep},
	}}
	for st, reply := range s.replies {
		c.replies[st] = in.reply(reply)
		c.Write.ReturnOld = c.Write.ReturnOld || reply.kind == storedTerm
	}
	if s.timed.action == 0 {
		return c, nil
	}
	if s.extension != (extension{}) {
		return c, c.extend(in, parse)
	}
	return c, c.setTime(in, parse)
}

// setTime checks the script's time to live, and adds it to the write.
func (c *Call) setTime(in inputs, parse ParseTime) error {
	s, timed := c.script, c.script.timed
	amount := in.bytes(timed.expiry.amount)
	if amount == nil {
		return errors.New("the time to live in the script is too large")
	}
	expiry, err := parse(timed.action, timed.expiry.unit, amount)
	if err != nil && s.unclearErrors {
		return errInvalidTime
	}
	if c.TimeError = err; s.write.expiry.unit != 0 {
		c.Write.Expiry = expiry
	}
	for st, outcomes := range s.outcomes { // A state that writes without checking the time would need the write.
		if err != nil && !outcomes[0].checksTime && outcomes[0].change != (change{}) {
			return errInvalidTime
		}
		if err != nil && outcomes[0].checksTime {
			c.replies[st] = err
		}
	}
	return nil
}

var errInvalidTime = errors.New("the time to live in the script is not a positive whole number")

// extend is setTime for the scripts of redis-py.
func (c *Call) extend(in inputs, parse ParseTime) error {
	s := c.script
	amount := in.bytes(s.write.expiry.amount)
	expiry, err := parse(redistable.SetExpiry, s.write.expiry.unit, amount)
	if err != nil {
		return errInvalidTime
	}
	expiry.Extend = s.adds && string(in.args[2]) == "0"
	switch {
	case expiry.AfterMs > 0:
	case expiry.Extend && string(amount) == "0", s.onlyPositive && !expiry.Extend:
		expiry = redistable.ExpiryTime{Keep: true}
	case s.onlyPositive: // The result would depend on the remaining time.
		return errors.New("this port cannot extend a lock by a negative time")
	}
	c.Write.Expiry = expiry
	return nil
}

// ReplyToWrite returns the script's reply, given the result of Write.
func (c *Call) ReplyToWrite(result redistable.ValueResult) Reply {
	st := other
	switch {
	case result.Applied && (result.Existed || c.script.condition == redistable.IfEqual):
		st = own
	case !result.Existed:
		st = missing
	}
	return c.reply(st, result.Old)
}

// ReplyToRead returns the reply of a call with a TimeError, given the value of Write.EqualKey, or nil.
func (c *Call) ReplyToRead(value *redistable.Value) Reply {
	switch {
	case value == nil:
		return c.replies[missing]
	case bytes.Equal(value.Data, c.Write.EqualData):
		return c.reply(own, value.Data)
	}
	return c.reply(other, value.Data)
}

func (c *Call) reply(st state, stored []byte) Reply {
	if _, ok := c.replies[st].(storedValue); ok {
		return stored
	}
	return c.replies[st]
}

// inputs contains KEYS and ARGV.
type inputs struct{ keys, args [][]byte }

// bytes returns a copy of what Redis receives for a term, or nil if there is no such text.
func (in inputs) bytes(t term) []byte {
	switch t.kind {
	case stringTerm:
		return append([]byte{}, t.text...)
	case keyTerm:
		return append([]byte{}, in.keys[t.n-1]...)
	case argumentTerm:
		return append([]byte{}, in.args[t.n-1]...)
	case integerTerm:
		return strconv.AppendInt(nil, t.n, 10)
	case convertedTerm:
		if n, _ := wholeNumber(in.args[t.n-1]); isExact(float64(n) * float64(t.factor)) {
			return strconv.AppendInt(nil, n*t.factor, 10)
		}
	}
	return nil
}

func (in inputs) reply(t term) Reply {
	switch t.kind {
	case nilTerm:
		return nil
	case okTerm:
		return OK{}
	case integerTerm:
		return t.n
	case storedTerm:
		return storedValue{}
	}
	return in.bytes(t)
}

// plainNumber matches the usual ones of the many spellings that Lua converts. Some clients send 1000.0 for 1000.
var plainNumber = regexp.MustCompile(`^(0|-?[1-9]\d{0,14})(?:\.0{0,15})?$`)

func wholeNumber(text []byte) (n int64, ok bool) {
	match := plainNumber.FindSubmatch(text)
	if match == nil {
		return 0, false
	}
	n, err := strconv.ParseInt(string(match[1]), 10, 64)
	return n, err == nil
}
