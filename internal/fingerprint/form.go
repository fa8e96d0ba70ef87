package fingerprint

import (
	"bytes"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// MaxFormFields limits the fields of a Form, because a small body can have a huge number of them.
const MaxFormFields = 10_000

const (
	urlEncodedType = "application/x-www-form-urlencoded"
	multipartType  = "multipart/form-data"
)

// Form contains the fields of a form or a query, in the order in which they were sent.
type Form []FormField

// FormField is a field of a Form. It refers to the parsed text.
type FormField struct {
	Name string // decoded

	multipart bool
	head      []byte // the headers of a part
	content   []byte // the content of a part, or NAME=VALUE as sent
}

// HasForm reports whether the headers of a request announce a form.
func HasForm(header map[string][]string) bool { return formType(header["Content-Type"]) != "" }

// formType returns the media type of a form, or "". Like most servers, it tolerates invalid parameters.
func formType(lines []string) string {
	for _, line := range lines {
		kind := line[:strings.IndexAny(line+";", ";,")]
		for _, known := range []string{urlEncodedType, multipartType} {
			if strings.EqualFold(strings.TrimSpace(kind), known) {
				return known
			}
		}
	}
	return ""
}

var errTooManyFields = fmt.Errorf("it has more than %d fields", MaxFormFields)

// ParseForm returns the fields of a URL-encoded or multipart body. Any other body has none. This includes JSON and XML
// with the media type of a form, which curl sends by default.
func ParseForm(header map[string][]string, body []byte) (Form, error) {
	switch kind := formType(header["Content-Type"]); {
	case kind == "" || len(body) == 0:
		return nil, nil
	case kind == multipartType:
		return parseMultipartForm(parseMedia(header["Content-Type"]), body)
	case isObjectOrArray(body) || body[0] == '<':
		return nil, nil
	}
	return ParseQuery(body)
}

// ParseQuery returns the parameters of a query, or the fields of a URL-encoded body.
func ParseQuery(text []byte) (Form, error) {
	if len(text) == 0 {
		return nil, nil
	}
	count := bytes.Count(text, []byte("&")) + 1
	if count > MaxFormFields {
		return nil, errTooManyFields
	}
	form := make(Form, 0, count)
	for pair := range bytes.SplitSeq(text, []byte("&")) {
		name, _, _ := bytes.Cut(pair, []byte("="))
		form = append(form, FormField{Name: decodeName(string(name)), content: pair})
	}
	return form, nil
}

// decodeName decodes the name of a parameter. It returns a malformed one unchanged.
func decodeName(name string) string {
	if decoded, err := url.QueryUnescape(name); err == nil {
		return decoded
	}
	return name
}

// Browsers do not escape backslashes in these parameters, so mime.ParseMediaType rejects some of their file names.
var (
	partName = regexp.MustCompile(`(?im)^content-disposition:[ \t]*form-data(?:[^"\r\n]|"[^"\r\n]*")*?;[ \t]*name=(?:"([^"\r\n]*)"|([^;\s"]+))`)
	partFile = regexp.MustCompile(`(?im)^content-disposition:(?:[^"\r\n]|"[^"\r\n]*")*?;[ \t]*filename\*?=`)
)

// maxPartHead limits the work of these expressions.
const maxPartHead = 8 << 10

func parseMultipartForm(media media, body []byte) (Form, error) {
	boundary, ok := media.boundary()
	if !ok {
		return nil, errors.New("its Content-Type has no valid boundary")
	}
	switch count, ok := countParts(body, boundary); {
	case !ok:
		return nil, errors.New("it is not a complete multipart body with CRLF line ends and nothing outside its parts")
	case count > MaxFormFields:
		return nil, errTooManyFields
	}
	var form Form
	eachPart(body, boundary, func(head, content []byte) {
		field := FormField{multipart: true, head: head, content: content}
		if name := partName.FindSubmatch(head[:min(len(head), maxPartHead)]); name != nil {
			field.Name = string(name[1]) + string(name[2])
		}
		form = append(form, field)
	})
	return form, nil
}

// Named returns the fields with a name.
func (f Form) Named(name string) (fields Form) {
	for _, field := range f {
		if field.Name == name {
			fields = append(fields, field)
		}
	}
	return fields
}

// Text returns the decoded value. It returns an error for a file, a malformed value, and one that was sent with more
// than max bytes.
func (f FormField) Text(max int) (string, error) {
	value := f.content
	if !f.multipart {
		_, value, _ = bytes.Cut(value, []byte("="))
	}
	switch {
	case partFile.Match(f.head[:min(len(f.head), maxPartHead)]):
		return "", errors.New("a file")
	case len(value) > max:
		return "", fmt.Errorf("longer than %d bytes", max)
	case f.multipart:
		return string(value), nil
	}
	text, err := url.QueryUnescape(string(value))
	if err != nil {
		return "", errors.New("not correctly percent-encoded")
	}
	return text, nil
}

// write writes the fields, sorted by their groups. Values are written as they were sent.
func (f Form) write(w *writer) {
	type grouped struct {
		group string
		*FormField
	}
	fields := make([]grouped, len(f))
	for i := range f {
		fields[i] = grouped{orderGroup(f[i].Name), &f[i]}
	}
	slices.SortStableFunc(fields, func(a, b grouped) int { return strings.Compare(a.group, b.group) })
	w.field("form")
	w.count(len(fields))
	for _, field := range fields {
		writeHeaders(w, field.head)
		w.field("content", field.content)
	}
}

// orderGroup returns a text that is equal for names whose order can matter to a service. Some servers ignore case, PHP
// reads dots and spaces as underscores, and Rails builds the elements of items[][id] and items[][count] by their order.
func orderGroup(name string) string {
	name, _, _ = strings.Cut(name, "[]")
	return strings.Map(func(c rune) rune {
		switch {
		case c == '.' || c == ' ':
			return '_'
		case c >= 'A' && c <= 'Z':
			return c + 'a' - 'A'
		}
		return c
	}, name)
}

// Corrected returns the fingerprint of a form without the order of different fields. Sum depends on that order, because
// its results are stored (docs/internals/fingerprints.md#tags). Requests with equal Sums have equal results. Corrected
// returns false if Sum needs no correction for r.
func (d *Digester) Corrected(r Request) (string, bool) {
	if d.body != Auto || d.form.any() || !HasForm(r.Header) {
		return "", false
	}
	return d.sum(r, true), true
}

// writeForm writes the fields of a form that the options select. If the body is not a form, it writes nothing and returns
// false.
func (d *Digester) writeForm(w *writer, media media, r Request) bool {
	form, err := ParseForm(r.Header, r.Body)
	if err != nil || len(form) == 0 {
		return false
	}
	media.withoutBoundary().write(w)
	d.form.apply(form).write(w)
	return true
}
