package wire

import (
	"encoding/base64"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"slices"
	"unicode/utf8"

	"golang.org/x/net/http/httpguts"

	"github.com/onced/onced"
)

const (
	// MaxHeaderBytes limits the total length of the names and values of a response's headers. It exceeds
	// the 256 KiB of headers that the gateway accepts from an upstream, so that every response it accepts
	// can be stored.
	MaxHeaderBytes = 320 << 10
	// MaxResponseOverhead limits the JSON of a call that stores a response, not counting the response
	// body. In JSON, headers can be three times as long because of escapes and punctuation.
	MaxResponseOverhead = 1 << 20
	// MaxReferenceBytes limits the length of a reference to a body that is stored elsewhere.
	MaxReferenceBytes = 2 << 10
)

// responseBody is a stored response (spec §5.2).
type responseBody struct {
	Status      int     `json:"status"`
	Headers     headers `json:"headers"`
	Body        *string `json:"body,omitzero"`
	BodyBase64  []byte  `json:"body_base64,omitzero"`
	BodyOmitted bool    `json:"body_omitted,omitzero"`
	Reference   string  `json:"reference,omitzero"`
}

// BodyForm is how the JSON of a stored response has its body.
type BodyForm string

const (
	// TextBody is a string, or base64 if the body is not valid UTF-8.
	TextBody BodyForm = ""
	// Base64Body is several times faster to write and to read than a string with escapes.
	Base64Body BodyForm = "base64"
	// BinaryBody follows the JSON of a replay, which has its length. Base64 would take a third of a large replay's time.
	BinaryBody BodyForm = "binary"
	// BodyHeader is set to BinaryBody by a caller that accepts that form. In a batch, it gets Base64Body instead.
	// A node of 1.3.0 ignores the header.
	BodyHeader = "Onced-Body"
)

func newResponse(r *onced.Response, form BodyForm) *responseBody {
	if r == nil {
		return nil
	}
	b := &responseBody{Status: r.Status, BodyOmitted: r.BodyOmitted, Reference: r.Reference, Headers: make([]header, len(r.Headers))}
	for i, h := range r.Headers {
		b.Headers[i] = header(h)
	}
	switch {
	case r.BodyOmitted:
	case len(r.Body) == 0, form == TextBody && utf8.Valid(r.Body):
		text := string(r.Body)
		b.Body = &text
	default:
		b.BodyBase64 = r.Body
	}
	return b
}

// requestResponse returns a response for a request. It uses base64, unless that could push the request past the 1 MiB that
// many proxies allow.
func requestResponse(r *onced.Response) *responseBody {
	if r != nil && len(r.Body) > 700<<10 {
		return newResponse(r, shorterForm(r.Body))
	}
	return newResponse(r, Base64Body)
}

func shorterForm(body []byte) BodyForm {
	quoted, _ := jsontext.AppendQuote(nil, body)
	if len(quoted)-len(`""`) > base64.StdEncoding.EncodedLen(len(body)) {
		return Base64Body
	}
	return TextBody
}

// DecodeResponse decodes a stored response on its own, outside of a request. Unlike there, null stands for a missing field.
func DecodeResponse(data []byte) (*onced.Response, error) {
	var b responseBody
	if err := decodeRequest(data, &b, json.WithUnmarshalers(nil)); err != nil {
		return nil, err
	}
	return b.response()
}

// response returns the response, or nil if b is nil.
func (b *responseBody) response() (*onced.Response, error) {
	if b == nil {
		return nil, nil
	}
	bodies := 0
	for _, present := range []bool{b.Body != nil, b.BodyBase64 != nil, b.BodyOmitted} {
		if present {
			bodies++
		}
	}
	switch {
	case b.Status < 100 || b.Status > 599:
		return nil, invalid("the response has status %d; expected 100 to 599", b.Status)
	case bodies > 1:
		return nil, invalid(`the response can have only one of "body", "body_base64", and "body_omitted"`)
	case len(b.Reference) > MaxReferenceBytes:
		return nil, invalid(`the "reference" is %d bytes long; the maximum is %d`, len(b.Reference), MaxReferenceBytes)
	}
	r := &onced.Response{Status: b.Status, Body: b.BodyBase64, BodyOmitted: b.BodyOmitted, Reference: b.Reference}
	if b.Body != nil {
		r.Body = []byte(*b.Body)
	}
	if len(b.Headers) > 0 {
		r.Headers = make([]onced.Header, len(b.Headers))
	}
	for i, h := range b.Headers {
		r.Headers[i] = onced.Header(h)
	}
	return r, nil
}

// headers contains the header lines of a response.
type headers []header

// UnmarshalJSONFrom implements json.UnmarshalerFrom. It stops after MaxHeaderBytes.
func (list *headers) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	if *list = nil; dec.PeekKind() == 'n' {
		return dec.SkipValue()
	}
	size := 0
	return eachElement(dec, func(i int) error {
		if i == cap(*list) {
			*list = slices.Grow(*list, i+4) // append would allocate more memory in total
		}
		*list = (*list)[:i+1]
		h := &(*list)[i]
		if err := json.UnmarshalDecode(dec, h); err != nil {
			return err
		}
		if size += len(h.Name) + len(h.Value); size > MaxHeaderBytes {
			return onced.Problemf(onced.CodeResponseTooLarge, "the response headers are more than %d bytes long, which is the maximum", MaxHeaderBytes)
		}
		return nil
	})
}

// header is a header line: ["Name", "value"], or ["Name", "dmFsdWU=", "base64"] if the value is not
// valid UTF-8.
type header onced.Header

var errHeaderForm = errors.New(`expected ["Name", "value"]`)

// MarshalJSONTo implements json.MarshalerTo.
func (h header) MarshalJSONTo(enc *jsontext.Encoder) error {
	if utf8.ValidString(h.Value) {
		return json.MarshalEncode(enc, [2]string{h.Name, h.Value})
	}
	return json.MarshalEncode(enc, [3]string{h.Name, base64.StdEncoding.EncodeToString([]byte(h.Value)), "base64"})
}

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (h *header) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	var line [3]string
	parts := 0
	err := eachElement(dec, func(i int) error {
		if parts++; i == len(line) {
			return errHeaderForm
		}
		return json.UnmarshalDecode(dec, &line[i])
	})
	switch {
	case err != nil:
		return err
	case parts == 2:
		*h = header{line[0], line[1]}
	case parts == 3 && line[2] == "base64":
		value, err := base64.StdEncoding.Strict().DecodeString(line[1])
		if err != nil {
			return err
		}
		*h = header{line[0], string(value)}
	default:
		return errHeaderForm
	}
	if !httpguts.ValidHeaderFieldName(h.Name) || !httpguts.ValidHeaderFieldValue(h.Value) {
		return errors.New("expected a valid header name, and a value without control characters")
	}
	return nil
}
