package importer

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// Format describes what an application stores for a key.
type Format struct {
	InFlight            []string // values and statuses of running operations, in addition to commonMarkers
	Status              int      // if not 0, a value is only the body of a response with this status
	UnreadableAsUnknown bool     // a value that cannot be read results in an unknown record instead of an error
}

var (
	commonMarkers     = []string{"__in_flight__", "in_flight", "in-flight", "in_progress", "in-progress", "processing", "pending", "started", "running", "locked"}
	completedStatuses = []string{"completed", "complete", "done", "finished", "succeeded", "success"}
	failedStatuses    = []string{"failed", "failure", "error", "declined"}
)

func containsFold(list []string, text string) bool {
	return slices.ContainsFunc(list, func(s string) bool { return strings.EqualFold(s, text) })
}

func (f Format) isMarker(text string) bool {
	return containsFold(commonMarkers, text) || containsFold(f.InFlight, text)
}

// item returns an item with only a state and a response. An argument is nil if the source has none.
func (f Format) item(status, headers, value []byte) (admin.Item, error) {
	switch response, err := f.response(strings.TrimSpace(string(status)), headers, value); {
	case err != nil && f.UnreadableAsUnknown:
		return admin.Item{State: onced.StateUnknown, UnknownReason: "the import could not read the stored response"}, nil
	case err != nil || response == nil:
		return admin.Item{State: onced.StateUnknown}, err
	default:
		return admin.Item{State: onced.StateCompleted, Response: response}, nil
	}
}

// response returns nil if the operation has no result yet.
func (f Format) response(status string, headers, value []byte) (*onced.Response, error) {
	code, object := httpStatus(status), objectOf(value)
	switch {
	case status != "" && f.isMarker(status), f.isMarker(string(value)), f.isMarker(textOf(value)), statusIn(object, f.InFlight),
		(value == nil || string(value) == "null") && code != http.StatusNoContent:
		return nil, nil
	case code != 0:
		return newResponse(code, value, headers)
	case status != "" && !containsFold(completedStatuses, status):
		return nil, fmt.Errorf("the status is %.40q; expected 200 to 599, completed, or one of --in-flight", status)
	case status == "" && statusIn(object, commonMarkers): // The body of a completed operation can be "pending".
		return nil, nil
	case f.Status != 0:
		if err := f.checkBody(object); err != nil {
			return nil, err
		}
		return newResponse(f.Status, value, headers)
	}
	return decode(object, headers)
}

// knownMembers are the members of a stored object that have a meaning.
var knownMembers = []string{"status", "state", "statusCode", "status_code", "body", "response", "headers", "isBase64Encoded", "error", "errors"}

// objectOf returns the known members of a JSON object and a few others, or nil. It converts the array [body, status] to an
// object. Its memory does not grow with the number of members or elements.
func objectOf(value []byte) map[string]json.RawMessage {
	if !json.Valid(value) {
		return nil
	}
	var pair [3]json.RawMessage
	if json.Unmarshal(value, &pair) == nil && pair[2] == nil && httpStatus(textOf(pair[1])) != 0 {
		return map[string]json.RawMessage{"body": pair[0], "status": pair[1]}
	}
	dec := jsontext.NewDecoder(bytes.NewBuffer(value), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	if first, _ := dec.ReadToken(); first.Kind() != '{' { // No call fails, because the value is valid.
		return nil
	}
	object := map[string]json.RawMessage{}
	for dec.PeekKind() == '"' {
		token, _ := dec.ReadToken()
		name := token.String()
		if member, _ := dec.ReadValue(); len(object) < 2 || slices.Contains(knownMembers, name) {
			object[name] = json.RawMessage(member.Clone())
		}
	}
	return object
}

// checkBody returns an error if a value could be something other than the body of a response with f.Status.
func (f Format) checkBody(object map[string]json.RawMessage) error {
	const advice = "provide the status of each response in the column status or in a file"
	onlyStatus := len(object) == 1 && firstOf(object, "status", "state") != nil && !statusIn(object, completedStatuses)
	hasError := !slices.Contains([]string{"", "null", "false", "[]", "{}"}, textOf(firstOf(object, "error", "errors")))
	switch code, body := statusAndBody(object); {
	case len(object) == 0 || onlyStatus:
		return errors.New("--status requires a JSON object with a result; if the value marks a running operation, set --in-flight, and otherwise " + advice)
	case code != 0 && body != nil:
		return fmt.Errorf("the value is a whole response with the status %d; remove --status", code)
	case code != 0 && code != f.Status, f.Status < 400 && (hasError || statusIn(object, failedStatuses)):
		return fmt.Errorf("the value contains an error or another status, so --status %d may be wrong; %s", f.Status, advice)
	}
	return nil
}

// statusAndBody returns the parts of a response in a JSON object. They are 0 and nil if they are missing.
func statusAndBody(object map[string]json.RawMessage) (int, json.RawMessage) {
	return httpStatus(textOf(firstOf(object, "statusCode", "status_code", "status"))), firstOf(object, "body", "response")
}

// statusIn reports whether the status or the state of an object is in the list.
func statusIn(object map[string]json.RawMessage, list []string) bool {
	return slices.ContainsFunc([]string{"status", "state"}, func(name string) bool {
		return object[name] != nil && containsFold(list, textOf(object[name]))
	})
}

// httpStatus returns the status of a final response, or 0 if the text is something else.
func httpStatus(text string) int {
	// Spreadsheets write 201 as 201.0, 201,00, or 2.01E+02.
	code, err := strconv.ParseFloat(strings.Replace(text, ",", ".", 1), 64)
	if err == nil && code >= 200 && code <= 599 && code == math.Trunc(code) {
		return int(code)
	}
	return 0
}

var errFormat = errors.New(`the value is not JSON with a "status" and a "body"; if it marks a running operation, set --in-flight, or use NULL; ` +
	"if the values are only bodies and all responses had the same status, set --status")

// decode returns the response in a JSON object. headers are those that were stored beside it.
func decode(object map[string]json.RawMessage, headers []byte) (_ *onced.Response, err error) {
	code, field := statusAndBody(object)
	if code == 0 || field == nil && code != http.StatusNoContent {
		return nil, errFormat
	}
	if !utf8.Valid(field) { // Decoding would replace the invalid bytes.
		return nil, errors.New("the stored JSON is not valid UTF-8, so the bytes of the response are not certain")
	}
	body := []byte(textOf(field))
	if textOf(object["isBase64Encoded"]) == "true" {
		if body, err = base64.StdEncoding.DecodeString(string(body)); err != nil {
			return nil, fmt.Errorf("decoding the body for isBase64Encoded: %w", err)
		}
	}
	return newResponse(code, body, headers, object["headers"])
}

func firstOf(object map[string]json.RawMessage, names ...string) json.RawMessage {
	for _, name := range names {
		if value, ok := object[name]; ok {
			return value
		}
	}
	return nil
}

// textOf returns the content of a JSON string, and any other value as it is written.
func textOf(value json.RawMessage) string {
	var text string
	if len(value) > 0 && value[0] == '"' && json.Unmarshal(value, &text) == nil {
		return text
	}
	return string(value)
}
