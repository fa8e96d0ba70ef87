package stored

import (
	"encoding/json/jsontext"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced"
)

// integer matches the JSON of a whole number. Some encoders write 7 as 7.0.
var integer = regexp.MustCompile(`^(-?[0-9]+)(?:\.0+)?$`)

// DerivedLabel returns the text of a label's value in JSON, so that 7 and "7" are the same. It is "" for null. Other types, and
// numbers with a fraction or an exponent, are a CodeInvalidRequest problem.
func DerivedLabel(name string, value []byte) (string, error) {
	switch jsontext.Value(value).Kind() {
	case 'n':
		return "", nil
	case '"':
		if text, err := jsontext.AppendUnquote(nil, value); err == nil {
			return string(text), nil
		}
	case '0':
		if m := integer.FindSubmatch(value); m != nil && strings.Trim(string(m[1]), "-0") == "" {
			return "0", nil
		} else if m != nil {
			return string(m[1]), nil
		}
	}
	return "", onced.Problemf(onced.CodeInvalidRequest, "the value of the label %.80s is neither a string nor an integer", name)
}

var joinedPlaceholder = regexp.MustCompile(`(?:^|[^[:alnum:]])(?:undefined|None|\[object Object\])(?:$|[^[:alnum:]])`)

// placeholderParts has a part of every placeholder. Most values have none, and need no regular expression.
var placeholderParts = []string{"undefined", "null", "None", "nil", "NaN", "[", "<", "{"}

// HasPlaceholder is like IsPlaceholder, but also finds a missing ID that a program has joined with other text, as in
// order-undefined.
func HasPlaceholder(value string) bool {
	isSuspect := slices.ContainsFunc(placeholderParts, func(part string) bool { return strings.Contains(value, part) })
	return isSuspect && (IsPlaceholder(value) || joinedPlaceholder.MatchString(value))
}

// CheckGuards returns a CodeInvalidRequest problem if the value of a guard has a placeholder. All orders would share it, so
// only the first could be paid. s can be nil.
func CheckGuards(s *onced.Subject) error {
	for _, g := range s.Guards() {
		if value := s.Labels[g.Label]; HasPlaceholder(value) {
			return onced.Problemf(onced.CodeInvalidRequest, "the value of the label %s is %.40q, which has a placeholder for a missing value; nothing was started", g.Label, value)
		}
	}
	return nil
}

// CheckOrder is like CheckGuards, for the parts of an order. p can be nil.
func CheckOrder(p *onced.Payment) error {
	if p != nil && slices.ContainsFunc(p.Order, HasPlaceholder) {
		return onced.Problemf(onced.CodeInvalidRequest, "the order is %.80q, which has a placeholder for a missing value; nothing was started", strings.Join(p.Order, "/"))
	}
	return nil
}
