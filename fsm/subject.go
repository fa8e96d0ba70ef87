package fsm

import (
	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
)

// This file converts and encodes a onced.Subject.

// subject returns the labels and guards of a row, or nil. r can be nil.
func (r *Row) subject() *onced.Subject { return r.extra().Subject }

// Labeled returns the subject by whose labels the row can be found, or nil. r can be nil. Of the rows with PhaseFree, only
// those with a CompletedAt are indexed: released keys, and questions during a gap.
func (r *Row) Labeled() *onced.Subject {
	if r != nil && r.CompletedAt != 0 {
		return r.subject()
	}
	return r.recordSubject()
}

// recordSubject is like subject, but returns nil for a row with PhaseFree.
func (r *Row) recordSubject() *onced.Subject {
	if r == nil || r.Phase == PhaseFree {
		return nil
	}
	return r.subject()
}

// subjectMessage returns nil for a subject without labels. s can be nil.
func subjectMessage(s *onced.Subject) *command.Subject {
	if s == nil || len(s.Labels) == 0 {
		return nil
	}
	m := &command.Subject{OncePer: guardMessage(s.OncePer), OneAtATime: guardMessage(s.OneAtATime)}
	if s.HasOrder() {
		m.Pays = &command.OrderGuard{Label: s.Pays.Label, Name: s.Pays.Name, Proof: s.Pays.Proof}
	}
	for _, name := range s.LabelNames() {
		m.Labels = append(m.Labels, &command.Setting{Name: name, Value: onced.LabelValue(s.Labels[name])})
	}
	return m
}

func guardMessage(g onced.Guard) *command.Guard {
	if g == (onced.Guard{}) {
		return nil
	}
	return &command.Guard{Label: g.Label, Name: g.Name, AcrossAccounts: g.AcrossAccounts}
}

// subjectOf is the inverse of subjectMessage.
func subjectOf(m *command.Subject) *onced.Subject {
	if m == nil {
		return nil
	}
	s := &onced.Subject{Labels: make(map[string]string, len(m.Labels)), OncePer: guardOf(m.OncePer), OneAtATime: guardOf(m.OneAtATime)}
	s.Pays = onced.OrderGuard{Label: m.Pays.GetLabel(), Name: m.Pays.GetName(), Proof: m.Pays.GetProof()}
	for _, label := range m.Labels {
		s.Labels[label.Name] = label.Value
	}
	return s
}

func guardOf(m *command.Guard) onced.Guard {
	return onced.Guard{Label: m.GetLabel(), Name: m.GetName(), AcrossAccounts: m.GetAcrossAccounts()}
}

func appendSubject(b []byte, s *onced.Subject) []byte {
	b = appendInts(append(b, bits(s.OncePer.AcrossAccounts, s.OneAtATime.AcrossAccounts, s.HasOrder(), s.Pays.Proof)), int64(len(s.Labels)))
	for _, name := range s.LabelNames() {
		b = appendBytes(appendBytes(b, name), s.Labels[name])
	}
	for _, g := range [...]onced.Guard{s.OncePer, s.OneAtATime} {
		b = appendBytes(appendBytes(b, g.Label), g.Name)
	}
	if s.HasOrder() {
		b = appendBytes(appendBytes(b, s.Pays.Label), s.Pays.Name)
	}
	return b
}

func (d *decoder) subject() *onced.Subject {
	set, s := d.byte(), &onced.Subject{Labels: map[string]string{}}
	for labels := d.varint(); labels > 0 && !d.failed; labels-- {
		name := d.text()
		s.Labels[name] = d.text()
	}
	s.OncePer = onced.Guard{Label: d.text(), Name: d.text(), AcrossAccounts: set&1 != 0}
	s.OneAtATime = onced.Guard{Label: d.text(), Name: d.text(), AcrossAccounts: set&2 != 0}
	if set&4 != 0 {
		s.Pays = onced.OrderGuard{Label: d.text(), Name: d.text(), Proof: set&8 != 0}
	}
	return s
}
