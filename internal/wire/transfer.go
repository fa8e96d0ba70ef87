package wire

import (
	"cmp"
	"encoding/json/jsontext"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/usertext"
)

// itemBody is an item of an import or an export (spec §5.16).
type itemBody struct {
	Tenant        string               `json:"tenant"`
	Scope         string               `json:"scope"`
	Key           *string              `json:"key,omitzero"`
	KeyBase64     []byte               `json:"key_base64,omitzero"`
	State         *state               `json:"state"`
	Fingerprint   *string              `json:"fingerprint,omitzero"`
	Attempt       uint32               `json:"attempt,omitzero"`
	Route         string               `json:"route,omitzero"`
	Request       string               `json:"request,omitzero"`
	CreatedAt     eventTime            `json:"created_at,omitzero"`
	CompletedAt   eventTime            `json:"completed_at,omitzero"`
	ExpiresAt     expiryTime           `json:"expires_at,omitzero"`
	Retention     positiveDuration     `json:"retention,omitzero"`
	Tombstone     duration             `json:"tombstone,omitzero"`
	UnknownReason string               `json:"unknown_reason,omitzero"`
	Checkpoint    jsontext.Value       `json:"checkpoint,omitzero"`
	Response      *responseBody        `json:"response,omitzero"`
	Subject       subjectBody          `json:",embed"`
	Declined      bool                 `json:"declined,omitzero"`
	Allowed       bool                 `json:"allowed,omitzero"`
	OrderStatus   onced.OrderStatus    `json:"order_status,omitzero"`
	Checked       bool                 `json:"checked,omitzero"`
	Operation     *admin.ItemOperation `json:"operation,omitzero"`
	Value         *string              `json:"value,omitzero"`
	ValueBase64   []byte               `json:"value_base64,omitzero"`
	Erased        bool                 `json:"erased,omitzero"`
	ErasedLabels  labels               `json:"erased_labels,omitzero"`
	// ValueErased replaces both "value" and "erased", so that a program that ignores it does not see an empty value.
	ValueErased bool `json:"value_erased,omitzero"`
}

// eventTime and expiryTime are written like any other time, but also read in the forms of PostgreSQL.
type (
	eventTime  struct{ onced.Instant }
	expiryTime struct{ onced.Instant }
)

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *eventTime) UnmarshalText(text []byte) (err error) {
	t.Instant, err = usertext.ParseEventTime(string(text))
	return err
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *expiryTime) UnmarshalText(text []byte) (err error) {
	t.Instant, err = usertext.ParseExpiry(string(text))
	return err
}

func newItem(i admin.Item) itemBody {
	b := itemBody{
		Tenant: i.Tenant, Scope: i.Scope, State: new(state(i.State)), Fingerprint: i.Fingerprint, Attempt: i.Attempt,
		Route: i.Route, Request: i.Request,
		CreatedAt: eventTime{i.CreatedAt}, CompletedAt: eventTime{i.CompletedAt}, ExpiresAt: expiryTime{i.ExpiresAt},
		Retention: positiveDuration(i.Retention), Tombstone: duration(i.Tombstone),
		UnknownReason: i.UnknownReason, Checkpoint: i.Checkpoint, Response: newResponse(i.Response, TextBody),
		Subject: newSubject(i.Subject), ErasedLabels: erasedLabels(i.Subject), Declined: i.Declined, Allowed: i.Allowed, OrderStatus: i.OrderStatus,
		Checked: i.Checked, Operation: i.Operation,
	}
	b.Key, b.KeyBase64 = textOrBytes(string(i.Key))
	switch {
	case i.Value == nil:
		b.Erased = i.Erased
	case i.Erased:
		b.ValueErased = true
	default:
		b.Value, b.ValueBase64 = textOrBytes(*i.Value)
	}
	return b
}

// newShortItem is like newItem, but also uses base64 if escapes would make a text longer, because the API limits the length
// of an import.
func newShortItem(i admin.Item) itemBody {
	b := newItem(i)
	if i.Response != nil {
		b.Response = newResponse(i.Response, shorterForm(i.Response.Body))
	}
	if b.Value != nil && shorterForm([]byte(*b.Value)) == Base64Body {
		b.Value, b.ValueBase64 = nil, []byte(*b.Value)
	}
	return b
}

// textOrBytes returns s as text or, if it is not valid UTF-8, as bytes.
func textOrBytes(s string) (*string, []byte) {
	if utf8.ValidString(s) {
		return &s, nil
	}
	return nil, []byte(s)
}

// textOf is the inverse of textOrBytes.
func textOf(text *string, bytes []byte) *string {
	if bytes != nil {
		return new(string(bytes))
	}
	return text
}

