package importer

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/net/http/httpguts"

	"github.com/onced/onced"
)

// Format describes what an application stores for a key.
type Format struct {
	InFlight            []string      // values and statuses of running operations, in addition to commonMarkers
	Status              int           // if not 0, a value is only the body of a response with this status
	UnreadableAsUnknown bool          // a value that cannot be read results in an unknown record instead of an error
	Retention           time.Duration // of entries that do not expire, and of unknown ones once they are completed
}

var (
	commonMarkers     = []string{"__in_flight__", "in_flight", "in-flight", "in_progress", "in-progress", "processing", "pending", "started"}
	completedStatuses = []string{"completed", "complete", "done", "finished", "succeeded", "success"}
)

func containsFold(list []string, text string) bool {
	return slices.ContainsFunc(list, func(s string) bool { return strings.EqualFold(s, text) })
}

func (f Format) isMarker(text string) bool {
	return containsFold(commonMarkers, text) || containsFold(f.InFlight, text)
}

// setOutcome sets the state and the response of an item. status and value are nil if the source has none.
func (f Format) setOutcome(item *onced.Item, status, value []byte) error {
	response, err := f.response(strings.TrimSpace(string(status)), value)
	item.State, item.Retention = onced.StateUnknown, f.Retention
	switch {
	case err != nil && !f.UnreadableAsUnknown:
		return err
	case err != nil:
		item.UnknownReason = "the import could not read the stored response"
	case response != nil:
		item.State, item.Response = onced.StateCompleted, response
	}
	return nil
}

// response returns nil if the operation has no result yet.
func (f Format) response(status string, value []byte) (*onced.Response, error) {
	code := httpStatus(status)
	switch {
	case status != "" && f.isMarker(status), f.isMarker(string(value)), value == nil && code != http.StatusNoContent:
		return nil, nil
	case code != 0:
		return newResponse(code, nil, value), nil
	case status != "" && !containsFold(completedStatuses, status):
		return nil, fmt.Errorf("the status is %.40q; expected 200 to 599, completed, or one of --in-flight", status)
	case f.Status != 0 && hasStatus(value, f.InFlight): // not commonMarkers, because a real response can be "pending"
		return nil, nil
	case f.Status != 0:
		return newResponse(f.Status, nil, value), nil
	}
	return f.decode(value)
}

// hasStatus reports whether the value is a JSON object whose status or state is in the list.
func hasStatus(value []byte, list []string) bool {
	var object map[string]json.RawMessage
	return len(list) > 0 && json.Unmarshal(value, &object) == nil && statusIn(object, list)
}

func statusIn(object map[string]json.RawMessage, list []string) bool {
	return slices.ContainsFunc([]string{"status", "state"}, func(name string) bool {
		return object[name] != nil && containsFold(list, textOf(object[name]))
	})
}

// httpStatus returns the status of a final response, or 0 if the text is something else.
func httpStatus(text string) int {
	if code, err := strconv.Atoi(text); err == nil && code >= 200 && code <= 599 {
		return code
	}
	return 0
}

var errFormat = errors.New(`the value is not JSON with a "status" and a "body"; if it is only the body, set --status, and if it marks a running operation, set --in-flight`)

// decode decodes a response in a JSON object, or in the array [body, status].
func (f Format) decode(value []byte) (*onced.Response, error) {
	var object map[string]json.RawMessage
	if json.Unmarshal(value, &object) != nil {
		var pair []json.RawMessage
		if json.Unmarshal(value, &pair) != nil || len(pair) != 2 {
			return nil, errFormat
		}
		object = map[string]json.RawMessage{"body": pair[0], "status": pair[1]}
	}
	if statusIn(object, commonMarkers) || statusIn(object, f.InFlight) {
		return nil, nil
	}
	code := httpStatus(textOf(firstOf(object, "statusCode", "status_code", "status")))
	body := firstOf(object, "body", "response")
	if code == 0 || body == nil && code != http.StatusNoContent {
		return nil, errFormat
	}
	headers, err := decodeHeaders(object["headers"])
	return newResponse(code, headers, []byte(textOf(body))), err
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

// droppedHeaders describe how the first response was sent, or contain credentials.
var droppedHeaders = []string{"Connection", "Content-Encoding", "Content-Length", "Date", "Set-Cookie", "Transfer-Encoding", "WWW-Authenticate"}

// decodeHeaders decodes an object whose members are values or lists of them. data can be nil.
func decodeHeaders(data json.RawMessage) (headers []onced.Header, err error) {
	var object map[string]json.RawMessage
	if data != nil && json.Unmarshal(data, &object) != nil {
		return nil, errors.New(`"headers" is not a JSON object`)
	}
	for _, name := range slices.Sorted(maps.Keys(object)) {
		var values []json.RawMessage
		if json.Unmarshal(object[name], &values) != nil {
			values = []json.RawMessage{object[name]}
		}
		for _, value := range values {
			h := onced.Header{Name: http.CanonicalHeaderKey(name), Value: textOf(value)}
			if !httpguts.ValidHeaderFieldName(h.Name) || !httpguts.ValidHeaderFieldValue(h.Value) {
				return nil, fmt.Errorf("the header %.40q has an invalid name or value", name)
			}
			if !containsFold(droppedHeaders, name) {
				headers = append(headers, h)
			}
		}
	}
	return headers, nil
}

// newResponse adds a Content-Type if it is missing, because many clients do not parse a body without one.
func newResponse(status int, headers []onced.Header, body []byte) *onced.Response {
	if status == http.StatusNoContent {
		body = nil
	}
	if len(body) > 0 && !slices.ContainsFunc(headers, func(h onced.Header) bool { return h.Name == "Content-Type" }) {
		contentType := "application/octet-stream"
		if json.Valid(body) {
			contentType = "application/json"
		} else if utf8.Valid(body) {
			contentType = "text/plain; charset=utf-8"
		}
		headers = append(headers, onced.Header{Name: "Content-Type", Value: contentType})
	}
	return &onced.Response{Status: status, Headers: headers, Body: body}
}
