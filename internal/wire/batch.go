package wire

import (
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
		tenant, err = *h.Tenant, onced.CheckTenant(*h.Tenant)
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
	return r, validateReserve(r)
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
