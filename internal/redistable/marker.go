package redistable

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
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

// Matches reports whether a value is a marker. The zero MarkerPattern matches nothing.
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

// CheckResult returns an error if an application would not take result as the result of the operation that has stored
// marker in key. Most libraries then run the operation again.
func (l MarkerList) CheckResult(key string, marker, result []byte, now time.Time) error {
	pattern, _ := l.Find(marker)
	before, after := parseObject(marker), parseObject(result)
	if _, isMarker := l.Find(result); isMarker || bytes.Equal(marker, result) {
		return errors.New("the value says that the operation is in progress; expected the result that the application would have stored")
	}
	switch {
	case isPowertools(before):
		return checkPowertools(before, after, now)
	case isNodeIdempotency(key, before), before.text("status") == "IN_PROGRESS" && len(before) == 1 && after.text("status") == "COMPLETE":
		return checkNodeIdempotency(before, after)
	case pattern.Field != "" && after == nil:
		return errors.New("the value is not a JSON object like the marker, so the application could run the operation again; " +
			"expected the result that it would have stored")
	case pattern.Prefix != "" && len(result) == 0:
		return errors.New("the value is empty, so the application could run the operation again; expected the result that it would have stored")
	}
	return nil
}

// IsOfLibrary reports whether a value is a marker of Powertools for AWS Lambda or of node-idempotency.
func IsOfLibrary(key string, value []byte) bool {
	if !bytes.Contains(value, []byte("PROGRESS")) {
		return false
	}
	o := parseObject(value)
	return isPowertools(o) || isNodeIdempotency(key, o)
}

func isPowertools(marker object) bool {
	return marker.text("status") == "INPROGRESS" && marker["expiration"] != nil
}

// isNodeIdempotency also looks at the key, because the marker of a request without a body has only a status.
func isNodeIdempotency(key string, marker object) bool {
	return marker.text("status") == "IN_PROGRESS" && (marker["fingerPrint"] != nil || strings.HasPrefix(key, "node-idempotency:"))
}

// checkPowertools follows the versions for Python and TypeScript. They overwrite a record that they cannot read, that is
// not completed, or that has expired. Without data, the middleware for Middy has no response to return.
func checkPowertools(marker, result object, now time.Time) error {
	earliest, _ := strconv.ParseFloat(string(marker["expiration"]), 64)
	expiration, err := strconv.ParseFloat(string(result["expiration"]), 64)
	problem := ""
	switch {
	case result.text("status") != "COMPLETED":
		problem = `the value is not a JSON object with the status COMPLETED`
	case result["data"] == nil:
		problem = `the value has no data`
	case result["expiration"] != nil && (err != nil || expiration < earliest || expiration <= float64(now.Unix())):
		problem = `the expiration in the value has passed, is earlier than that of the marker, or is not a number`
	case marker["validation"] != nil && result.text("validation") != marker.text("validation"):
		return fmt.Errorf("the value has another validation than the marker, so Powertools would refuse the retries; expected %s",
			example(`"status":"COMPLETED","data":...`, marker, "validation"))
	default:
		return nil
	}
	return fmt.Errorf("%s, so Powertools could run the operation again; expected %s with the function's result as data "+
		"(for Python, its JSON in a string)", problem, example(`"status":"COMPLETED","data":...`, marker, "validation"))
}

// checkNodeIdempotency follows @node-idempotency/core, whose plugins run the handler unless they get a response.
func checkNodeIdempotency(marker, result object) error {
	problem := ""
	switch {
	case result.text("status") != "COMPLETE" || parseObject(result["response"]) == nil:
		problem = "the value is not a JSON object with the status COMPLETE and a response, so node-idempotency could run the operation again"
	case result.text("fingerPrint") != marker.text("fingerPrint"):
		problem = "the value has another fingerPrint than the marker, so node-idempotency would refuse the retries"
	default:
		return nil
	}
	return fmt.Errorf("%s; expected %s", problem,
		example(`"status":"COMPLETE","response":{"body":...,"additional":{"statusCode":201}}`, marker, "fingerPrint"))
}

// example returns a JSON object with the members, and with the marker's hash of the request if it has one.
func example(members string, marker object, hash string) string {
	if marker[hash] != nil {
		members += fmt.Sprintf(",%q:%.200q", hash, marker.text(hash))
	}
	return "{" + members + "}"
}
