package script

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
)

// operators contains the binary operators, from the lowest precedence to the highest.
var operators = [][]string{{"or"}, {"and"}, {"==", "~=", "<", "<=", ">", ">="}, {"+"}, {"*"}}

var (
	errComparison = errors.New("it compares something other than the value of its key with one argument")
	errArithmetic = errors.New("it computes something other than a multiple of an argument")
)

// expression reads an expression. Its value is meaningless unless the tracer is active.
func (t *tracer) expression() term { return t.binary(0) }

func (t *tracer) expressions() (values []term) {
	for more := true; more; more = t.accept(",") {
		values = append(values, t.expression())
	}
	return values
}

func (t *tracer) binary(precedence int) term {
	if precedence == len(operators) {
		return t.unary()
	}
	left := t.binary(precedence + 1)
	for t.at(operators[precedence]...) {
		operator, _ := t.take(symbolToken)
		decided := operator == "or" && left.isTrue() || operator == "and" && !left.isTrue()
		t.onlyIf(!decided, func() {
			if right := t.binary(precedence + 1); t.active() {
				left = t.apply(operator, left, right)
			}
		})
	}
	return left
}

func (t *tracer) unary() term {
	defer t.enter()()
	switch {
	case t.accept("not"):
		return boolean(!t.unary().isTrue())
	case t.accept("-"):
		n := t.unary()
		if n.kind != integerTerm && t.active() {
			return t.fail(errArithmetic)
		}
		return integer(-n.n)
	case t.accept("#"):
		if t.name() != "KEYS" {
			return t.fail(errArithmetic)
		}
		t.form.oneKey = true
		return integer(1)
	case t.accept("("):
		defer t.expect(")")
		return t.expression()
	case t.accept("nil"):
		return term{}
	case t.accept("true"):
		return boolean(true)
	case t.accept("false"):
		return boolean(false)
	}
	if text, ok := t.take(stringToken); ok {
		return term{kind: stringTerm, text: text}
	}
	if text, ok := t.take(numberToken); ok {
		n, err := strconv.ParseUint(text, 10, 40)
		if err != nil {
			return t.fail(fmt.Errorf("the number %.40s is not a small integer", text))
		}
		return integer(int64(n))
	}
	return t.named(t.name())
}

// named reads the rest of an expression that begins with a name.
func (t *tracer) named(name string) term {
	kind, isTable := map[string]termKind{"KEYS": keyTerm, "ARGV": argumentTerm}[name]
	switch {
	case isTable:
		t.expect("[")
		index := t.expression()
		t.expect("]")
		if !t.active() {
			return term{}
		}
		if index.kind != integerTerm || index.n < 1 || index.n > maxTokens {
			return t.fail(fmt.Errorf("an index of %s is not a small positive integer", name))
		}
		return t.input(kind, index.n)
	case slices.Contains(globals, name):
		return t.call(name)
	}
	return t.variable(name).value
}

// input returns a key or an argument, which every call must then provide.
func (t *tracer) input(kind termKind, index int64) term {
	if kind == keyTerm {
		t.form.keys = max(t.form.keys, int(index))
	} else {
		t.form.arguments = max(t.form.arguments, int(index))
	}
	return term{kind: kind, n: index}
}

// openCall reads the parenthesis of a call. Lua refuses one that begins a line.
func (t *tracer) openCall() {
	if t.at("(") && t.tokens[0].newLine {
		t.unexpected()
	}
	t.expect("(")
}

// call reads the rest of a call that begins with a name.
func (t *tracer) call(function string) term {
	if t.accept(".") {
		function += "." + t.name()
	}
	t.openCall()
	var args []term
	if !t.at(")") {
		args = t.expressions()
	}
	t.expect(")")
	switch {
	case !t.active():
		return term{}
	case function == "redis.call", function == "redis.pcall":
		return t.command(args, function == "redis.pcall")
	case function == "redis.replicate_commands" && len(args) == 0:
		return boolean(true)
	case function == "tonumber" && len(args) == 1:
		return t.number(args[0])
	case function == "tostring" && len(args) == 1 && args[0].isInput():
		return args[0]
	}
	return t.fail(fmt.Errorf("it calls %.40s", function))
}

// number converts a term to a number. Every call must then provide a number for the argument.
func (t *tracer) number(value term) term {
	if value.isNumber() {
		return value
	}
	if value.kind != argumentTerm {
		return t.fail(errArithmetic)
	}
	if !slices.Contains(t.form.numbers, value) {
		t.form.numbers = append(t.form.numbers, value)
	}
	return term{kind: convertedTerm, n: value.n, factor: 1}
}

func (t *tracer) apply(operator string, left, right term) term {
	switch operator {
	case "and", "or":
		return right
	case "==", "~=":
		return boolean(t.equal(left, right) == (operator == "=="))
	case "<":
		return boolean(t.less(left, right))
	case ">":
		return boolean(t.less(right, left))
	case "<=":
		return boolean(!t.less(right, left))
	case ">=":
		return boolean(!t.less(left, right))
	case "+":
		return t.add(t.number(left), t.number(right))
	}
	return t.multiply(t.number(left), t.number(right))
}

func (t *tracer) equal(a, b term) bool {
	if a.kind > b.kind {
		a, b = b, a
	}
	switch {
	case a.kind == okTerm && b.kind == okTerm: // Two tables are equal only if they are the same one.
	case a.kind <= okTerm, a.kind == b.kind && (a.kind == integerTerm || a.kind == stringTerm):
		return a == b
	case a.isInput() && b.kind == storedTerm && (t.form.owner == term{} || t.form.owner == a):
		t.form.owner = a
		return t.state == own
	case a.kind == stringTerm && b.kind == argumentTerm:
		return t.ask(fmt.Sprint(a, "==", b))
	}
	t.fail(errComparison)
	return false
}

func (t *tracer) less(a, b term) bool {
	switch {
	case a.kind == integerTerm && b.kind == integerTerm:
		return a.n < b.n
	case a.isNumber() && b.isNumber():
		return t.ask(fmt.Sprint(a, "<", b))
	}
	t.fail(errComparison)
	return false
}

func (t *tracer) add(a, b term) term {
	switch {
	case a.kind == integerTerm && b.kind == integerTerm && isExact(float64(a.n+b.n)):
		return integer(a.n + b.n)
	case a.kind == convertedTerm && b == timeLeft:
		return term{kind: formulaTerm, text: fmt.Sprint(a, "+pttl")}
	}
	return t.fail(errArithmetic)
}

func (t *tracer) multiply(a, b term) term {
	if a.kind == integerTerm {
		a, b = b, a
	}
	switch {
	case b.kind != integerTerm || b.n < 1:
	case a.kind == integerTerm && isExact(float64(a.n)*float64(b.n)):
		return integer(a.n * b.n)
	case a.kind == convertedTerm && isExact(float64(a.factor)*float64(b.n)):
		a.factor *= b.n
		return a
	}
	return t.fail(errArithmetic)
}

func isExact(n float64) bool { return -maxInteger < n && n < maxInteger }
