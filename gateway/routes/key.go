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
