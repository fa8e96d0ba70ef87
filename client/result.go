package client

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"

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
