package store

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/redistable"
)

// This file stores the values and sessions of the Redis port.

// txValue is a value in the table (old), and in the transaction (value).
type txValue struct {
	id         onced.ID
	old, value *fsm.Value
	put        bool
}

// txSession is a session in the transaction. dueAt is its time in the table's index of due items, or 0.
type txSession struct {
	name    string
	session *fsm.Session
	dueAt   int64
	put     bool
}

// Value implements fsm.View.
func (tx *Tx) Value(id onced.ID) (*fsm.Value, error) {
	if v := tx.values[id]; v != nil {
		return v.value, nil
	}
	v := &txValue{id: id, old: tx.db.cache.value(id)}
	if v.old == nil {
		err := tx.use(func(d *db) (err error) {
			v.old, err = readValue(d, id)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	v.value = v.old
	tx.values[id] = v
	return v.value, nil
}

// PutValue implements fsm.Tx.
func (tx *Tx) PutValue(id onced.ID, old, value *fsm.Value) {
	v := tx.values[id]
	if v == nil {
		v = &txValue{id: id, old: old}
		tx.values[id] = v
	}
	v.value = value
	if !v.put {
		v.put = true
		tx.putValues = append(tx.putValues, v)
	}
}

// Session implements fsm.View.
func (tx *Tx) Session(name string) (*fsm.Session, error) {
	if s := tx.sessions[name]; s != nil {
		return s.session, nil
	}
	s := &txSession{name: name}
	err := tx.use(func(d *db) error {
		return d.get(sessionKey(nil, name), func(b []byte) (err error) {
			s.session, err = fsm.DecodeSession(b)
			return err
		})
	})
	if err != nil {
		return nil, fmt.Errorf("reading the session %q: %w", name, err)
	}
	if s.session != nil {
		s.dueAt = s.session.ExpiresAt
	}
	tx.sessions[name] = s
	return s.session, nil
}

// PutSession implements fsm.Tx.
func (tx *Tx) PutSession(name string, session *fsm.Session, _ int) {
	s := tx.sessions[name] // It exists, because Session was called before.
	s.session = session
	if !s.put {
		s.put = true
		tx.putSessions = append(tx.putSessions, s)
	}
}

func (w *batchWriter) putValue(v *txValue) {
	if hasZero(v.id.Tenant) || hasZero(v.id.Scope) || v.id.Tenant == "" {
		w.fail(fmt.Errorf("invalid tenant %q or scope %q of a value", v.id.Tenant, v.id.Scope))
	}
	var was, is int64
	var encoded []byte
	if v.old != nil {
		was = v.old.DueAt
	}
	if v.value != nil {
		w.val = v.value.Append(w.val[:0])
		encoded, is = w.val, v.value.DueAt
	}
	if v.old != nil || v.value != nil {
		point := w.pointers && is != 0 && len(v.value.Data) > maxCachedValue
		w.putStored(spaceValue, fsm.DueItem{Value: true, ID: v.id}, was, is, encoded, point)
	}
	w.setListed(spaceMarker, v.id, isMarker(v.old), isMarker(v.value))
}

func isMarker(v *fsm.Value) bool { return v != nil && v.Lease != 0 }

func (w *batchWriter) putSession(s *txSession) {
	if s.name == "" {
		w.fail(errors.New("a session has no name"))
	}
	if s.session == nil {
		w.delete(sessionKey(w.key[:0], s.name))
		w.moveDue(fsm.DueItem{Session: s.name}, s.dueAt, 0)
		return
	}
	w.val = s.session.Append(w.val[:0])
	w.set(sessionKey(w.key[:0], s.name), w.val)
	w.moveDue(fsm.DueItem{Session: s.name}, s.dueAt, s.session.ExpiresAt)
}

// ReadValues returns values at one point in time, and the table's clock at that time.
func (t *Table) ReadValues(r redistable.ReadValuesRequest) (result redistable.ReadValuesResult, err error) {
	err = t.use(func(d *db) (err error) {
		if len(r.Keys) == 1 { // A snapshot would cost more than the read.
			clock := t.Meta().Clock // before the value, so that a newer one has not expired by then
			result, err = fsm.ReadValues(valueView(func(id onced.ID) (*fsm.Value, error) { return readLatest(d, id, readValue) }), r, clock)
			return err
		}
		s := d.NewSnapshot()
		defer func() { err = errors.Join(err, s.Close()) }()
		state, err := readState(s)
		if err == nil {
			result, err = fsm.ReadValues(valueView(func(id onced.ID) (*fsm.Value, error) { return readValue(direct{s}, id) }), r, state.meta.Clock)
		}
		return err
	})
	if err != nil {
		return redistable.ReadValuesResult{}, fmt.Errorf("reading values: %w", err)
	}
	return result, nil
}

// valueView lets fsm.ReadValues read through a function.
type valueView func(onced.ID) (*fsm.Value, error)

func (v valueView) Value(id onced.ID) (*fsm.Value, error) { return v(id) }

// readMarker returns the row that shows a marker, or nil if its value has expired.
func readMarker(s *pebble.Snapshot, id onced.ID) (*fsm.Row, error) {
	state, err := readState(s)
	if err != nil {
		return nil, err
	}
	v, err := readValue(direct{s}, id)
	if err == nil && v == nil {
		err = fmt.Errorf("reading the markers: %w: %q has no value", ErrDamaged, id)
	}
	if v = v.At(state.meta.Clock); err != nil || v == nil {
		return nil, err
	}
	return v.MarkerRow(), nil
}
