package client

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// Labels say what an operation is about, such as {"order": "A-1042"}. Operators find operations by them, and guards compare
// them. An operation can have onced.MaxLabels.
//
// A value is a string or an integer, and 7 is the same as "7". It can also be a UUID, a json.Number, a json.RawMessage, a
// whole float64, or a pointer to any of these. If the value of a guard's label is missing or invalid, the operation is
// rejected. Any other such label is left out.
type Labels map[string]any

// check returns an error if there are too many labels, or if a name is invalid.
func (l Labels) check() error {
	if len(l) > onced.MaxLabels {
		return onced.Problemf(onced.CodeInvalidRequest, "the operation has %d labels; the maximum is %d", len(l), onced.MaxLabels)
	}
	for name := range l {
		if err := onced.CheckLabelName(name); err != nil {
			return err
		}
	}
	return nil
}

// subject returns the Subject with these labels and guards, or nil if it is empty. It fails only if a guard has no valid
// value. It leaves out the other labels that a node would refuse, or that exceed the limit.
func (l Labels) subject(g guards, limit int) (*onced.Subject, error) {
	if len(l) == 0 && !g.exist() {
		return nil, nil
	}
	s := &onced.Subject{Labels: map[string]string{}, OncePer: g.oncePer, OneAtATime: g.oneAtATime}
	for _, guard := range s.Guards() {
		text, err := labelText(guard.Label, l[guard.Label])
		if err != nil {
			return nil, onced.Problemf(onced.CodeInvalidRequest, "%s; nothing was started", onced.AsProblem(err).Detail)
		}
		s.Labels[guard.Label] = text
	}
	for _, name := range slices.Sorted(maps.Keys(l)) {
		if text, err := labelText(name, l[name]); err == nil && onced.CheckLabelName(name) == nil && len(s.Labels) < limit {
			s.Labels[name] = text
		}
	}
	if len(s.Labels) == 0 {
		return nil, nil
	}
	return s, nil
}

// labelText returns the text of a label's value, or a problem that names the label.
func labelText(name string, value any) (string, error) {
	text, err := textOf(reflect.ValueOf(value))
	switch {
	case err != nil:
		return "", onced.Problemf(onced.CodeInvalidRequest, "the value of the label %s %v", name, err)
	case text == "":
		return "", onced.Problemf(onced.CodeInvalidRequest, "the value of the label %s is missing", name)
	case stored.HasPlaceholder(text) || strings.Contains(text, "<nil>"):
		return "", onced.Problemf(onced.CodeInvalidRequest, "the value of the label %s is the placeholder %.40q", name, text)
	}
	return text, onced.CheckLabelValue(name, text)
}

var errLabelType = errors.New("is neither a string nor an integer")

// textOf returns the text of a string or an integer, or "" for nil.
func textOf(v reflect.Value) (string, error) {
	if !v.IsValid() || v.Kind() == reflect.Pointer && v.IsNil() {
		return "", nil
	}
	switch value := v.Interface().(type) {
	case json.Number:
		return textOfJSON([]byte(value))
	case json.RawMessage:
		return textOfJSON(value)
	case *big.Int:
		return value.String(), nil
	case encoding.TextMarshaler:
		if v.Kind() == reflect.Array { // a UUID
			return textOfID(value, v.IsZero())
		}
	}
	switch {
	case v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface:
		return textOf(v.Elem())
	case v.Kind() == reflect.String:
		return strings.Clone(v.String()), nil
	case v.CanInt():
		return strconv.FormatInt(v.Int(), 10), nil
	case v.CanUint():
		return strconv.FormatUint(v.Uint(), 10), nil
	case v.Kind() != reflect.Float64 || v.Float() != math.Trunc(v.Float()):
		return "", errLabelType
	case math.Abs(v.Float()) >= 1<<53:
		return "", errors.New("is too large to be exact as a number; use a string")
	}
	return strconv.FormatInt(int64(v.Float()), 10), nil
}

func textOfJSON(value []byte) (string, error) {
	if len(value) == 0 {
		return "", nil
	}
	text, err := stored.DerivedLabel("", value)
	if err != nil {
		return "", errLabelType
	}
	return text, nil
}

// textOfID returns "" for the zero ID, which is what a missing field decodes to.
func textOfID(id encoding.TextMarshaler, zero bool) (string, error) {
	if zero {
		return "", nil
	}
	text, err := id.MarshalText()
	if err != nil {
		return "", fmt.Errorf("has no text: %w", err)
	}
	return string(text), nil
}

// guards are the guards of an operation. Each can be zero.
type guards struct{ oncePer, oneAtATime onced.Guard }

func (g guards) exist() bool { return g != guards{} }

// isPerAccount reports whether a guard counts only the operations of one account.
func (g guards) isPerAccount() bool {
	return g.oncePer.Label != "" && !g.oncePer.AcrossAccounts || g.oneAtATime.Label != "" && !g.oneAtATime.AcrossAccounts
}

// unnamed reports whether a guard has no name.
func (g guards) unnamed() bool { return g != g.named("?") }

// named returns g with a name for each guard that has none.
func (g guards) named(name string) guards {
	for _, guard := range []*onced.Guard{&g.oncePer, &g.oneAtATime} {
		if *guard != (onced.Guard{}) && guard.Name == "" {
			guard.Name = name
		}
	}
	return g
}

// check returns an error if the guards are invalid, whatever their values. It is not a Problem, because no request can
// correct it.
func (g guards) check() error {
	s := &onced.Subject{Labels: map[string]string{}, OncePer: g.oncePer, OneAtATime: g.oneAtATime}
	for _, guard := range s.Guards() {
		if guard.Label == "" {
			return errors.New(`a guard requires a Label, such as "order"`)
		}
		s.Labels[guard.Label] = "value"
	}
	if err := s.Validate(); err != nil {
		return errors.New(onced.AsProblem(err).Detail)
	}
	return nil
}
