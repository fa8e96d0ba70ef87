package store

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
)

// This file finds what an erasure needs, apart from the rows that List finds.

// ScanValues calls fn with up to q.Limit values that match the tenant, the account, and the key of q, also those that have
// expired. If more can follow, next is the After of the next page. Otherwise, it is zero.
func (t *Table) ScanValues(q ListQuery, fn func(onced.ID, *fsm.Value)) (next onced.ID, err error) {
	return t.scanIDs(spaceValue, q, func(from source, id onced.ID, b []byte) error {
		v, err := follow(from, fsm.DueItem{Value: true, ID: id}, b, fsm.DecodeValue)
		if err == nil {
			fn(id, v)
		}
		return err
	})
}

// ScanDecisions is like ScanValues for the decisions about keys.
func (t *Table) ScanDecisions(q ListQuery, fn func(number uint64, d *admin.Decision)) (next onced.ID, err error) {
	if q.Exact { // In this index, the number follows the key.
		q.Prefix, q.Exact = q.Prefix+"\x00", false
	}
	return t.scanIDs(spaceDecisionByID, q, func(_ source, id onced.ID, b []byte) error {
		d, err := fsm.DecodeDecision(b)
		if err == nil {
			fn(binary.BigEndian.Uint64([]byte(id.Key[len(id.Key)-8:])), d)
		}
		return err
	})
}

func (t *Table) scanIDs(space byte, q ListQuery, read func(source, onced.ID, []byte) error) (next onced.ID, err error) {
	err = t.use(func(d *db) (err error) {
		s := d.NewSnapshot()
		defer func() { err = errors.Join(err, s.Close()) }()
		lower, upper := q.bounds(string(space))
		iter, err := s.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, iter.Close()) }()
		for ok, work := iter.First(), 0; ok; work++ {
			if work >= q.Limit {
				return nil
			}
			if next, err = decodeValueID(iter.Key()[1:]); err != nil {
				return err
			}
			if to := q.skip(string(space), next); to != nil {
				ok = iter.SeekGE(to)
				continue
			}
			b, err := iter.ValueAndErr()
			if err == nil {
				err = read(direct{s}, next, b)
			}
			if err != nil {
				return err
			}
			ok = iter.Next()
		}
		next = onced.ID{}
		return iter.Error()
	})
	if err != nil {
		return onced.ID{}, fmt.Errorf("searching for content to erase: %w", err)
	}
	return next, nil
}

// SessionsWithValues returns the names of the sessions whose results contain a value.
func (t *Table) SessionsWithValues() (names []string, err error) {
	err = t.use(func(d *db) error {
		return each(d, &pebble.IterOptions{LowerBound: []byte{spaceSession}, UpperBound: spaceEnd(spaceSession)}, func(key, b []byte) error {
			s, err := fsm.DecodeSession(b)
			if err == nil && s.HasOldValues() {
				names = append(names, string(key[1:]))
			}
			return err
		})
	})
	if err != nil {
		return nil, fmt.Errorf("searching the sessions for content to erase: %w", err)
	}
	return names, nil
}
