package routes

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/stored"
)

// KeySource describes where the key of a request is: in one of its parts (see fingerprint.Part), or in several of them
// together.
type KeySource []string

// UnmarshalYAML accepts a single value or a list.
func (s *KeySource) UnmarshalYAML(unmarshal func(any) error) error {
	var single string
	if unmarshal(&single) == nil {
		*s = KeySource{single}
		return nil
	}
	if block := map[string]string{}; unmarshal(&block) == nil && len(block) == 1 { // Compile explains the space, and knows the line.
		for kind, name := range block {
			*s = KeySource{kind + ": " + name}
		}
		return nil
	}
	return unmarshal((*[]string)(s))
}

// keyRules are the compiled options key_from and key_pattern.
type keyRules struct {
	keyFormat   string         // the key_pattern option
	keyPattern  *regexp.Regexp // matches the whole key; nil means any key
	matchQuotes bool           // keyPattern is compared with the header as sent, including quotes
	keySources  []keySource
	keyFields   *fingerprint.Fields // all JSON fields of keySources
	otherBodies bool                // a body that is not JSON has no JSON fields, instead of being invalid
}

// Protects reports whether the route can protect a request with these headers. If the key is optional, only
// payments and requests with a key are protected. Match.Protects also considers the URL.
func (p *Policy) Protects(h http.Header) bool {
	return p.Protected() && (p.key != keyOptional || p.HasPays() || p.sourceFor(h) != nil)
}

// setKeyPattern compiles the key_pattern option, which must match the whole key.
func (p *Policy) setKeyPattern(text string) (err error) {
	if text == "" {
		return nil
	}
	if _, err := regexp.Compile(text); err != nil {
		return fmt.Errorf("invalid regular expression: %w", err)
	}
	p.matchQuotes = p.Contract.QuotedKeys && strings.HasPrefix(strings.TrimPrefix(text, "^"), `"`)
	p.keyFormat = text
	p.keyPattern, err = regexp.Compile(`\A(?:` + text + `)\z`)
	return err
}

// keySource is a parsed KeySource. The scope of its keys names the source, unless that is a single header. So no client can
// choose a key in such a scope through a header.
type keySource struct {
	parts []keyPart
	scope string // "" for a single header
}

type keyPart struct {
	fingerprint.Part
	field int // of a JSON field: its index in keyFields
}

// plain reports whether the value of the source is the key itself. Any other key is derived.
func (s keySource) plain() bool { return len(s.parts) == 1 && s.parts[0].Kind != fingerprint.InBody }

// has reports whether the source has a part of one of the kinds.
func (s keySource) has(kinds ...fingerprint.PartKind) bool {
	return slices.ContainsFunc(s.parts, func(part keyPart) bool { return slices.Contains(kinds, part.Kind) })
}

// hasText reports whether the source has a part that is neither a header nor a JSON field.
func (s keySource) hasText() bool {
	return s.has(fingerprint.InPath, fingerprint.InQuery, fingerprint.InForm)
}

// setKeySources compiles the key_from option. It uses the key and key_pattern options, which must be set.
func (p *Policy) setKeySources(sources []KeySource) error {
	if sources == nil {
		sources = []KeySource{{"header:" + onced.KeyHeader}}
	}
	var pointers []string
	for i, source := range sources {
		s, err := p.parseKeySource(source)
		if err != nil {
			return elementErr(i, err)
		}
		for j := range s.parts {
			if part := &s.parts[j]; part.Kind == fingerprint.InBody {
				part.field = len(pointers)
				pointers = append(pointers, part.Name)
			}
		}
		p.keySources = append(p.keySources, s)
	}
	p.otherBodies = p.key == keyOptional || slices.ContainsFunc(p.keySources, keySource.hasText)
	var err error
	p.keyFields, err = fingerprint.ParseFields(pointers)
	switch {
	case err != nil:
		return err
	case len(sources) == 0:
		return errNoSource
	case p.keyPattern != nil && !slices.ContainsFunc(p.keySources, keySource.plain):
		return errors.New("key_pattern applies only to the key in a single header, path variable, query parameter, or form field: add such a source, or remove key_pattern")
	}
	return nil
}

var errNoSource = errors.New("the list is empty: expected " + fingerprint.PartForms)

func (p *Policy) parseKeySource(source KeySource) (s keySource, err error) {
	var scopes []string
	for _, text := range source {
		part, err := fingerprint.ParsePart(text)
		if err == nil {
			part, err = p.pattern.resolve(part)
		}
		if err != nil {
			return s, err
		}
		if part.Kind == fingerprint.InBody && strings.Trim(part.Name, "/") == "" {
			return s, fmt.Errorf("%q: the whole body cannot be the key, because a customer may want the same thing twice; expected a field that identifies the operation, such as body:/id", text)
		}
		s.parts, scopes = append(s.parts, keyPart{Part: part}), append(scopes, part.String())
	}
	if len(s.parts) == 0 {
		return s, errNoSource
	}
	if len(s.parts) > 1 || s.parts[0].Kind != fingerprint.InHeader {
		s.scope = strings.Join(scopes, " ")
	}
	return s, nil
}

// missingHeader returns the index of the first part whose header a request does not have, or -1.
func (s *keySource) missingHeader(h http.Header) int {
	return slices.IndexFunc(s.parts, func(part keyPart) bool { return part.Kind == fingerprint.InHeader && len(h[part.Name]) == 0 })
}

// sourceFor returns the first source whose headers a request has, or nil.
func (p *Policy) sourceFor(h http.Header) *keySource {
	for i := range p.keySources {
		if s := &p.keySources[i]; s.missingHeader(h) < 0 {
			return s
		}
	}
	return nil
}

