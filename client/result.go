package client

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
)

// The results of Once and Step are stored as plain JSON, like those of the Node.js and Python clients. These add a header
// for their other types, which does not apply to Go.

var (
	jsonType = onced.Header{Name: "content-type", Value: "application/json"}
	// unencodable marks a result that is omitted because it has no JSON.
	unencodable = onced.Header{Name: "onced-types", Value: "none"}

	errEmptyResult = errors.New("the lookup returned an empty value; return the operation's result, or client.ErrNotFound")
)

// responseOf returns the response that stores a result. After an error, the response has no body.
func responseOf[T any](result T) (*onced.Response, error) {
	body, err := json.Marshal(result)
	if err != nil {
		return &onced.Response{Status: http.StatusOK, Headers: []onced.Header{jsonType, unencodable}, BodyOmitted: true}, err
	}
	return &onced.Response{Status: http.StatusOK, Headers: []onced.Header{jsonType}, Body: body}, nil
}

// notKept returns the problem for a result that cannot be replayed. The format continues a sentence about the result.
func notKept(format string, args ...any) error {
	return onced.Problemf(onced.CodeResponseNotKept, "the operation is done, but its result "+format, args...)
}

// resultOf returns the result that a response stores.
func resultOf[T any](r *onced.Response) (T, error) {
	var result, none T
	switch {
	case r == nil:
		return none, onced.Problemf(onced.CodeUnavailable, "the operation is completed, but its result could not be read")
	case r.IsErased():
		return none, notKept("was erased")
	case r.BodyOmitted && slices.Contains(r.Headers, unencodable):
		return none, notKept("could not be encoded as JSON")
	case r.BodyOmitted:
		return none, notKept("was too large to keep")
	case len(r.Body) == 0: // undefined in Node.js
		return none, nil
	}
	if err := json.Unmarshal(r.Body, &result); err != nil {
		return none, notKept("is not a %v: %v", reflect.TypeFor[T](), err)
	}
	return result, nil
}

// foundResult returns the response that stores the result of a lookup. It refuses the values that a lookup returns by
// mistake if it finds nothing, because they would report an operation that never ran. Only struct{} has no other value.
func foundResult[T any](result T) (*onced.Response, error) {
	response, err := responseOf(result)
	if v := reflect.ValueOf(&result).Elem(); v.IsZero() && v.Type().Size() > 0 || isEmptyResult(response.Body) {
		return nil, errEmptyResult
	}
	if err != nil {
		return response, fmt.Errorf("encoding the result of the lookup: %w", err)
	}
	return response, nil
}

// foundStepResult is like foundResult, for a step that is known to have happened. It omits a result that has no JSON.
func foundStepResult[T any](result T) (*onced.Response, error) {
	if r, _ := any(result).(*http.Response); r != nil && r.StatusCode >= 300 {
		return nil, fmt.Errorf("the lookup returned a response with status %d; return the step's result, or client.ErrNotFound", r.StatusCode)
	}
	if response, _ := foundResult(result); response != nil {
		return response, nil
	}
	return nil, errEmptyResult
}

func isEmptyResult(text []byte) bool {
	return slices.Contains([]string{"null", "false", "[]"}, string(text))
}

// fingerprintOf returns the fingerprint of OnceOptions.Request. The other clients compute the same one for the same JSON.
func fingerprintOf(request any) (string, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return "", fmt.Errorf("encoding Request: %w", err)
	}
	if v := reflect.Indirect(reflect.ValueOf(request)); bytes.Equal(body, []byte("{}")) && v.Kind() == reflect.Struct && !v.IsZero() {
		return "", fmt.Errorf("the JSON of Request, a %T, is empty, so all requests would match; export its fields", request)
	}
	return digester.Sum(fingerprint.Request{Header: http.Header{"Content-Type": {jsonType.Value}}, Body: body, Raw: body}), nil
}

// encodeInput returns the JSON of a named operation's input, and what it decodes to. It fails if a value is lost on the way.
func encodeInput[In any](input In) (text string, decoded In, err error) {
	if text, err = inputText(&input); err != nil {
		return "", decoded, fmt.Errorf("encoding the input: %w", err)
	}
	if decoded, err = decodeInput[In](text); err != nil {
		return "", decoded, err
	}
	if err := findLoss(reflect.ValueOf(&input).Elem(), reflect.ValueOf(&decoded).Elem(), "input"); err != nil {
		return "", decoded, err
	}
	again, err := inputText(&decoded)
	isSame := again == text || reflect.DeepEqual(exactValue(text), exactValue(again))
	if err != nil || !isSame {
		return "", decoded, errors.New("the input changes when it is decoded from JSON, as a large integer in an interface does; use types that keep their values")
	}
	return text, decoded, nil
}

// inputText returns JSON without the escapes for HTML, which would count toward onced.MaxInput.
func inputText(input any) (string, error) {
	var b strings.Builder
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(input)
	return strings.TrimSuffix(b.String(), "\n"), err
}

