package routes

import (
	"net/http"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/stored"
)

// This file finds the key in a request.

// maxKeyPart limits a query parameter or a form field in a key, in bytes as sent.
const maxKeyPart = 8 << 10

// Protects reports whether the route can protect the request, which has these headers. If the key is optional and can be
// in the body, only Key can tell.
func (m Match) Protects(h http.Header) bool {
	p := m.Policy
	if !p.Protects(h) {
		return false
	}
	if !p.KeyOptional() || p.HasPays() || p.KeysInHeaders() || p.KeyInBody(h) {
		return true
	}
	_, _, err := m.Key(h, nil, "")
	return onced.CodeOf(err) != onced.CodeKeyRequired
}

// Key returns the scope and the key of a request. The first source that is present counts, even if it is invalid. body
// is the decoded body, and coding its remaining Content-Encoding. They are used only if [Policy.KeyInBody] returns true.
//
// The error is an idempotency_key_required or idempotency_key_invalid problem.
func (m Match) Key(h http.Header, body []byte, coding string) (scope string, key onced.Key, err error) {
	r := keyReader{Match: m, header: h, body: body, coding: coding}
	var missing []string // the first missing part of each source
	for _, s := range m.Policy.keySources {
		absent, err := r.missingPart(s)
		switch {
		case err != nil:
			return "", "", err
		case absent >= 0:
			missing = append(missing, s.parts[absent].Describe())
			continue
		}
		key, err = r.key(s)
		return m.scope(s.scope), key, err
	}
	return "", "", onced.Problemf(onced.CodeKeyRequired, "the request has no %s", strings.Join(missing, " or "))
}

// keyReader reads the parts of a request. It parses the query and the body only if a source needs them.
type keyReader struct {
	Match
	header http.Header
	body   []byte
	coding string

	literals     []string // the values of Policy.keyFields; "" for an absent one
	params, form fingerprint.Form
}

// missingPart returns the index of a part of s that the request does not have, or -1.
func (r *keyReader) missingPart(s keySource) (int, error) {
	if i := s.missingHeader(r.header); i >= 0 {
		return i, nil
	}
	for i, part := range s.parts {
		if present, err := r.has(part); err != nil || !present {
			return i, err
		}
	}
	return -1, nil
}

// has reports whether the request has a part. It returns an error if the place of the part cannot be parsed.
func (r *keyReader) has(part keyPart) (present bool, err error) {
	switch part.Kind {
	case fingerprint.InBody:
		if r.literals == nil {
			if r.literals, err = r.readJSON(); err != nil {
				return false, err
			}
		}
		// Many programs write an optional field without a value as null.
		literal := r.literals[part.field]
		return literal != "" && (literal != "null" || !r.Policy.KeyOptional()), nil
	case fingerprint.InQuery:
		if r.params == nil {
			if r.params, err = fingerprint.ParseQuery([]byte(r.query)); err != nil {
				return false, onced.Problemf(onced.CodeKeyInvalid, "the key is in the query, but %v", err)
			}
		}
		return r.params.Named(part.Name) != nil, nil
	case fingerprint.InForm:
		if r.form == nil && fingerprint.HasForm(r.header) {
			r.form, err = r.readForm()
		}
		return r.form.Named(part.Name) != nil, err
	}
	return true, nil
}

func (r *keyReader) checkCoding() error {
	if r.coding != "" {
		return onced.Problemf(onced.CodeKeyInvalid, "the key is in the body, which cannot be decoded (content encoding %.40q): expected valid gzip or deflate, or no encoding", r.coding)
	}
	return nil
}

func (r *keyReader) readJSON() ([]string, error) {
	if err := r.checkCoding(); err != nil {
		return nil, err
	}
	literals, ok := r.Policy.keyFields.Literals(r.body)
	switch {
	case ok:
	case len(r.body) == 0, r.Policy.otherBodies && !fingerprint.MayBeJSON(r.header, r.body):
		clear(literals)
	default:
		return nil, onced.Problemf(onced.CodeKeyInvalid, "the key is in the body, which must be valid JSON without repeated members and at most 128 levels deep")
	}
	return literals, nil
}

