package routes

import (
	"errors"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/fingerprint"
	"github.com/onced/onced/internal/derived"
)

// Subject returns the labels and the guards of a request, or nil if it has none.
func (m Match) Subject(h http.Header, body []byte, coding string) (*onced.Subject, error) {
	p := m.Policy
	if len(p.labels) == 0 {
		return nil, nil
	}
	s := &onced.Subject{Labels: map[string]string{}, OncePer: p.oncePer, OneAtATime: p.oneAtATime}
	for _, l := range p.labels {
		var value string
		var err error
		switch l.Kind {
		case fingerprint.InPath:
			value = p.pattern.value(l.Name, m.Segments)
		case fingerprint.InHeader:
			if len(h[l.Name]) == 1 {
				value = h[l.Name][0]
			}
		case fingerprint.InBody:
			if literals, ok := p.labelFields.Literals(body); ok && coding == "" {
				value, err = derived.Label(l.name, []byte(literals[l.field]))
			}
		default:
			form, _ := fingerprint.ParseQuery([]byte(m.query))
			if l.Kind == fingerprint.InForm {
				form, _ = fingerprint.ParseForm(h, body)
			}
			if form.Named(l.Name) != nil {
				value, err = fieldText(form, l.keyPart)
			}
		}
		if err = errors.Join(err, onced.CheckLabelValue(l.name, value)); err == nil && !derived.IsPlaceholder(value) {
			s.Labels[l.name] = value
		} else if l.guarded {
			return nil, onced.Problemf(onced.CodeInvalidRequest, "the label %s needs a valid %s; nothing was started", l.name, l.Describe())
		}
	}
	if len(s.Labels) == 0 {
		return nil, nil
	}
	return s, nil
}
