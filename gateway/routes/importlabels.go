package routes

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
)

// This file finds the labels of a request of which another system has stored only a part.

// storedLabels returns the labels of the route, followed by the parts of its order under their names in a record.
func (p *Policy) storedLabels() []label {
	all := slices.Clone(p.labels)
	for i, part := range p.pays.order {
		if own := p.label(part.name); len(p.pays.order) > 1 {
			part.name += "." + strconv.Itoa(i+1)
		} else if own != nil && own.Part != part.Part {
			part.name = "pays." + part.name
		}
		part.guarded = true
		all = append(all, part)
	}
	return all
}

// LabelNames returns the names for which StoredSubject can ask. A name can occur twice.
func (p *Policy) LabelNames() (names []string) {
	for _, l := range p.storedLabels() {
		names = append(names, l.name)
	}
	return names
}

// BlocksAfterSuccess reports whether a completed operation of a route blocks new keys. With only one_at_a_time, it does so if
// another route has a once_per of that name.
func (s *Settings) BlocksAfterSuccess(p *Policy) bool {
	return p.HasPays() || p.HasOncePer() || slices.ContainsFunc(s.Policies, func(other *Policy) bool {
		return other.HasOncePer() && other.oncePer.Name == p.oneAtATime.Name
	})
}

// StoredSubject returns the labels and the guards that the gateway would have recorded for a request, or nil. target is its path
// with any query, and header has the headers that are known. Both can be empty. stored returns the value that was stored for a
// label, or "".
//
// If a guard lacks a value, the subject is nil, and missing names its labels. A later import can add labels only to a record
// that has none.
func (p *Policy) StoredSubject(target string, header http.Header, stored func(label string) string) (s *onced.Subject, missing []string, err error) {
	labels := p.storedLabels()
	if len(labels) == 0 {
		return nil, nil, nil
	}
	m := Match{Policy: p}
	if u, err := url.ParseRequestURI(target); err == nil && p.pattern.match(Segments(u.EscapedPath())) {
		m.path, m.query, m.Segments = u.EscapedPath(), u.RawQuery, Segments(u.EscapedPath())
	}
	values := map[fingerprint.Part]string{} // Labels with the same source have the same value.
	for _, l := range labels {
		if l.Kind == fingerprint.InHeader || l.Kind != fingerprint.InBody && m.path != "" {
			value, _ := m.labelValue(l, fingerprint.Request{Header: header}) // Without a clear value, the stored one counts.
			values[l.Part] = cmp.Or(values[l.Part], value)
		}
		text := stored(l.name)
		if text == "" {
			continue
		}
		value, err := l.valueIn(sighting{values: []string{text}})
		switch known := values[l.Part]; {
		case err != nil: // The gateway would not use it either.
		case known == "":
			values[l.Part] = value
		case onced.LabelValue(known) != onced.LabelValue(value):
			return nil, nil, fmt.Errorf("the label %s is %.40q, but the request's %s is %.40q", l.name, value, l.Describe(), known)
		}
	}
	var lacking []fingerprint.Part
	for _, l := range labels {
		if l.guarded && values[l.Part] == "" && !slices.Contains(lacking, l.Part) {
			lacking, missing = append(lacking, l.Part), append(missing, l.name)
		}
	}
	if missing != nil {
		return nil, missing, nil
	}
	return p.subjectWith(values), nil, nil
}

// subjectWith returns the subject of a reserve whose request has these values, or nil if it has no labels.
func (p *Policy) subjectWith(values map[fingerprint.Part]string) *onced.Subject {
	r := onced.ReserveRequest{Subject: &onced.Subject{Labels: map[string]string{}, OncePer: p.oncePer, OneAtATime: p.oneAtATime}}
	for _, l := range p.labels {
		if value := values[l.Part]; value != "" {
			r.Subject.Labels[l.name] = value
		}
	}
	if p.HasPays() {
		r.Pays = &onced.Payment{Name: p.pays.guard.Name, Proof: p.pays.guard.Proof}
		for _, l := range p.pays.order {
			r.Pays.Order = append(r.Pays.Order, values[l.Part])
		}
	}
	if s := r.WithDefaults().Subject; len(s.Labels) > 0 {
		return s
	}
	return nil
}