func (b *itemBody) item() (admin.Item, error) {
	switch {
	case (b.Key == nil) == (b.KeyBase64 == nil):
		return admin.Item{}, invalid(`expected either "key" or "key_base64"`)
	case b.Value != nil && b.ValueBase64 != nil:
		return admin.Item{}, invalid(`expected only one of "value" and "value_base64"`)
	case b.ValueErased && (b.Value != nil || b.ValueBase64 != nil):
		return admin.Item{}, invalid(`expected either a value or "value_erased"`)
	case b.ValueErased:
		b.Value = new("")
	}
	response, err := b.Response.response()
	return admin.Item{
		ID:    onced.ID{Tenant: b.Tenant, Scope: b.Scope, Key: onced.Key(*textOf(b.Key, b.KeyBase64))},
		State: onced.State(*cmp.Or(b.State, new(state(onced.StateCompleted)))), Value: textOf(b.Value, b.ValueBase64),
		CreatedAt: b.CreatedAt.Instant, CompletedAt: b.CompletedAt.Instant, ExpiresAt: b.ExpiresAt.Instant,
		Retention: time.Duration(b.Retention), Tombstone: time.Duration(b.Tombstone),
		Fingerprint: b.Fingerprint, Attempt: b.Attempt, Route: b.Route, Request: b.Request,
		UnknownReason: b.UnknownReason, Checkpoint: b.Checkpoint, Response: response,
		Subject: b.Subject.withErased(b.ErasedLabels), Declined: b.Declined, Allowed: b.Allowed, Erased: b.Erased || b.ValueErased,
		OrderStatus: b.OrderStatus, Checked: b.Checked, Operation: b.Operation,
	}, err
}

// EncodeItem returns an item as JSON in a single line.
func EncodeItem(i admin.Item) []byte { return encode(newItem(i)) }

func newItems(items []admin.Item, convert func(admin.Item) itemBody) []itemBody {
	bodies := make([]itemBody, len(items))
	for i, item := range items {
		bodies[i] = convert(item)
	}
	return bodies
}

func itemsOf(bodies []itemBody) (items []admin.Item, err error) {
	items = make([]admin.Item, len(bodies))
	for i := range bodies {
		if items[i], err = bodies[i].item(); err != nil {
			p := onced.AsProblem(err)
			return nil, onced.Problemf(p.Code, "item %d: %s", i, p.Detail)
		}
	}
	return items, nil
}

type importBody struct {
	Items  []itemBody             `json:"items"`
	Routes []routelist.RouteState `json:"routes,omitempty"`
}

// EncodeImport returns the body of an import. It has no MaxKeys.
func EncodeImport(r admin.ImportRequest) []byte {
	return encode(importBody{newItems(r.Items, newShortItem), r.Routes})
}

// DecodeImport decodes the body of an import. It does not validate the request.
func DecodeImport(data []byte) (admin.ImportRequest, error) {
	var b importBody
	if err := decodeItems(data, &b); err != nil {
		return admin.ImportRequest{}, err
	}
	items, err := itemsOf(b.Items)
	return admin.ImportRequest{Items: items, Routes: b.Routes}, err
}

// lineBody is a line of a file. The last one of an export also has the routes, so that each line remains one key.
type lineBody struct {
	Item   itemBody               `json:",embed"`
	Routes []routelist.RouteState `json:"route_settings,omitempty"`
}

// EncodeLine is like EncodeItem, but adds routes, if there are any.
func EncodeLine(i admin.Item, routes []routelist.RouteState) []byte {
	return encode(lineBody{newItem(i), routes})
}

// DecodeLine is the inverse of EncodeLine. It validates nothing.
func DecodeLine(data []byte) (admin.Item, []routelist.RouteState, error) {
	var b lineBody
	if err := decodeItems(data, &b); err != nil {
		return admin.Item{}, nil, err
	}
	item, err := b.Item.item()
	return item, b.Routes, err
}

type importedBody struct {
	Outcomes []string `json:"outcomes"`
}

var importOutcomes = []string{
	admin.ImportAdded: "added", admin.ImportUpdated: "updated", admin.ImportPresent: "present",
	admin.ImportExpired: "expired", admin.ImportConflict: "conflict", admin.ImportOverQuota: "quota_exceeded",
}

// EncodeImported returns the response to an import.
func EncodeImported(outcomes []admin.ImportOutcome) []byte {
	var b importedBody
	for _, outcome := range outcomes {
		b.Outcomes = append(b.Outcomes, importOutcomes[outcome])
	}
	return encode(b)
}

// DecodeImported decodes the response to an import of n items.
func DecodeImported(data []byte, n int) ([]admin.ImportOutcome, error) {
	var b importedBody
	if err := decodeResponse(data, &b); err != nil {
		return nil, err
	}
	if len(b.Outcomes) != n {
		return nil, fmt.Errorf("the response has %d outcomes for %d items", len(b.Outcomes), n)
	}
	outcomes := make([]admin.ImportOutcome, n)
	for i, name := range b.Outcomes {
		index := slices.Index(importOutcomes, name)
		if index <= 0 {
			return nil, fmt.Errorf("the response has the unknown outcome %.40q", name)
		}
		outcomes[i] = admin.ImportOutcome(index)
	}
	return outcomes, nil
}

type exportBody struct {
	Items      []itemBody             `json:"items"`
	NextCursor string                 `json:"next_cursor"`
	Routes     []routelist.RouteState `json:"routes,omitempty"`
}

// EncodeExport returns a page of an export.
func EncodeExport(r admin.ExportResult) []byte {
	return encode(exportBody{newItems(r.Items, newItem), r.NextCursor, r.Routes})
}

// DecodeExport decodes a page of an export.
func DecodeExport(data []byte) (admin.ExportResult, error) {
	var b exportBody
	if err := decodeResponse(data, &b); err != nil {
		return admin.ExportResult{}, err
	}
	items, err := itemsOf(b.Items)
	return admin.ExportResult{Items: items, NextCursor: b.NextCursor, Routes: b.Routes}, err
}