// decodeInput refuses unknown fields, because a resume would otherwise run with the zero value of a renamed one.
func decodeInput[In any](text string) (input In, err error) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&input); err != nil {
		return input, fmt.Errorf("decoding the input as %v: %w", reflect.TypeFor[In](), err)
	}
	return input, nil
}

// exactValue decodes valid JSON, and keeps its numbers as they are written.
func exactValue(text string) (value any) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	_ = decoder.Decode(&value)
	return value
}

// findLoss returns an error that names a part of v that is missing in its decoded copy.
func findLoss(v, decoded reflect.Value, path string) (err error) {
	switch kind := v.Kind(); {
	case v.IsZero(), (kind == reflect.Slice || kind == reflect.Map) && v.Len() == 0:
	case kind == reflect.Interface: // The copy has other types, so the value is checked on its own.
		return findLoss(v.Elem(), v.Elem(), path)
	case kind == reflect.Pointer && decoded.IsNil():
		return findLoss(v.Elem(), reflect.Zero(v.Type().Elem()), path)
	case kind == reflect.Pointer:
		return findLoss(v.Elem(), decoded.Elem(), path)
	case kind == reflect.Struct:
		return findLostField(v, decoded, path)
	case encodesItself(v):
	case kind == reflect.String && !utf8.ValidString(v.String()):
		return onced.Problemf(onced.CodeInvalidRequest, "%s is not valid UTF-8", path)
	case decoded.IsZero():
		return fmt.Errorf("%s is missing in the JSON of the input; check the tags and the embedded types of its struct", path)
	case kind == reflect.Slice || kind == reflect.Array:
		for i := 0; i < min(v.Len(), decoded.Len()) && err == nil; i++ {
			err = findLoss(v.Index(i), decoded.Index(i), path+"[]")
		}
	case kind == reflect.Map:
		for entry := v.MapRange(); err == nil && entry.Next(); {
			if other := decoded.MapIndex(entry.Key()); other.IsValid() {
				err = findLoss(entry.Value(), other, path+"[]")
			}
			err = cmp.Or(err, findLoss(entry.Key(), entry.Key(), "a key of "+path))
		}
	}
	return err
}

func findLostField(v, decoded reflect.Value, path string) (err error) {
	trusted := encodesItself(v)
	for field, value := range v.Fields() { // The method of an embedded type, such as time.Time, drops the other fields.
		trusted = trusted && !(field.Anonymous && encodesItself(value))
	}
	for i := 0; i < v.NumField() && !trusted && err == nil; i++ {
		switch field := v.Type().Field(i); {
		case field.Tag.Get("json") == "-":
		case field.IsExported() || field.Anonymous:
			err = findLoss(v.Field(i), decoded.Field(i), path+"."+field.Name)
		case !v.Field(i).IsZero():
			err = fmt.Errorf("%s.%s is not exported, so JSON would drop it; export it, or give it the tag `json:\"-\"`", path, field.Name)
		}
	}
	return err
}

// encodesItself reports whether package json calls a method of v.
func encodesItself(v reflect.Value) bool {
	implements := func(t reflect.Type) bool {
		return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
	}
	return implements(v.Type()) || v.CanAddr() && implements(reflect.PointerTo(v.Type()))
}

// maxRequestDepth ends a cycle through embedded fields, which package json does not follow.
const maxRequestDepth = 20

// warnedFields holds the names that warnOfUncompared has logged.
var warnedFields sync.Map

// warnOfUncompared logs each unexported field of a request that has a value, once per process. The fingerprint misses
// these fields, and its rule cannot change. An error would break the programs in which they are only caches.
func warnOfUncompared(v reflect.Value, log *slog.Logger, depth int) {
	if !v.IsValid() || depth > maxRequestDepth || encodesItself(v) {
		return
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		warnOfUncompared(v.Elem(), log, depth+1)
	case reflect.Slice, reflect.Array, reflect.Map:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return
		}
		for _, element := range v.Seq2() {
			warnOfUncompared(element, log, depth+1)
		}
	case reflect.Struct:
		_, isProtobuf := v.Type().FieldByName("sizeCache")
		for field, value := range v.Fields() {
			switch {
			case field.Tag.Get("json") == "-", strings.HasPrefix(field.Type.PkgPath(), "sync"):
			case field.IsExported(), field.Anonymous:
				warnOfUncompared(value, log, depth+1)
			case isProtobuf && field.Tag.Get("protobuf") == "": // internal state
			case !value.IsZero():
				name := v.Type().String() + "." + field.Name
				if _, warned := warnedFields.LoadOrStore(name, true); !warned {
					log.Warn("client: a field of Request is not compared, so another value gets the first result; "+
						"export it, or give it the tag `json:\"-\"`", "field", name)
				}
			}
		}
	}
}
