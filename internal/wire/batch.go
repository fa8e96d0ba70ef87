package wire

import (
	"errors"
	"fmt"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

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
		if request, err := decodeOperation(value, tenant); err != nil {
			decoded[i].Err = err
		} else {
			decoded[i].Request = request
		}
	}
	return decoded, nil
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
	if head.Key == nil {
		return nil, onced.Problemf(onced.CodeKeyRequired, `the field "key" is missing`)
	}
	key, err := onced.KeyFromPath(*head.Key)
	if err != nil {
		return nil, err
	}
	if head.Tenant != nil {
		tenant = *head.Tenant
		if err := onced.CheckTenant(tenant); err != nil {
			return nil, err
		}
	}
	id := onced.ID{Tenant: tenant, Scope: head.Scope, Key: key}
	switch head.Op {
	case "reserve":
		var b struct {
			operationHead
			reserveBody
			RouteDigest string `json:"route_digest"` // RouteHeader of an individual call
		}
		if err := decodeRequest(data, &b); err != nil {
			return nil, err
		}
		if b.Wait != 0 {
			return nil, invalid(`a reserve in a batch cannot have the field "wait"`)
		}
		r, err := b.request(id)
		if err != nil || b.RouteDigest == "" {
			return r, err
		}
		r.RouteDigest = b.RouteDigest
		return r, r.WithDefaults().Validate()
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
	return append(fmt.Appendf(nil, `{"status":%d,`, status), body[1:]...)
}

// EncodeResults returns the response to a batch call. Each result is the response of a call, including
// its status.
func EncodeResults(results []jsontext.Value) []byte {
	return encode(map[string][]jsontext.Value{"results": results})
}
