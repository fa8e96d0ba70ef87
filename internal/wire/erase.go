package wire

import (
	"errors"

	"github.com/onced/onced"
)

// eraseBody is the body of an erase call (spec §3.17).
type eraseBody struct {
	Key        *string `json:"key,omitzero"`
	Scope      string  `json:"scope,omitzero"`
	Label      *string `json:"label,omitzero"`
	LabelValue *string `json:"label_value,omitzero"`
	Everything bool    `json:"everything,omitzero"`
	AllTenants bool    `json:"all_tenants,omitzero"`
	Account    *string `json:"account,omitzero"`
	Reason     string  `json:"reason,omitzero"`
	DryRun     bool    `json:"dry_run,omitzero"`
	Cursor     string  `json:"cursor,omitzero"`
}

// EncodeErase returns the body of an erase call.
func EncodeErase(r onced.EraseRequest) []byte {
	optional := func(text string) *string {
		if text == "" {
			return nil
		}
		return &text
	}
	return encode(eraseBody{optional(string(r.Key)), r.Scope, optional(r.Label), optional(r.LabelValue), r.Everything, r.AllTenants,
		optional(r.Account), r.Reason, r.DryRun, r.Cursor})
}

// DecodeErase decodes the body of an erase call by a caller with this tenant.
func DecodeErase(data []byte, tenant string) (onced.EraseRequest, error) {
	var b eraseBody
	err := decodeRequest(data, &b)
	text := func(name string, field *string) string { // An empty filter would select more than was meant.
		if field == nil {
			return ""
		}
		if *field == "" && err == nil {
			err = invalid("the field %q is empty", name)
		}
		return *field
	}
	r := onced.EraseRequest{
		Key: onced.Key(text("key", b.Key)), Scope: b.Scope, Label: text("label", b.Label), LabelValue: text("label_value", b.LabelValue),
		Everything: b.Everything, AllTenants: b.AllTenants, Account: text("account", b.Account), Reason: b.Reason, DryRun: b.DryRun, Cursor: b.Cursor,
	}
	if err != nil {
		return onced.EraseRequest{}, err
	}
	if !r.AllTenants {
		r.Tenant = tenant
	}
	return r, r.Validate()
}

// erasedLabels returns the digests of the labels of an erased record or item, or nil.
func erasedLabels(s *onced.Subject) labels {
	if !s.HasErasedLabel() {
		return nil
	}
	digests := labels{}
	for name, value := range s.Labels {
		digests[name], _ = onced.LabelDigests(value)
	}
	return digests
}

// withErased is like subject, and adds the result of erasedLabels.
func (b subjectBody) withErased(digests labels) *onced.Subject {
	if len(digests) > 0 && b.Labels == nil {
		b.Labels = labels{}
	}
	for name, text := range digests {
		b.Labels[name] = onced.ErasedLabel(text)
	}
	return b.subject()
}

// EncodeErased returns the response to an erase call.
func EncodeErased(r onced.EraseResult) []byte { return encode(r) }

// DecodeErased decodes the response to an erase call.
func DecodeErased(data []byte) (r onced.EraseResult, err error) {
	if err = decodeResponse(data, &r); err == nil && r.Tenants == nil {
		err = errors.New("the response is not the result of an erasure")
	}
	return r, err
}

// EncodePurge returns the status of a purge.
func EncodePurge(s onced.PurgeStatus) []byte { return encode(s) }

// DecodePurge decodes the status of a purge. It never takes another response for that of a finished one.
func DecodePurge(data []byte) (s onced.PurgeStatus, err error) {
	if err = decodeResponse(data, &s); err == nil && s.Pending == nil {
		err = errors.New("the response is not the status of a purge")
	}
	return s, err
}
