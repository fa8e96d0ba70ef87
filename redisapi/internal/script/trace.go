package script

import (
	"errors"
	"fmt"
	"slices"
)

// These limits keep the work small, and a script within the limits of Lua itself.
const (
	maxDepth     = 40
	maxVariables = 40
	maxQuestions = 3
)

// tracer follows a script for one state of its key. It reads every token once, also in the branches that are not taken,
// because Redis refuses a script with a syntax error anywhere.
type tracer struct {
	form   *form // collects what does not depend on the state
	state  state
	tokens []token // that have not been read
	depth  int
	err    error // the first reason to refuse the script; from then on, there are no more tokens

	variables []variable // the innermost is last
	skipping  bool       // the current branch is not taken
	returned  bool
	answers   uint // a bit for each question
	outcome
}

type variable struct {
	name  string
	value term
}

// active reports whether Lua would run the code at the current position.
func (t *tracer) active() bool { return !t.skipping && !t.returned && t.err == nil }

func (t *tracer) fail(err error) term {
	if t.err == nil {
		t.err, t.tokens = err, nil
	}
	return term{}
}

// unexpected refuses the script because of the next token.
func (t *tracer) unexpected() term {
	if len(t.tokens) == 0 {
		return t.fail(errors.New("it is incomplete"))
	}
	return t.fail(fmt.Errorf("%.40q is not expected", t.tokens[0].text))
}

// at reports whether the next token is one of the symbols.
func (t *tracer) at(symbols ...string) bool {
	return len(t.tokens) > 0 && t.tokens[0].kind == symbolToken && slices.Contains(symbols, t.tokens[0].text)
}

// accept reads the next token if it is the symbol.
func (t *tracer) accept(symbol string) bool {
	found := t.at(symbol)
	if found {
		t.tokens = t.tokens[1:]
	}
	return found
}

func (t *tracer) expect(symbol string) {
	if !t.accept(symbol) {
		t.unexpected()
	}
}

// take reads the next token if it is of the kind.
func (t *tracer) take(kind tokenKind) (text string, ok bool) {
	if ok = len(t.tokens) > 0 && t.tokens[0].kind == kind; ok {
		text, t.tokens = t.tokens[0].text, t.tokens[1:]
	}
	return text, ok
}

func (t *tracer) name() string {
	name, ok := t.take(nameToken)
	if !ok {
		t.unexpected()
	}
	return name
}

// enter begins a nested block or expression. The caller must call the result at its end.
func (t *tracer) enter() (leave func()) {
	if t.depth++; t.depth > maxDepth {
		t.fail(errTooLong)
	}
	variables := len(t.variables)
	return func() { t.depth, t.variables = t.depth-1, t.variables[:variables] }
}

// onlyIf reads code that Lua runs only under a condition.
func (t *tracer) onlyIf(taken bool, read func()) {
	skipping := t.skipping
	t.skipping = skipping || !taken
	read()
	t.skipping = skipping
}

// script reads the whole script.
func (t *tracer) script() {
	if t.block(); len(t.tokens) > 0 {
		t.unexpected()
	}
}

func (t *tracer) atEndOfBlock() bool { return len(t.tokens) == 0 || t.at("end", "else", "elseif") }

func (t *tracer) block() {
	defer t.enter()()
	for last := false; !last && !t.atEndOfBlock(); t.accept(";") {
		switch {
		case t.accept("return"):
			t.returnStatement()
			last = true
		case t.accept("if"):
			t.ifStatement()
		case t.accept("local"):
			t.localStatement()
		case t.accept("for"):
			t.forStatement()
		default:
			t.assignmentOrCall()
		}
	}
}

func (t *tracer) returnStatement() {
	var value term
	if !t.atEndOfBlock() && !t.at(";") {
		value = t.expression()
	}
	if !t.active() {
		return
	}
	t.returned = true
	switch value.kind { // Redis converts the value in this way.
	case trueTerm:
		t.reply = integer(1)
	case falseTerm:
	case convertedTerm, formulaTerm:
		t.fail(errors.New("it returns a computed number"))
	default:
		t.reply = value
	}
}

func (t *tracer) ifStatement() {
	done := false // an earlier branch was taken
	for more := true; more; more = t.accept("elseif") {
		t.onlyIf(!done, func() {
			taken := t.expression().isTrue()
			t.expect("then")
			t.onlyIf(taken, t.block)
			done = done || taken
		})
	}
	if t.accept("else") {
		t.onlyIf(!done, t.block)
	}
	t.expect("end")
}

func (t *tracer) localStatement() {
	var names []string
	for more := true; more; more = t.accept(",") {
		names = append(names, t.name())
	}
	var values []term
	if t.accept("=") {
		values = t.expressions()
	}
	values = append(values, make([]term, len(names))...) // Missing values are nil.
	for i, name := range names {
		t.declare(name, values[i])
	}
}

// forStatement reads a loop over the keys. Such a script is accepted only with one key, so the body runs once.
func (t *tracer) forStatement() {
	defer t.enter()()
	t.declare(t.name(), integer(1))
	t.expect(",")
	t.declare(t.name(), t.input(keyTerm, 1))
	t.expect("in")
	iterator := t.name()
	t.openCall()
	if table := t.name(); iterator != "ipairs" || table != "KEYS" {
		t.fail(errors.New("it has a loop"))
	}
	t.expect(")")
	t.expect("do")
	t.form.oneKey = true
	t.block()
	t.expect("end")
}

func (t *tracer) assignmentOrCall() {
	name := t.name()
	if !t.accept("=") {
		t.call(name)
		return
	}
	value := t.expression()
	if v := t.variable(name); t.active() {
		v.value = value
	}
}

// globals are the names that have a fixed meaning.
var globals = []string{"KEYS", "ARGV", "redis", "ipairs", "tonumber", "tostring"}

func (t *tracer) declare(name string, value term) {
	if slices.Contains(globals, name) {
		t.fail(fmt.Errorf("it has a variable named %s", name))
	}
	if t.variables = append(t.variables, variable{name, value}); len(t.variables) > maxVariables {
		t.fail(errTooLong)
	}
}

// variable looks up a local variable. It refuses the script if the name is not declared.
func (t *tracer) variable(name string) *variable {
	for i := range slices.Backward(t.variables) {
		if t.variables[i].name == name {
			return &t.variables[i]
		}
	}
	t.fail(fmt.Errorf("it uses %.40q, which is not a local variable", name))
	return &variable{}
}

// ask returns the assumed answer to a question that the state does not decide. The script is traced with both answers.
func (t *tracer) ask(question string) bool {
	if len(t.questions) == maxQuestions {
		t.fail(errConditions)
	}
	answer := t.answers>>len(t.questions)&1 != 0
	t.questions = append(t.questions, fmt.Sprint(question, answer))
	return answer
}
