package routes

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"io"
	"strconv"

	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/stored"
)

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
