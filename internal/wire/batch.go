package wire

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"strconv"

	"github.com/onced/onced"
)

// MaxOperations is the maximum number of operations in a batch.
const MaxOperations = 1000

// maxOperationBytes limits an operation that has no response. It is far more than its fields can have.
const maxOperationBytes = 1 << 20

// Operation is an operation of a batch.
type Operation struct {
	// Request is a onced.ReserveRequest, CompleteRequest, ReleaseRequest, or RenewRequest.
	Request any
	Err     error // the operation is invalid, and Request is nil
}

// operationHead contains the fields that every operation has.
type operationHead struct {
	Op    string  `json:"op"`
	Key   *string `json:"key"`
	Scope string  `json:"scope"`
	// Tenant replaces the tenant of the batch.
	Tenant *string `json:"tenant"`
}

func (h operationHead) id(tenant string) (onced.ID, error) {
	if h.Key == nil {
		return onced.ID{}, onced.Problemf(onced.CodeKeyRequired, `the field "key" is missing`)
	}
	key, err := onced.KeyFromPath(*h.Key)
	if err == nil && h.Tenant != nil {
		tenant, err = *h.Tenant, onced.CheckFullTenant(*h.Tenant)
	}
	return onced.ID{Tenant: tenant, Scope: h.Scope, Key: key}, err
}

// reserveOperation contains the fields of a reserve in a batch.
type reserveOperation struct {
	reserveBody
	RouteDigest string `json:"route_digest"` // RouteHeader of an individual call
}

func (o reserveOperation) request(id onced.ID) (onced.ReserveRequest, error) {
	r, err := o.reserveBody.request(id)
	if err != nil || o.RouteDigest == "" {
		return r, err
	}
	r.RouteDigest = o.RouteDigest
	return r, ValidateReserve(r)
}

// operations contains operations that are not decoded yet.
type operations []jsontext.Value

// UnmarshalJSONFrom implements json.UnmarshalerFrom. It stops after MaxOperations, so that a body with
// many tiny elements does not need much memory.
func (o *operations) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	if *o != nil {
		return errors.New("the field is repeated")
	}
	*o = operations{}
	return eachElement(dec, func(i int) error {
		if i == MaxOperations {
			return fmt.Errorf("a batch can have up to %d operations", MaxOperations)
		}
		value, err := dec.ReadValue()
		*o = append(*o, value.Clone())
		return err
	})
}

// DecodeBatch decodes the body of a batch call. It only returns an error if the batch as a whole is
// invalid. An operation can name another tenant, so the caller must check that it is allowed.
func DecodeBatch(data []byte, tenant string) ([]Operation, error) {
	if decoded := decodeInOnePass(data, tenant); decoded != nil {
		return decoded, nil
	}
	return decodeEachOperation(data, tenant)
}

// decodeEachOperation splits a batch into its operations, and decodes each of them on its own.
func decodeEachOperation(data []byte, tenant string) ([]Operation, error) {
	var b struct {
		Operations operations `json:"operations"`
	}
	// Repeated fields and invalid UTF-8 only affect their own operation, which is decoded later.
	if err := decodeRequest(data, &b, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)); err != nil {
		return nil, err
	}
	if b.Operations == nil {
		return nil, invalid(`the field "operations" is missing`)
	}
	decoded := make([]Operation, len(b.Operations))
	for i, value := range b.Operations {
		decoded[i] = newOperation(value, tenant)
	}
	return decoded, nil
}

func newOperation(data []byte, tenant string) Operation {
	request, err := decodeOperation(data, tenant)
	if err != nil {
		return Operation{Err: err}
	}
	return Operation{Request: request}
}

func decodeOperation(data []byte, tenant string) (any, error) {
	var head operationHead
	// The decoder needs much memory to find repeated fields. That is left to the second pass, which ends at an unknown one.
	if err := json.Unmarshal(data, &head, jsontext.AllowDuplicateNames(true)); err != nil {
		return nil, invalid("%s", describe(err))
	}
	if head.Op != "complete" && len(data) > maxOperationBytes {
		return nil, invalid("the operation is %d bytes long; without a response, the maximum is %d", len(data), maxOperationBytes)
	}
	id, err := head.id(tenant)
	if err != nil {
		return nil, err
	}
	switch head.Op {
	case "reserve":
		var b struct {
			operationHead
			reserveOperation
		}
		if err := decodeRequest(data, &b); err != nil {
			return nil, err
		}
		if b.Wait != 0 {
			return nil, invalid(`a reserve in a batch cannot have the field "wait"`)
		}
		return b.request(id)
	case "complete":
		var b struct {
			operationHead
			completeBody
		}
		if err := decodeRequest(data, &b); err != nil {
			return nil, err
		}
		return b.request(id)
	case "release":
		var b struct {
			operationHead
			releaseBody
		}
		if err := decodeRequest(data, &b); err != nil {
			return nil, err
		}
		return b.request(id)
	case "renew":
		var b struct {
			operationHead
			renewBody
		}
		if err := decodeRequest(data, &b); err != nil {
			return nil, err
		}
		return b.request(id)
	}
	return nil, invalid(`the field "op" is %.40q; expected reserve, complete, release, or renew`, head.Op)
}

// WithStatus returns body, the response of a call, with its status as the first field.
func WithStatus(status int, body []byte) []byte {
	b := append(make([]byte, 0, len(`{"status":200`)+len(body)), `{"status":`...)
	return append(append(strconv.AppendInt(b, int64(status), 10), ','), body[1:]...)
}

// EncodeResults returns the response to a batch call. Each result is the response of a call, including
// its status. The results are not checked again, so they must come from this package.
func EncodeResults(results []jsontext.Value) []byte {
	size := len(`{"results":[]}`)
	for _, result := range results {
		size += len(result) + len(",")
	}
	b := append(make([]byte, 0, size), `{"results":[`...)
	for i, result := range results {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(b, result...)
	}
	return append(b, "]}"...)
}

// This part has the client's side of a batch.

// Call is a reserve, complete, release, or renew that becomes an operation of a batch.
type Call struct {
	Op          string
	ID          onced.ID // without a tenant, the call has that of the batch
	RouteDigest string
	Body        []byte // of the individual call, with at least one field
}

// EncodeBatch returns the body of a batch call.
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
