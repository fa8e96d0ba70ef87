package wire

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
)

// The fields of an operation depend on its "op", which can be anywhere in it, and an invalid operation must not affect the
// others. decodeEachOperation therefore reads a batch three times. Most batches have only valid reserves and
// completes, for which one pass is enough. FuzzBatch verifies that both ways have the same result.

// commonOperation has the fields of a reserve and a complete. A pointer is nil if the operation has none of its fields.
type commonOperation struct {
	operationHead
	Retention positiveDuration  `json:"retention"` // hides the field of the same name in both bodies
	Reserve   *reserveOperation `json:",embed"`
	Complete  *completeBody     `json:",embed"`
}

// request returns the request, or false if the operation is invalid or neither a reserve nor a complete.
func (o *commonOperation) request(tenant string) (request any, ok bool) {
	id, err := o.id(tenant)
	switch {
	case err != nil:
	case o.Op == "reserve" && o.Reserve != nil && o.Complete == nil && o.Reserve.Wait == 0:
		o.Reserve.Retention = o.Retention
		request, err = o.Reserve.request(id)
	case o.Op == "complete" && o.Complete != nil && o.Reserve == nil:
		o.Complete.Retention = o.Retention
		request, err = o.Complete.request(id)
	}
	return request, request != nil && err == nil
}

// onePass decodes the operations of the batch in data while it reads them.
type onePass struct {
	data       []byte
	tenant     string
	operations []Operation
}

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (p *onePass) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	p.operations = []Operation{}
	var o commonOperation
	return eachElement(dec, func(i int) error {
		if i == MaxOperations || dec.PeekKind() != '{' {
			return errors.New("not an operation")
		}
		start := dec.InputOffset()
		o = commonOperation{}
		if err := json.UnmarshalDecode(dec, &o); err != nil {
			return err
		}
		text := p.data[start:dec.InputOffset()]
		if request, ok := o.request(p.tenant); ok && len(text) <= maxOperationBytes {
			p.operations = append(p.operations, Operation{Request: request})
		} else {
			p.operations = append(p.operations, newOperation(bytes.TrimLeft(text, ", \t\r\n"), p.tenant))
		}
		return nil
	})
}

// decodeInOnePass decodes a batch. It returns nil if anything in it does not fit into a commonOperation.
func decodeInOnePass(data []byte, tenant string) []Operation {
	b := struct {
		Operations onePass `json:"operations"`
	}{onePass{data: data, tenant: tenant}}
	if decodeRequest(data, &b) != nil {
		return nil
	}
	return b.Operations.operations
}
