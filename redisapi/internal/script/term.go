package script

import "fmt"

// term is the value of an expression in one state of the key, as far as it is known without the arguments.
type term struct {
	kind termKind
	n    int64  // the integer, or the index in KEYS or ARGV from 1
	text string // the string, or the formula
	// factor is what a converted argument is multiplied by.
	factor int64
}

type termKind uint8

const (
	nilTerm termKind = iota
	falseTerm
	trueTerm
	okTerm // the reply to SET
	integerTerm
	stringTerm
	keyTerm
	argumentTerm
	convertedTerm // an argument as a number
	formulaTerm   // any other number that depends on the arguments or on the time that the key has left
	storedTerm    // the value of the key
)

// maxInteger limits all numbers to those that Lua represents exactly.
const maxInteger = 1 << 53

func boolean(b bool) term {
	if b {
		return term{kind: trueTerm}
	}
	return term{kind: falseTerm}
}

func integer(n int64) term { return term{kind: integerTerm, n: n} }

// count returns the reply of a command that reports whether it has found or changed the key.
func count(b bool) term {
	if b {
		return integer(1)
	}
	return integer(0)
}

// isTrue reports whether Lua takes the term as true, which includes 0.
func (t term) isTrue() bool { return t.kind != nilTerm && t.kind != falseTerm }

// isInput reports whether the term is a string that is known before the script runs.
func (t term) isInput() bool {
	return t.kind == stringTerm || t.kind == keyTerm || t.kind == argumentTerm
}

func (t term) isNumber() bool {
	return t.kind == integerTerm || t.kind == convertedTerm || t.kind == formulaTerm
}

// String returns a text that differs for different terms.
func (t term) String() string { return fmt.Sprintf("(%d %d %d %q)", t.kind, t.n, t.factor, t.text) }
