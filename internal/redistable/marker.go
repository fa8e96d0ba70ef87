package redistable

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file recognizes the values that applications store at the Redis port while an operation runs, and checks
// the results with which operators replace them.

// MarkerPattern describes the markers of an application. It has a Value, a Prefix, or a Field and a Value.
type MarkerPattern struct {
	Value  string        // the whole marker, or the value of Field
	Lease  time.Duration // how long an operation can take
	Prefix string        // the beginning of the marker
	Field  string        // the marker is a JSON object, and has Value in this member
}

// Validate returns an error unless the pattern has one of the three forms.
func (p MarkerPattern) Validate() error {
	switch {
	case p.Prefix != "" && (p.Value != "" || p.Field != ""):
		return errors.New("prefix: it cannot be combined with value or field; for several markers, use a list")
	case p.Field != "" && p.Value == "":
		return errors.New("value: it is missing; set the value that the field has while an operation runs")
	case p.Prefix == "" && p.Value == "":
		return errors.New("value: it is missing; set the text that the application stores while an operation runs, or set prefix")
	}
	return nil
}

// Matches reports whether a value is a marker. The zero Pattern matches nothing.
func (p MarkerPattern) Matches(value []byte) bool {
	switch {
	case p.Prefix != "":
		return len(value) >= len(p.Prefix) && string(value[:len(p.Prefix)]) == p.Prefix
	case p.Value == "":
		return false
	case p.Field == "":
		return string(value) == p.Value
	case !strings.ContainsFunc(p.Value, mayBeEscaped) && !bytes.Contains(value, []byte(p.Value)):
		return false // Most results are not parsed.
	}
	return parseObject(value).text(p.Field) == p.Value
}

// mayBeEscaped reports whether a usual JSON encoder writes a character as an escape sequence.
func mayBeEscaped(r rune) bool { return r < ' ' || r > '~' || strings.ContainsRune("\"\\/<>&'+=`", r) }

// String returns a text that differs for different patterns. Nodes of different releases compare it.
func (p MarkerPattern) String() string {
	switch {
	case p.Prefix != "":
		return fmt.Sprintf("prefix %q for %s", p.Prefix, p.Lease)
	case p.Field != "":
		return fmt.Sprintf("field %q with %q for %s", p.Field, p.Value, p.Lease)
	}
	return fmt.Sprintf("%q for %s", p.Value, p.Lease)
}

// MarkerList contains the patterns of several applications.
type MarkerList []MarkerPattern

// Find returns the first pattern that matches a value.
func (l MarkerList) Find(value []byte) (_ MarkerPattern, ok bool) {
	if i := slices.IndexFunc(l, func(p MarkerPattern) bool { return p.Matches(value) }); i >= 0 {
		return l[i], true
	}
	return MarkerPattern{}, false
}

// String returns the texts of the patterns.
func (l MarkerList) String() string {
	texts := make([]string, len(l))
	for i, p := range l {
		texts[i] = p.String()
	}
	return strings.Join(texts, ", ")
}

// UnmarshalYAML decodes a list or a single pattern. Unlike the method with a node, this one refuses unknown settings.
func (l *MarkerList) UnmarshalYAML(unmarshal func(any) error) error {
	var shape any
	if err := unmarshal(&shape); err != nil {
		return err
	}
	if _, isList := shape.([]any); isList {
		return unmarshal((*[]MarkerPattern)(l))
	}
	*l = make(MarkerList, 1)
	return unmarshal(&(*l)[0])
}

// object contains the members of a JSON object.
type object map[string]json.RawMessage

// parseObject returns nil unless the value is a JSON object.
func parseObject(value []byte) (o object) {
	if json.Unmarshal(value, &o) != nil {
		return nil
	}
	return o
}

// text returns the content of a member that is a string, and any other member as it is written.
func (o object) text(name string) string {
	raw := o[name]
	var text string
	if bytes.HasPrefix(raw, []byte(`"`)) && json.Unmarshal(raw, &text) == nil {
		return text
	}
	return string(raw)
}
