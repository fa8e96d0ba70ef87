package routes

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/stored"
)

// This file finds the values of labels in a request. If the service could read another value than the gateway, a guard
// would protect the wrong order. So each value is compared with its rivals, which are what other servers read.

// Subject returns the labels and the guards of a request, or nil if it has none. The body of r must be decoded.
//
// A label without a clear value is left out. If a guard needs it, the error is an invalid_request problem.
func (m Match) Subject(r fingerprint.Request) (*onced.Subject, error) {
	p := m.Policy
	if !p.HasLabels() {
		return nil, nil
	}
	s := &onced.Subject{Labels: make(map[string]string, len(p.labels)), OncePer: p.oncePer, OneAtATime: p.oneAtATime}
	for _, l := range p.labels {
		if value, err := m.labelValue(l, r); err == nil {
			s.Labels[l.name] = value
		} else if l.guarded {
			return nil, onced.Problemf(onced.CodeInvalidRequest, "this operation needs the label %s from the %s, but %v; nothing was started", l.name, l.Describe(), err)
		}
	}
	if len(s.Labels) == 0 {
		return nil, nil
	}
	return s, nil
}

// sighting is what a request has for a label.
type sighting struct {
	values []string // exactly where the label's source says
	rivals []string // where some servers look instead
}

// labelValue returns the value of a label. The error completes a sentence about its source.
func (m Match) labelValue(l label, r fingerprint.Request) (string, error) {
	var s sighting
	var err error
	switch l.Kind {
	case fingerprint.InHeader:
		s = inHeaders(r.Header, l.Name)
	case fingerprint.InPath:
		s = m.inPath(l.Name)
	case fingerprint.InBody:
		s, err = inJSON(r, l.pointer)
		if len(l.pointer) == 1 { // Some frameworks merge the query with the body.
			s.compareWith(m.inQuery(l.pointer[0]))
		}
	case fingerprint.InQuery:
		var form sighting
		form, err = inForm(r, l.Name)
		s = m.inQuery(l.Name)
		s.compareWith(form)
	case fingerprint.InForm:
		s, err = inForm(r, l.Name)
		s.compareWith(m.inQuery(l.Name))
	}
	if err != nil {
		return "", err
	}
	return l.valueIn(s)
}

// valueIn returns the value of the label in a sighting.
func (l label) valueIn(s sighting) (string, error) {
	value, err := s.value(l.name)
	if err != nil || !l.integer {
		return value, err
	}
	number, ok := new(big.Int).SetString(value, 10)
	if !ok {
		return "", errors.New("it is not an integer")
	}
	return number.String(), nil
}

func (s *sighting) compareWith(other sighting) {
	s.rivals = slices.Concat(s.rivals, other.values, other.rivals)
}

// add adds the value of a field whose name resembles that of the source.
func (s *sighting) add(value string, exact bool) {
	if exact {
		s.values = append(s.values, value)
	} else {
		s.rivals = append(s.rivals, value)
	}
}

// value returns the only value, if it is valid and no rival differs from it.
func (s sighting) value(name string) (string, error) {
	switch {
	case len(s.values) == 0:
		return "", errors.New("the request has none")
	case len(s.values) > 1:
		return "", fmt.Errorf("the request has it %d times", len(s.values))
	}
	value := s.values[0]
	switch err := onced.CheckLabelValue(name, value); {
	case err != nil:
		return "", errors.New(onced.AsProblem(err).Detail)
	case stored.HasPlaceholder(value):
		return "", fmt.Errorf("it is %.40q, which looks like a missing value or a template", value)
	case slices.ContainsFunc(s.rivals, func(rival string) bool { return rival != value }):
		return "", errors.New("the service could read another value: send it once, under its exact name, and without characters that servers remove or decode again")
	}
	return value, nil
}

// resembles reports whether some servers take two names for the same. They ignore case, read dots and spaces as
// underscores (PHP), read underscores as hyphens (CGI), or accept both order_id and orderId (Protocol Buffers).
func resembles(a, b string) bool {
	return strings.EqualFold(withoutSeparators(a), withoutSeparators(b))
}

// withoutSeparators keeps a leading separator, because _id and id are usually different fields.
func withoutSeparators(name string) string {
	rest := strings.TrimLeft(name, "_-.")
	return name[:len(name)-len(rest)] + strings.Map(func(c rune) rune {
		if strings.ContainsRune("_-. ", c) {
			return -1
		}
		return c
	}, rest)
}

func inHeaders(h http.Header, name string) (s sighting) {
	for other, lines := range h {
		if resembles(other, name) {
			for _, line := range lines {
				s.add(strings.Trim(line, " \t"), other == name)
			}
		}
	}
	return s
}

