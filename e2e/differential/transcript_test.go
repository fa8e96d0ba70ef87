//go:build e2e

package differential

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strconv"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// note adds a line to the transcript.
func (n *node) note(label string, values ...any) {
	n.line = append(append(n.line[:0], label...), ": "...)
	for _, v := range values {
		n.line = appendValue(n.line, reflect.ValueOf(v))
	}
	n.emit(n.line)
}

// all collects the results of a call.
func all(values ...any) []any { return values }

// supportedVersion matches the version number in a decoding error, which rises whenever a release adds an encoding.
var supportedVersion = regexp.MustCompile(`\(supported: \d+\)`)

// appendValue formats a value. It leaves out fields that are unexported or zero, so a later release can add some.
func appendValue(b []byte, v reflect.Value) []byte {
	switch kind := v.Kind(); {
	case !v.IsValid():
		b = append(b, "nil"...)
	case kind == reflect.Bool:
		b = strconv.AppendBool(b, v.Bool())
	case v.CanInt():
		b = strconv.AppendInt(b, v.Int(), 10)
	case v.CanUint():
		b = strconv.AppendUint(b, v.Uint(), 10)
	case kind == reflect.String:
		b = appendQuoted(b, v.String())
	case kind == reflect.Pointer || kind == reflect.Interface:
		if err, ok := v.Interface().(error); ok && kind == reflect.Pointer && !v.IsNil() {
			b = appendQuoted(b, supportedVersion.ReplaceAllString(err.Error(), ""))
			for _, known := range []error{fsm.ErrCorrupt, fsm.ErrDiverged, fsm.ErrTokensExhausted, fsm.ErrUnknownCommand} {
				if errors.Is(err, known) {
					b = fmt.Appendf(b, " is %q", known)
				}
			}
		}
		return appendValue(b, v.Elem())
	case kind == reflect.Struct:
		b = append(b, '{')
		for i, name := range fieldNames(v.Type()) {
			isDerived := name == "Unconfirmed:" // Older rows have this field of a record too. It follows from the others.
			if f := v.Field(i); f.CanInterface() && !f.IsZero() && !isDerived {
				b = appendValue(append(b, name...), f)
			}
		}
		b = append(b, '}')
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		b = appendQuoted(b, v.Bytes())
	case kind == reflect.Slice || kind == reflect.Array:
		b = append(b, '[')
		for i := range v.Len() {
			b = appendValue(b, v.Index(i))
		}
		b = append(b, ']')
	default:
		b = appendQuoted(b, fmt.Sprint(v))
	}
	return append(b, ' ')
}

// appendQuoted is like strconv.AppendQuote, but much faster.
func appendQuoted[T string | []byte](b []byte, s T) []byte {
	const digits = "0123456789abcdef"
	b = append(b, '"')
	for _, c := range []byte(s) {
		if c < ' ' || c > '~' || c == '"' || c == '\\' {
			b = append(b, '\\', 'x', digits[c>>4], digits[c&15])
		} else {
			b = append(b, c)
		}
	}
	return append(b, '"')
}

var namesOfFields = map[reflect.Type][]string{}

func fieldNames(t reflect.Type) []string {
	if namesOfFields[t] == nil {
		for i := range t.NumField() {
			namesOfFields[t] = append(namesOfFields[t], t.Field(i).Name+":")
		}
	}
	return namesOfFields[t]
}

// noteViews adds what the exported functions of fsm report about a row.
func (n *node) noteViews(id onced.ID) {
	r, m := n.row(id), n.table.Meta()
	n.note("HistoryOf", id, all(fsm.HistoryOf(id, m, n.table.Row)))
	tx := &failingTx{n.table.Begin(), int(n.index % 2)}
	if _, err := fsm.HistoryOf(id, m, tx.Row); tx.reads < 0 && !errors.Is(err, errRead) {
		n.t.Fatalf("a read failed, but HistoryOf returned %v", err)
	}
	if r.Phase == 0 {
		return
	}
	shown, err := m.Shown(id, r, n.table.Row)
	n.note("Shown", id, shown, err, all(fsm.RecordWithResponse(id, shown, m.Clock)))
	n.note("ExportRow", id, all(fsm.ExportRow(id, r, m.Clock)))
	n.note("methods of Row", id, r.Due(), r.ExpiresAt(), r.GuardIDs(id), r.StepIDs(id), r.Labeled(), r.IsOpen(), r.Settled(),
		r.HeldBy(r.Owner), r.LeaseExpired(m.Clock), r.Unfinished(m.Clock), all(r.RefusedPayment()), m.LookupDue(r))
	for i := range 8 {
		q := onced.QuestionsRequest{Name: "a", Tenant: "t0", Caller: "c"[:i&1], Operations: i&2 != 0, AllAccounts: i&4 != 0}
		n.note("AsksFor", i, fsm.AsksFor(q, id, r))
	}
	if extra(r).Named != nil {
		n.note("Crashes", id, r.Crashes(m.Clock))
	}
}