func (r *keyReader) readForm() (fingerprint.Form, error) {
	if err := r.checkCoding(); err != nil {
		return nil, err
	}
	form, err := fingerprint.ParseForm(r.header, r.body)
	if err != nil {
		return nil, onced.Problemf(onced.CodeKeyInvalid, "the key is in the form, but %v", err)
	}
	return form, nil
}

// key returns the key from a source whose parts are all present.
func (r *keyReader) key(s keySource) (key onced.Key, err error) {
	if s.scope == "" {
		return r.Policy.headerKey(s.parts[0].Name, r.header)
	}
	texts := make([]string, len(s.parts))
	for i, part := range s.parts {
		if texts[i], err = r.text(part); err != nil {
			return "", err
		}
	}
	if !s.plain() {
		return stored.DerivedKey(texts...), nil
	}
	if err := r.Policy.checkKeyPattern(texts[0]); err != nil {
		return "", err
	}
	if stored.IsPlaceholder(texts[0]) {
		return "", onced.Problemf(onced.CodeKeyInvalid, "the %s is %.40q, which looks like a missing value or a template; all operations would share this key",
			s.parts[0].Describe(), texts[0])
	}
	return stored.PlainID(texts[0]), nil
}

// notKeys describes the JSON values that do not identify an operation.
var notKeys = map[string]string{"null": "null", `""`: "empty", "{": "an object", "[": "an array", "u": "not valid Unicode"}

// text returns the text of a part for stored.DerivedKey.
func (r *keyReader) text(part keyPart) (text string, err error) {
	switch part.Kind {
	case fingerprint.InHeader:
		key, err := onced.ParseKey(r.header[part.Name], onced.MaxKeyBytes)
		return string(key), inHeader(part.Name, err)
	case fingerprint.InBody:
		if text = r.literals[part.field]; notKeys[text] != "" {
			return "", onced.Problemf(onced.CodeKeyInvalid, "the %s is %s; as a key, it must be a string, a number, or a boolean", part.Describe(), notKeys[text])
		}
	case fingerprint.InPath:
		text = r.Policy.pattern.value(part.Name, r.Segments)
	case fingerprint.InQuery:
		text, err = fieldText(r.params, part)
	case fingerprint.InForm:
		text, err = fieldText(r.form, part)
	}
	if err == nil && strings.TrimSpace(text) == "" {
		err = onced.Problemf(onced.CodeKeyInvalid, "the %s is empty, but it must identify the operation", part.Describe())
	}
	return text, err
}

// fieldText returns the value of a field that is present. Servers disagree on which of several values counts, so the field
// must occur once.
func fieldText(form fingerprint.Form, part keyPart) (string, error) {
	fields := form.Named(part.Name)
	if len(fields) > 1 {
		return "", onced.Problemf(onced.CodeKeyInvalid, "the request has the %s %d times; send it exactly once", part.Describe(), len(fields))
	}
	text, err := fields[0].Text(maxKeyPart)
	if err != nil {
		return "", onced.Problemf(onced.CodeKeyInvalid, "the %s is %v, so it cannot be a key", part.Describe(), err)
	}
	return text, nil
}

// headerKey returns the key in a header.
func (p *Policy) headerKey(name string, h http.Header) (onced.Key, error) {
	key, err := p.Contract.ParseKey(h[name])
	if err != nil || p.keyPattern == nil {
		return key, inHeader(name, err)
	}
	text := string(key)
	if p.matchQuotes {
		text = strings.Trim(h[name][0], " \t")
	}
	if err := p.checkKeyPattern(text); err != nil {
		return "", err
	}
	return key, nil
}

func (p *Policy) checkKeyPattern(text string) error {
	if p.keyPattern != nil && !p.keyPattern.MatchString(text) {
		return onced.Problemf(onced.CodeKeyInvalid, "the key does not have the format that this operation requires: %s", p.keyFormat)
	}
	return nil
}

// inHeader adds the name of a header that contains a key, or a part of one, to its error. err can be nil.
func inHeader(name string, err error) error {
	if err != nil && name != onced.KeyHeader {
		err = onced.Problemf(onced.CodeKeyInvalid, "invalid %s header: %s", name, onced.AsProblem(err).Detail)
	}
	return err
}