// HasKey reports whether a request has an Idempotency-Key, or another header from which a route takes its keys.
func (s *Settings) HasKey(h http.Header) bool {
	present := func(source keySource) bool { return source.scope == "" && source.missingHeader(h) < 0 }
	return h[onced.KeyHeader] != nil || slices.ContainsFunc(s.Policies, func(p *Policy) bool { return slices.ContainsFunc(p.keySources, present) })
}

// KeyInBody reports whether the key of a request with these headers can depend on the body.
func (p *Policy) KeyInBody(h http.Header) bool {
	for _, s := range p.keySources {
		switch {
		case s.missingHeader(h) >= 0, s.has(fingerprint.InForm) && !fingerprint.HasForm(h):
		case s.has(fingerprint.InBody, fingerprint.InForm):
			return true
		case !s.has(fingerprint.InQuery): // the request has this source
			return false
		}
	}
	return false
}

// KeysInHeaders reports whether all sources consist of headers.
func (p *Policy) KeysInHeaders() bool {
	return !slices.ContainsFunc(p.keySources, func(s keySource) bool { return s.hasText() || s.has(fingerprint.InBody) })
}

// KeyOptional reports whether the route accepts requests without a key. They pass unprotected, unless it has pays.
func (p *Policy) KeyOptional() bool { return p.key == keyOptional }

// scope returns the scope of the request's keys from a source. A scope that is too long is replaced by a digest.
func (m Match) scope(source string) string {
	scope := source
	if m.Policy.scopeRoute {
		scope = m.Policy.pattern.scope(m.method, m.Segments)
		if source != "" {
			scope += " " + source
		}
	} else if m.Policy.isImplied { // Some clients reuse the key of a POST.
		scope = "method:" + m.method
	}
	if len(scope) > onced.MaxScopeBytes {
		sum := sha256.Sum256([]byte(scope))
		scope = "route " + base64.RawURLEncoding.EncodeToString(sum[:])
	}
	return scope
}

// HasScope reports whether the request's key can be in a scope.
func (m Match) HasScope(scope string) bool {
	return slices.ContainsFunc(m.Policy.keySources, func(s keySource) bool { return m.scope(s.scope) == scope })
}

// This part finds the key in a request.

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

// This part finds the route of a write that has a key header, but matches no route as it is written (spec §4.2).

// formatSuffixes are the ends of a path with which frameworks run the same handler. Any other suffix can name another
// operation, as tRPC's order.cancel does.
var formatSuffixes = []string{".json", ".xml"}

// find returns the route for a method and a path, or nil, and the path as that route reads it.
func (s *Settings) find(method string, path []string, keyed bool) (*Policy, []string) {
	p := first(s.Policies, method, path)
	if p != nil || !keyed || NeverProtected(method) {
		return p, path
	}
	if bare := withoutFormat(path); bare != nil {
		if p = first(s.Policies, method, bare); p != nil {
			return p, bare
		}
		if first(s.implied, method, path) == nil {
			if p = first(s.implied, method, bare); p != nil {
				return p, bare
			}
		}
	}
	return first(s.implied, method, path), path
}

// withoutFormat returns a path without its format suffix, or nil if it has none.
func withoutFormat(path []string) []string {
	if len(path) == 0 {
		return nil
	}
	last := path[len(path)-1]
	dot := strings.LastIndexByte(last, '.')
	if dot < 1 || !slices.Contains(formatSuffixes, strings.ToLower(last[dot:])) {
		return nil
	}
	return append(slices.Clone(path[:len(path)-1]), last[:dot])
}

// checkJoined returns a problem if the request joins several calls, as in /trpc/create,track, and a route protects one of them.
func (s *Settings) checkJoined(m *Match) error {
	last := len(m.Segments) - 1
	if last < 0 || NeverProtected(m.method) || !strings.Contains(m.Segments[last], ",") {
		return nil
	}
	path := slices.Clone(m.Segments)
	for call := range strings.SplitSeq(m.Segments[last], ",") {
		path[last] = call
		if p := first(s.Policies, m.method, path); m.isBlockedBy(p) {
			m.Ambiguous = p
			return onced.Problemf(onced.CodeInvalidRequest,
				"the path joins several calls, and the route %q protects one of them: send that call in a request of its own", p.Match)
		}
	}
	return nil
}

// imply sets the policy for PUT and DELETE of each route without a method. All routes must be compiled.
func (s *Settings) imply() {
	for _, p := range s.Policies {
		if p.pattern.anyWrite {
			p.Implied = p.forPutAndDelete()
			s.implied = append(s.implied, p.Implied)
		}
	}
	for _, p := range s.Policies {
		for _, later := range p.exceptions {
			if p.Implied != nil && later.Implied != nil {
				p.Implied.exceptions = append(p.Implied.exceptions, later.Implied)
			}
		}
	}
}

// forPutAndDelete returns a copy of the policy without the options that describe the POST: its order, guards, labels, lookup,
// and the form of its key.
func (p *Policy) forPutAndDelete() *Policy {
	implied := *p
	implied.isImplied = true
	implied.pattern.methods = []string{http.MethodPut, http.MethodDelete}
	implied.exceptions = nil
	implied.subjectRules, implied.ChecksOrder = subjectRules{}, false
	implied.probe, implied.Service, implied.services = "", "", nil
	if p.Protected() {
		implied.key = keyRequired
	}
	headers := slices.DeleteFunc(slices.Clone(p.keySources), func(s keySource) bool { return s.scope != "" })
	standard := keySource{parts: []keyPart{{Part: fingerprint.Part{Kind: fingerprint.InHeader, Name: onced.KeyHeader}}}}
	implied.keyRules = keyRules{keySources: append(headers, standard)}
	implied.prepareForOutages(&p.HasBreaker)
	return &implied
}