// inPath compares a path variable with all readings of the request that match the route. Match has limited their number.
func (m Match) inPath(name string) sighting {
	pattern, left := &m.Policy.pattern, maxEffort
	s := sighting{values: []string{pattern.value(name, m.Segments)}}
	for _, target := range append([]string{m.path}, m.alternatives.targets...) {
		path, _, _ := strings.Cut(target, "?")
		for segments := range readings(path, &left) {
			if !pattern.match(segments) {
				continue
			}
			// A server that does not decode the value tells more orders apart than the gateway, which is safe.
			if rival := pattern.value(name, segments); decodeOnce(rival) != s.values[0] {
				s.add(rival, false)
			}
		}
	}
	return s
}

// inQuery also reads the URLs that headers name, and semicolons as separators.
func (m Match) inQuery(name string) sighting {
	s := inURLEncoded(m.query, name)
	for _, target := range m.alternatives.targets {
		_, query, _ := strings.Cut(target, "?")
		s.compareWith(inURLEncoded(query, name))
	}
	return s
}

func inURLEncoded(text, name string) sighting {
	form, err := fingerprint.ParseQuery([]byte(text))
	s := inFields(form, name)
	if err != nil { // The value can hide among too many fields.
		s.add("", false)
	} else if strings.Contains(text, ";") {
		s.compareWith(inURLEncoded(strings.ReplaceAll(text, ";", "&"), name))
	}
	return s
}

func inForm(r fingerprint.Request, name string) (sighting, error) {
	if !fingerprint.HasForm(r.Header) {
		return sighting{}, nil
	}
	if err := checkDecoded(r); err != nil {
		return sighting{}, err
	}
	form, err := fingerprint.ParseForm(r.Header, r.Body)
	if err != nil {
		return sighting{}, fmt.Errorf("the form is invalid: %w", err)
	}
	return inFields(form, name), nil
}

// inFields takes order[] and order[0] for rivals of order. A file or a malformed value counts as empty.
func inFields(form fingerprint.Form, name string) (s sighting) {
	for _, field := range form {
		list, _, _ := strings.Cut(field.Name, "[")
		if resembles(field.Name, name) || resembles(list, name) {
			text, _ := field.Text(maxKeyPart)
			s.add(text, field.Name == name)
		}
	}
	return s
}

func checkDecoded(r fingerprint.Request) error {
	if r.Coding != "" {
		return fmt.Errorf("the body cannot be decoded (content encoding %.40q): expected valid gzip or deflate, or no encoding", r.Coding)
	}
	return nil
}

var (
	errNotJSON  = errors.New("the body is not valid JSON")
	errNotLabel = errors.New("it is neither a string nor an integer")
)

// inJSON finds a field of a JSON body. pointer contains the names and indexes that lead to it.
func inJSON(r fingerprint.Request, pointer []string) (sighting, error) {
	if err := checkDecoded(r); err != nil || len(r.Body) == 0 {
		return sighting{}, err
	}
	// Flaws in other fields are the service's business.
	w := jsonWalk{in: jsontext.NewDecoder(bytes.NewBuffer(r.Body), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))}
	err := w.visit(pointer, true)
	if errors.Is(err, errNotLabel) {
		return sighting{}, err
	}
	if _, end := w.in.ReadToken(); err != nil || end != io.EOF {
		return sighting{}, errNotJSON
	}
	return w.sighting, nil
}

// jsonWalk collects the values at a pointer, and at those that resemble it.
type jsonWalk struct {
	in *jsontext.Decoder
	sighting
}

// visit reads the next value. exact reports whether the names that led to it are those of the pointer.
func (w *jsonWalk) visit(pointer []string, exact bool) error {
	if len(pointer) == 0 {
		return w.read(exact)
	}
	kind := w.in.PeekKind()
	if kind != '{' && kind != '[' {
		return w.in.SkipValue()
	}
	_, err := w.in.ReadToken()
	for i, matches := 0, 0; err == nil && w.in.PeekKind() != '}' && w.in.PeekKind() != ']'; i++ {
		name := strconv.Itoa(i)
		if kind == '{' {
			token, err := w.in.ReadToken()
			if err != nil {
				return err
			}
			name = token.String()
		}
		if !resembles(name, pointer[0]) {
			err = w.in.SkipValue()
			continue
		}
		if matches++; matches > 1 && len(pointer) > 1 { // Servers either merge such objects or keep one of them.
			w.add("", false)
		}
		err = w.visit(pointer[1:], exact && name == pointer[0])
	}
	if err == nil {
		_, err = w.in.ReadToken()
	}
	return err
}

func (w *jsonWalk) read(exact bool) error {
	value, err := w.in.ReadValue()
	if err != nil {
		return err
	}
	text, err := stored.DerivedLabel("", value)
	if err != nil && exact {
		return errNotLabel
	}
	w.add(text, exact)
	return nil
}
