package authorize

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/textproto"
	"regexp"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/stored"
)

// Source is the part of an endpoint's response that names the account: a header, or a JSON field.
type Source struct {
	header  string // in canonical form; "" for a field
	pointer string
	field   *fingerprint.Fields
}

// ParseSource parses "header:NAME" or "body:/pointer".
func ParseSource(text string) (*Source, error) {
	switch kind, name, _ := strings.Cut(text, ":"); {
	case kind == "header" && httpguts.ValidHeaderFieldName(name):
		name = textproto.CanonicalMIMEHeaderKey(name)
		if name == "Authorization" || name == "Cookie" || name == "Set-Cookie" || name == onced.KeyHeader || upstream.IsHopByHop(name) {
			return nil, fmt.Errorf("%s cannot name an account: expected a header with the account's ID, such as X-Account", name)
		}
		return &Source{header: name}, nil
	case kind == "body" && strings.HasPrefix(name, "/"):
		field, err := fingerprint.ParseFields([]string{name})
		return &Source{pointer: name, field: field}, err
	}
	return nil, errors.New("expected authorize:header:NAME, or authorize:body:POINTER such as authorize:body:/id")
}

// String returns the source in canonical form.
func (s *Source) String() string {
	if s.InBody() {
		return "body:" + s.pointer
	}
	return "header:" + s.header
}

// InBody reports whether the source is a JSON field. s can be nil.
func (s *Source) InBody() bool { return s != nil && s.field != nil }

// IsHeader reports whether a service could take a header of a request for the source. CGI-like services cannot tell an
// underscore from a dash. s can be nil.
func (s *Source) IsHeader(name string) bool {
	return s != nil && !s.InBody() && strings.EqualFold(strings.ReplaceAll(name, "_", "-"), strings.ReplaceAll(s.header, "_", "-"))
}

var wholeNumber = regexp.MustCompile(`^-?[0-9]+$`)

// account returns the account in a response. Its errors contain nothing of the response.
func (s *Source) account(h http.Header, body []byte) (name string, err error) {
	if s.InBody() {
		name, err = s.fieldOf(body)
	} else if lines := h[s.header]; len(lines) == 1 {
		name = lines[0]
	} else {
		err = fmt.Errorf("the response has %d %s headers: expected one with the account", len(lines), s.header)
	}
	switch {
	case err != nil:
		return "", err
	case strings.TrimSpace(name) == "" || stored.IsPlaceholder(name): // All callers without an account would share it.
		return "", fmt.Errorf("the account in %s is empty, or a placeholder such as undefined", s)
	case len(name) > onced.MaxAccount:
		return "", fmt.Errorf("the account in %s has %d bytes: expected at most %d", s, len(name), onced.MaxAccount)
	}
	return name, nil
}

func (s *Source) fieldOf(body []byte) (name string, err error) {
	literals, ok := s.field.Literals(body)
	switch {
	case !ok:
		return "", errors.New("the response is not valid JSON, or repeats a member")
	case wholeNumber.MatchString(literals[0]):
		return literals[0], nil
	case !strings.HasPrefix(literals[0], `"`) || json.Unmarshal([]byte(literals[0]), &name) != nil:
		return "", fmt.Errorf("the response has no string or whole number at %s, which names the account", s.pointer)
	}
	return name, nil
}
