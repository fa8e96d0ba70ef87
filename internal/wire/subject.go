package wire

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// subjectBody has the labels and guards of a reserve, a record, or an item (spec §3.16).
type subjectBody struct {
	Labels     labels           `json:"labels,omitzero"`
	OncePer    guardBody        `json:"once_per,omitzero"`
	OneAtATime guardBody        `json:"one_at_a_time,omitzero"`
	Pays       onced.OrderGuard `json:"pays,omitzero"` // a reserve has a paymentBody instead
}

func newSubject(s *onced.Subject) subjectBody {
	switch {
	case s == nil || len(s.Labels) == 0:
		return subjectBody{}
	case s.HasErasedLabel(): // An erasure changes all labels; see erasedLabels.
		return subjectBody{nil, guardBody(s.OncePer), guardBody(s.OneAtATime), s.Pays}
	}
	return subjectBody{s.Labels, guardBody(s.OncePer), guardBody(s.OneAtATime), s.Pays}
}

func (b subjectBody) subject() *onced.Subject {
	if len(b.Labels) == 0 && b.OncePer == (guardBody{}) && b.OneAtATime == (guardBody{}) && b.Pays == (onced.OrderGuard{}) {
		return nil
	}
	return &onced.Subject{Labels: b.Labels, OncePer: onced.Guard(b.OncePer), OneAtATime: onced.Guard(b.OneAtATime), Pays: b.Pays}
}

// labels is an object whose values are strings or integers.
type labels map[string]string

// MarshalJSONTo implements json.MarshalerTo. It sorts the labels, so that equal records have equal exports.
func (l labels) MarshalJSONTo(enc *jsontext.Encoder) error {
	err := enc.WriteToken(jsontext.BeginObject)
	for _, name := range (&onced.Subject{Labels: l}).LabelNames() {
		err = cmp.Or(err, enc.WriteToken(jsontext.String(name)), enc.WriteToken(jsontext.String(l[name])))
	}
	return cmp.Or(err, enc.WriteToken(jsontext.EndObject))
}

// UnmarshalJSONFrom implements json.UnmarshalerFrom. A label that is null is missing.
func (l *labels) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	switch first, err := dec.ReadToken(); {
	case err != nil || first.Kind() == 'n':
		return err
	case first.Kind() != '{':
		return errors.New(`expected an object, such as {"order": "A-1042"}`)
	}
	for *l = (labels{}); dec.PeekKind() != '}'; {
		token, err := dec.ReadToken()
		if err != nil {
			return err
		}
		name := token.String()
		value, err := dec.ReadValue()
		if err != nil {
			return err
		}
		text, err := stored.DerivedLabel(name, value)
		if err != nil {
			return errors.New(onced.AsProblem(err).Detail)
		}
		if value.Kind() != 'n' {
			(*l)[name] = text
		}
	}
	_, err := dec.ReadToken()
	return err
}

// guardBody is an object, or only the name of the label.
type guardBody struct {
	Label          string `json:"label"`
	Name           string `json:"name,omitzero"`
	AcrossAccounts bool   `json:"across_accounts,omitzero"`
}

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (g *guardBody) UnmarshalJSONFrom(dec *jsontext.Decoder) (err error) {
	type object guardBody
	switch dec.PeekKind() {
	case 'n':
		return dec.SkipValue()
	case '"':
		err = json.UnmarshalDecode(dec, &g.Label)
	default:
		err = json.UnmarshalDecode(dec, (*object)(g))
	}
	if err == nil && g.Label == "" { // It would silently be no guard.
		return errors.New(`expected the name of a label, or an object with "label"`)
	}
	return err
}

// repeatBody is a onced.Repeat.
type repeatBody struct {
	Key    string            `json:"key"`
	Scope  string            `json:"scope"`
	Tenant string            `json:"tenant"`
	Cause  onced.RepeatCause `json:"cause"`
	Text   string            `json:"text"` // follows from the cause
}

func newRepeat(r *onced.Repeat) *repeatBody {
	if r == nil {
		return nil
	}
	return &repeatBody{string(r.Of.Key), r.Of.Scope, r.Of.Tenant, r.Cause, r.Cause.Text()}
}

func (b *repeatBody) repeat() *onced.Repeat {
	if b == nil {
		return nil
	}
	return &onced.Repeat{Of: onced.ID{Tenant: b.Tenant, Scope: b.Scope, Key: onced.Key(b.Key)}, Cause: b.Cause}
}

type allowBody struct {
	Token  token  `json:"token,omitzero"`
	Reason string `json:"reason"`
}

// EncodeAllow returns the body of an allow call.
func EncodeAllow(r onced.AllowRequest) []byte { return encode(allowBody{token(r.Token), r.Reason}) }

// DecodeAllow decodes the body of an allow call for id.
func DecodeAllow(data []byte, id onced.ID) (onced.AllowRequest, error) {
	var b allowBody
	if err := decodeRequest(data, &b); err != nil {
		return onced.AllowRequest{}, err
	}
	r := onced.AllowRequest{ID: id, Token: onced.Token(b.Token), Reason: b.Reason}
	return r, r.Validate()
}
