package wire

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"strconv"

	"github.com/onced/onced"
)

// This file has the client's side of a batch.

// Call is a reserve, complete, release, or renew that becomes an operation of a batch.
type Call struct {
	Op          string
	ID          onced.ID // without a tenant, the call has that of the batch
	RouteDigest string
	Body        []byte // of the individual call, with at least one field
}

// EncodeBatch returns the body of a batch call. The nodes of earlier releases refuse each operation that has a tenant or
// a route digest.
func EncodeBatch(calls []Call) []byte {
	size := len(`{"operations":[]}`)
	for _, c := range calls {
		size += len(`{"op":"complete","key":"","scope":"","tenant":"","route_digest":"",`) +
			len(c.ID.Key) + len(c.ID.Scope) + len(c.ID.Tenant) + len(c.RouteDigest) + len(c.Body)
	}
	data := append(make([]byte, 0, size), `{"operations":[`...)
	for i, c := range calls {
		if i > 0 {
			data = append(data, ',')
		}
		data = append(data, '{')
		data = appendField(data, `"op":`, c.Op)
		data = appendField(data, `"key":`, string(c.ID.Key))
		data = appendField(data, `"scope":`, c.ID.Scope)
		data = appendField(data, `"tenant":`, c.ID.Tenant)
		data = appendField(data, `"route_digest":`, c.RouteDigest)
		data = append(data, c.Body[1:]...)
	}
	return append(data, "]}"...)
}

// appendField appends a field and a comma, unless the value is empty. The value must be valid UTF-8.
func appendField(data []byte, name, value string) []byte {
	if value == "" {
		return data
	}
	data, _ = jsontext.AppendQuote(append(data, name...), value)
	return append(data, ',')
}

// Result is the response to an operation of a batch.
type Result struct {
	Status int
	Body   []byte // a part of the batch's response
}

// DecodeResults splits the response to a batch call. It returns an error unless there is one result for each of the
// count operations, because only the order says which one a result belongs to.
func DecodeResults(data []byte, count int) ([]Result, error) {
	var results []Result
	dec := jsontext.NewDecoder(bytes.NewBuffer(data), anyText) // Each result is checked when it is decoded.
	token, err := dec.ReadToken()
	if err != nil || token.Kind() != '{' {
		return nil, errors.New("the response is not a JSON object")
	}
	for err == nil && dec.PeekKind() != '}' {
		if token, err = dec.ReadToken(); err != nil {
			break
		}
		if token.String() != "results" {
			err = dec.SkipValue()
			continue
		}
		results = make([]Result, 0, count)
		err = eachElement(dec, func(i int) error {
			value, err := dec.ReadValue()
			if err != nil {
				return err
			}
			if i == count {
				return fmt.Errorf("expected only %d results", count)
			}
			end := int(dec.InputOffset())
			result, err := newResult(data[end-len(value) : end : end])
			results = append(results, result)
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("decoding the response: %w", err)
	}
	if len(results) != count {
		return nil, fmt.Errorf("the response has %d results; expected %d", len(results), count)
	}
	return results, nil
}

func newResult(body []byte) (Result, error) {
	// A success begins with its status, which saves a pass over the stored response.
	if rest, ok := bytes.CutPrefix(body, []byte(`{"status":`)); ok && len(rest) > 3 && rest[3] == ',' {
		if status, err := strconv.Atoi(string(rest[:3])); err == nil {
			return Result{status, body}, nil
		}
	}
	var b struct {
		Status int `json:"status"`
	}
	err := decodeResponse(body, &b)
	return Result{b.Status, body}, err
}
