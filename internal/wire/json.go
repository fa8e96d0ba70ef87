package wire

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/usertext"
)

var (
	strict  = json.RejectUnknownMembers(true)
	notNull = json.JoinOptions(strict, json.WithUnmarshalers(json.UnmarshalFromFunc(rejectNull)))
	anyText = json.JoinOptions(jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
)

// rejectNull returns an error if the next value is null, unless that stands for a missing field. A checkpoint is any JSON value.
// A token must not be null, because a call without one can change every attempt.
func rejectNull(dec *jsontext.Decoder, v any) error {
	_, isAnyValue := v.(*jsontext.Value)
	_, isToken := v.(*token)
	if parent, _ := dec.StackIndex(dec.StackDepth()); !isAnyValue && (isToken || parent != '{') && dec.PeekKind() == 'n' {
		return errors.New("null is not allowed")
	}
	return errors.ErrUnsupported // continue with the default
}

// mayHaveNull reports whether data can contain the value null. The word does not count in a string, because many stored
// responses are JSON themselves.
func mayHaveNull(data []byte) bool {
	if !bytes.Contains(data, []byte("null")) {
		return false
	}
	for i, quoted := 0, false; i < len(data); i++ {
		switch c := data[i]; {
		case c == '"':
			quoted = !quoted
		case c == '\\':
			i++
		case c == 'n' && !quoted:
			return true
		}
	}
	return false
}

// decodeRequest decodes the body of a request strictly. Every error is a CodeInvalidRequest problem, or CodeResponseTooLarge
// for the headers of a response.
func decodeRequest(data []byte, v any, opts ...json.Options) error {
	if len(bytes.TrimSpace(data)) == 0 {
		return invalid("the body is empty; expected a JSON object")
	}
	options := strict
	if mayHaveNull(data) { // Checking for null makes decoding slower.
		options = notNull
	}
	if len(opts) > 0 {
		options = json.JoinOptions(options, json.JoinOptions(opts...))
	}
	err := json.Unmarshal(data, v, options)
	if err == nil {
		return nil
	}
	if p, ok := errors.AsType[*onced.Problem](err); ok && p.Code == onced.CodeResponseTooLarge {
		return p
	}
	return invalid("%s", describe(err))
}

func invalid(format string, args ...any) error {
	return onced.Problemf(onced.CodeInvalidRequest, format, args...)
}

var kindNames = map[jsontext.Kind]string{
	'{': "an object", '[': "an array", '"': "a string", '0': "a number", 't': "a boolean", 'f': "a boolean",
}

// describe explains a decoding error to an API user, without the names of Go types.
func describe(err error) string {
	var semantic *json.SemanticError
	if !errors.As(err, &semantic) {
		return "the body is not valid JSON: " + strings.TrimPrefix(err.Error(), "jsontext: ")
	}
	field := "the body"
	if path := string(semantic.JSONPointer); path != "" {
		field = fmt.Sprintf("the field %.100q", path[1:])
	}
	switch {
	case errors.Is(err, json.ErrUnknownName):
		return fmt.Sprintf("%s is unknown; expected only %s", field, strings.Join(fieldNames(semantic.GoType), ", "))
	case semantic.Err != nil:
		return fmt.Sprintf("%s is invalid: %v", field, semantic.Err)
	}
	return fmt.Sprintf("%s cannot be %s", field, kindNames[semantic.JSONKind])
}

// fieldNames returns the JSON names of a struct's fields.
func fieldNames(t reflect.Type) []string {
	var names []string
	for _, field := range reflect.VisibleFields(t) {
		if name, option, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		} else if option == "embed" && field.Type == reflect.TypeFor[subjectBody]() {
			names = append(names, fieldNames(field.Type)...)
		}
	}
	return names
}

// decodeResponse decodes the body of a response. It ignores unknown fields.
func decodeResponse(data []byte, v any) error {
	if err := json.Unmarshal(data, v); err != nil {
		return fmt.Errorf("decoding the response: %w", err)
	}
	return nil
}

// encode returns v as JSON. It cannot fail, because a Keeper only accepts valid checkpoints.
func encode(v any) []byte {
	data, err := json.Marshal(v, anyText)
	if err != nil {
		panic(fmt.Sprintf("wire: encoding %T: %v", v, err))
	}
	return data
}

// token is a fencing token. Unlike a missing token, an explicit 0 is an error.
type token onced.Token

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (t *token) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	var n uint64
	err := json.UnmarshalDecode(dec, &n)
	if err == nil && (n == 0 || n > uint64(onced.MaxToken)) || errors.Is(err, strconv.ErrSyntax) || errors.Is(err, strconv.ErrRange) {
		return errors.New("expected an integer from 1 to 2^53-1")
	}
	*t = token(n)
	return err
}

// duration is a text such as "30s" or "30d".
type duration time.Duration

// AppendText implements encoding.TextAppender.
func (d duration) AppendText(b []byte) ([]byte, error) {
	return append(b, FormatDuration(time.Duration(d))...), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *duration) UnmarshalText(text []byte) error {
	parsed, err := usertext.ParseDuration(string(text))
	*d = duration(parsed)
	return err
}

// positiveDuration is a duration for which 0 means that the field is missing.
type positiveDuration time.Duration

// AppendText implements encoding.TextAppender.
func (d positiveDuration) AppendText(b []byte) ([]byte, error) { return duration(d).AppendText(b) }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *positiveDuration) UnmarshalText(text []byte) error {
	if err := (*duration)(d).UnmarshalText(text); err != nil || *d > 0 {
		return err
	}
	return fmt.Errorf("the duration %.40q is not positive", text)
}

// FormatDuration returns d without trailing zero units: "24h" instead of "24h0m0s".
func FormatDuration(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

// state is the name of a record's state.
type state onced.State

// AppendText implements encoding.TextAppender.
func (s state) AppendText(b []byte) ([]byte, error) {
	return append(b, onced.State(s).String()...), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *state) UnmarshalText(text []byte) error {
	parsed, err := onced.ParseState(strings.ToLower(string(text)))
	*s = state(parsed)
	return err
}

// onLapse is the name of a policy.
type onLapse onced.OnLapse

// AppendText implements encoding.TextAppender.
func (o onLapse) AppendText(b []byte) ([]byte, error) {
	return append(b, onced.OnLapse(o).String()...), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (o *onLapse) UnmarshalText(text []byte) error {
	parsed, err := onced.ParseOnLapse(strings.ToLower(string(text)))
	if err != nil || len(text) == 0 {
		return fmt.Errorf("unknown policy %.40q; expected hold or retry", text)
	}
	*o = onLapse(parsed)
	return nil
}
