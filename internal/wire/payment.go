package wire

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// PaysHeader has the name in the pays of a gateway's route. It tells a middleware in the service that the gateway holds the order.
const PaysHeader = "Onced-Pays"

// paymentBody is a onced.Payment.
type paymentBody struct {
	Order  orderParts         `json:"order"`
	Name   string             `json:"name,omitzero"`
	Proof  bool               `json:"proof,omitzero"`
	Probes bool               `json:"probes,omitzero"`
	Answer onced.OrderAnswer  `json:"answer,omitzero"`
	Within positiveDuration   `json:"within,omitzero"`
	Lookup *onced.OrderLookup `json:"lookup,omitzero"`
}

func newPayment(p *onced.Payment) *paymentBody {
	if p == nil {
		return nil
	}
	return &paymentBody{p.Order, p.Name, p.Proof, p.Probes, p.Answer, positiveDuration(p.Within), p.Lookup}
}

func (b *paymentBody) payment() *onced.Payment {
	if b == nil {
		return nil
	}
	return &onced.Payment{
		Order: b.Order, Name: b.Name, Proof: b.Proof, Probes: b.Probes, Answer: b.Answer, Within: time.Duration(b.Within),
		Lookup: b.Lookup,
	}
}

// orderParts is a string, an integer, or a list of them.
type orderParts []string

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (o *orderParts) UnmarshalJSONFrom(dec *jsontext.Decoder) (err error) {
	values := make([]jsontext.Value, 1)
	if dec.PeekKind() == '[' {
		err = json.UnmarshalDecode(dec, &values)
	} else {
		values[0], err = dec.ReadValue()
	}
	if err != nil {
		return err
	}
	for _, value := range values {
		part, err := stored.DerivedLabel("order", value)
		if err != nil {
			return errors.New("expected a string, an integer, or a list of them")
		}
		*o = append(*o, part)
	}
	return nil
}
