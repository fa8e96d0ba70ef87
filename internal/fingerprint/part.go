package fingerprint

import (
	"fmt"
	"net/textproto"
	"net/url"
	"regexp"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// PartKind says where in a request a Part is.
type PartKind string

// The kinds of parts.
const (
	InHeader PartKind = "header"
	InBody   PartKind = "body" // a field of a JSON body
	InPath   PartKind = "path" // a variable of the route's match
	InQuery  PartKind = "query"
	InForm   PartKind = "form" // a field of a URL-encoded or multipart body
)

// PartForms lists the ways to write a Part, for errors.
const PartForms = "header:NAME, body:/FIELD, path:NAME, query:NAME, or form:NAME"

// Part names a part of a request, such as header:X-Delivery or body:/id.
type Part struct {
	Kind PartKind
	Name string // canonical for a header, and a JSON pointer for the body
}

var secondPart = regexp.MustCompile(` (?:header|body|path|query|form):`)

// ParsePart parses KIND:NAME. It does not validate a JSON pointer; see ParseFields.
func ParsePart(text string) (Part, error) {
	kind, name, _ := strings.Cut(text, ":")
	p := Part{PartKind(kind), name}
	if strings.HasPrefix(name, " ") {
		return Part{}, fmt.Errorf("invalid source %q: expected %s:%s, without a space after the colon", text, kind, strings.TrimSpace(name))
	}
	if secondPart.MatchString(name) && p.Kind != InBody { // Earlier releases accepted any JSON pointer.
		return Part{}, fmt.Errorf("invalid source %q: expected a comma between two parts", text)
	}
	switch p.Kind {
	case InHeader:
		if httpguts.ValidHeaderFieldName(name) {
			return Part{InHeader, textproto.CanonicalMIMEHeaderKey(name)}, nil
		}
	case InBody:
		return p, nil
	case InPath, InQuery, InForm:
		if name != strings.TrimSpace(name) || strings.HasPrefix(name, "/") {
			return Part{}, fmt.Errorf("invalid source %q: expected only a name after the colon, such as %s:%s", text, kind, strings.Trim(name, " \t/"))
		}
		if name != "" {
			return p, nil
		}
	}
	return Part{}, fmt.Errorf("invalid source %q: expected %s", text, PartForms)
}

// ParseField is ParsePart for Options.IgnoreFields and Options.OnlyFields, where a JSON pointer needs no prefix.
func ParseField(text string) (Part, error) {
	switch {
	case strings.HasPrefix(text, "/"):
		return Part{InBody, text}, nil
	case !strings.Contains(text, ":"):
		return Part{}, fmt.Errorf("%q is not a JSON pointer; expected a value such as /metadata/sent_at, or %s", text, PartForms)
	}
	return ParsePart(text)
}

// String returns KIND:NAME, with spaces and other special characters escaped. Scopes contain it, so it cannot change.
func (p Part) String() string {
	if p.Kind == InHeader {
		return "header:" + p.Name
	}
	return string(p.Kind) + ":" + (&url.URL{Path: p.Name}).EscapedPath()
}

// Describe names the part for the sender of a request.
func (p Part) Describe() string {
	switch p.Kind {
	case InHeader:
		return p.Name + " header"
	case InBody:
		return "JSON field " + p.Name
	case InPath:
		return "path variable " + p.Name
	case InQuery:
		return "query parameter " + p.Name
	}
	return "form field " + p.Name
}
