package store

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// Row returns a record's row, or nil if there is none. It may be newer than Applied.
func (t *Table) Row(id onced.ID) (row *fsm.Row, err error) {
	err = t.use(func(d *db) (err error) {
		row, err = readLatest(d, id, readRow)
		return err
	})
	return row, err
}

// Counts returns a tenant's counts.
func (t *Table) Counts(tenant string) (c fsm.Counts, err error) {
	err = t.use(func(d *db) (err error) {
		c, err = d.counts(tenant)
		return err
	})
	return c, err
}

func (d *db) counts(tenant string) (c fsm.Counts, err error) {
	err = d.get(countsKey(nil, tenant), func(v []byte) (err error) {
		c, err = decodeCounts(v)
		return err
	})
	return c, err
}

// countKeys returns the number of records and values of all tenants, according to their counts.
func (d *db) countKeys() (keys int, err error) {
	err = d.scan(spaceCounts, func(_, value []byte) error {
		counts, err := decodeCounts(value)
		keys += int(counts.Keys)
		return err
	})
	return keys, err
}

// readOpenRow reads a row that is in the index of open rows.
func readOpenRow(s *pebble.Snapshot, id onced.ID) (*fsm.Row, error) {
	row, err := readRow(direct{s}, id)
	if err == nil && row == nil {
		err = fmt.Errorf("reading the open rows: %w: %q has no row", ErrDamaged, id)
	}
	return row, err
}

// errEnough ends each without an error.
var errEnough = errors.New("enough keys")

// each calls use with each key in a range.
func each(from pebble.Reader, bounds *pebble.IterOptions, use func(key, value []byte) error) error {
	iter, err := from.NewIter(bounds)
	if err != nil {
		return err
	}
	for ok := iter.First(); ok && err == nil; ok = iter.Next() {
		var value []byte
		if value, err = iter.ValueAndErr(); err == nil {
			err = use(iter.Key(), value)
		}
	}
	if err == errEnough {
		err = nil
	}
	return errors.Join(err, iter.Close())
}
