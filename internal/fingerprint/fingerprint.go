package fingerprint

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/textproto"
	"slices"
)

// Mode determines how bodies are compared.
type Mode string

const (
	// Auto compares JSON by meaning, multipart bodies part by part, and all others byte by byte.
	Auto Mode = "auto"
	// Raw compares bodies byte by byte.
	Raw Mode = "raw"
	// None ignores the body and its media type.
	None Mode = "none"
)

// version is the prefix of every fingerprint.
const version = "f1:"

// Options determines which parts of a request are compared.
type Options struct {
	Body         Mode     // "" = Auto
	Headers      []string // request headers to compare
	IgnoreFields []string // parts to ignore, see ParseField; the caller removes those of the path; those of the body require Auto
	OnlyFields   []string // the only parts of the body to compare, and of the query if it names any; requires Auto and excludes IgnoreFields
	JSONByValue  bool     // with Auto, equal numbers in JSON match, such as 1.0 and 1, and so do all media types for JSON
}

// Digester computes fingerprints. It is safe for concurrent use.
type Digester struct {
	key     []byte
	body    Mode
	headers []string // canonical
	ignore  *pointers
	only    *Fields // nil = all
	byValue bool

	query, form selection
	onlyHeaders []string // those in OnlyFields
	onlyPath    bool     // OnlyFields names a part of the path
	onlyHead    bool     // OnlyFields names parts, but none of the body
}

// New returns a Digester. All nodes must use the same secret. The secret can be empty, but then
// anyone who can read the fingerprints can test guesses about the content of a request.
func New(secret []byte, o Options) (*Digester, error) {
	d := &Digester{key: deriveKey(secret), body: o.Body, byValue: o.JSONByValue}
	switch o.Body {
	case "":
		d.body = Auto
	case Auto, Raw, None:
	default:
		return nil, fmt.Errorf("body is %q; expected auto, raw, or none", o.Body)
	}
	switch {
	case len(o.OnlyFields) > 0 && d.body != Auto:
		return nil, fmt.Errorf("only_fields requires body: auto, but body is %q", o.Body)
	case len(o.OnlyFields) > 0 && len(o.IgnoreFields) > 0:
		return nil, errors.New("only_fields cannot be combined with ignore_fields; list only the fields to compare")
	}
	for _, name := range o.Headers {
		d.headers = append(d.headers, textproto.CanonicalMIMEHeaderKey(name))
	}
	option, list := "ignore_fields", o.IgnoreFields
	if len(o.OnlyFields) > 0 {
		option, list = "only_fields", o.OnlyFields
	}
	if err := d.selectParts(list, len(o.OnlyFields) > 0); err != nil {
		return nil, fmt.Errorf("%s: %w", option, err)
	}
	if (d.ignore.any() || d.form.any()) && d.body != Auto {
		return nil, fmt.Errorf("ignore_fields requires body: auto, but body is %q", o.Body)
	}
	return d, nil
}

func deriveKey(secret []byte) []byte {
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte("onced gateway fingerprint v1"))
	return mac.Sum(nil)
}

// Request contains the parts of a request that can be compared.
type Request struct {
	Method   string
	Path     string              // escaped and normalized
	RawQuery string              // as sent, without the question mark
	Header   map[string][]string // with canonical names
	Body     []byte              // decoded if possible
	Coding   string              // the Content-Encoding of Body, if it could not be decoded
	Raw      []byte              // the body as sent
}

// Sum returns the fingerprint of a request.
func (d *Digester) Sum(r Request) string { return d.sum(r, d.form.any()) }

// sum is Sum. If sortForm is set, the order of different form fields does not matter.
func (d *Digester) sum(r Request, sortForm bool) string {
	w := newWriter(d.key)
	w.field("method", []byte(r.Method))
	w.field("path", []byte(r.Path))
	query, named := d.query.applyToQuery(r.RawQuery)
	writeQuery(w, query)
	for _, name := range d.headers {
		w.strings("header "+name, r.Header[name])
	}
	for _, name := range d.onlyHeaders {
		w.strings("header "+name, r.Header[name])
		named = named || len(r.Header[name]) > 0
	}
	// A request that has none of the only parts is compared whole.
	if skipsBody := d.body == None || d.onlyHead && (named || d.onlyPath); !skipsBody {
		d.writeBody(w, r, sortForm)
	}
	return version + base64.RawURLEncoding.EncodeToString(w.sum())
}

// namesFields reports whether the options name JSON fields.
func (d *Digester) namesFields() bool { return d.only != nil || d.ignore.any() }

// isObjectOrArray reports whether a body can be a JSON text with fields. It only looks at the beginning.
func isObjectOrArray(body []byte) bool {
	text := bytes.TrimLeft(body, " \t\r\n")
	return len(text) > 0 && (text[0] == '{' || text[0] == '[')
}

func (d *Digester) writeBody(w *writer, r Request, sortForm bool) {
	if d.byValue && d.body == Auto {
		r = normalizeJSON(r)
	}
	media := parseMedia(r.Header["Content-Type"])
	if d.body == Auto && r.Coding == "" {
		// Named fields are found in JSON of any media type.
		mayBeJSON := media.isJSON() || d.namesFields() && isObjectOrArray(r.Body)
		if mayBeJSON && d.writeJSON(w, media, r.Body) || sortForm && d.writeForm(w, media, r) {
			return
		}
		if boundary, ok := media.boundary(); ok {
			if count, ok := countParts(r.Body, boundary); ok {
				media.withoutBoundary().write(w)
				writeParts(w, r.Body, boundary, count)
				return
			}
		}
	}
	media.write(w)
	if d.body == Raw {
		w.field("raw", r.Raw)
		return
	}
	w.field("coding", []byte(r.Coding))
	w.field("bytes", r.Body)
}

// writeJSON writes the meaning of a JSON text. If the body has no canonical encoding, it writes nothing and returns
// false.
func (d *Digester) writeJSON(w *writer, media media, body []byte) bool {
	if d.only != nil {
		values, ok := d.only.find(body)
		if !ok {
			return false
		}
		if slices.ContainsFunc(values, func(v []byte) bool { return v != nil }) {
			media.write(w)
			w.strings("fields", d.only.names)
			w.field("values", values...)
			return true
		}
	}
	canonical, ok := canonicalJSON(body, d.ignore)
	if ok {
		media.write(w)
		w.field("json", canonical)
	}
	return ok
}
