package store

import (
	"bytes"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// This file finds the unconfirmed orders. The table has an index of those that it keeps. The others are from below
// fsm.UnconfirmedLevel, so a node searches for them until the leader has had them all kept.

// olderOrders is the search for the unconfirmed orders that the index lacks.
type olderOrders struct {
	start sync.Once
	ids   atomic.Pointer[[]onced.ID] // the result of the last scan, or nil
}

// UnconfirmedOrders returns the rows for which [fsm.Row.IsUnconfirmed] is true, by ID. It reads no other rows. The first
// call starts a search in the background, and rows that the table does not keep are missing until that has found them.
func (t *Table) UnconfirmedOrders() (rows map[onced.ID]*fsm.Row, _ error) {
	rows = map[onced.ID]*fsm.Row{}
	err := t.use(func(d *db) error {
		d.older.start.Do(func() { d.filter.builds.Go(d.searchUnconfirmed) }) // Close waits for this group.
		var ids []onced.ID
		if older := d.older.ids.Load(); older != nil {
			ids = append(ids, *older...)
		}
		index := &pebble.IterOptions{LowerBound: []byte{spaceKept}, UpperBound: spaceEnd(spaceKept)}
		err := each(d, index, func(key, _ []byte) error {
			id, err := decodeValueID(key[1:])
			ids = append(ids, id)
			return err
		})
		if err != nil {
			return err
		}
		for _, id := range ids {
			row, err := readLatest(d, id, readRow)
			if err != nil {
				return err
			}
			if row.IsUnconfirmed() {
				rows[id] = row
			}
		}
		return nil
	})
	return rows, err
}

// keepsAll reports whether the index has all unconfirmed orders. After an error, the caller takes the slower way.
func keepsAll(from pebble.Reader) (found bool) {
	_ = get(from, keepsAllKey, func([]byte) error {
		found = true
		return nil
	})
	return found
}

// searchUnconfirmed repeats scanUnconfirmed until the index is complete. It uses about 5 percent of one CPU.
func (d *db) searchUnconfirmed() {
	for !keepsAll(d) && d.mover.ctx.Err() == nil {
		began := time.Now()
		if err := d.scanUnconfirmed(); err != nil && !errors.Is(err, ErrClosed) {
			d.log.Warn("could not search the table for older unconfirmed orders", "error", err)
		}
		pause(d.mover.ctx, max(time.Second, 20*time.Since(began)))
	}
}

// scanUnconfirmed reads the due index, which contains all completed rows that have an order and are not kept. It decodes only
// those that may have the placeholder response of the answer paid.
func (d *db) scanUnconfirmed() error {
	state, err := readState(d) // From fsm.UnconfirmedLevel, no further such row can appear during the scan.
	if err != nil {
		return err
	}
	var ids []onced.ID
	err = d.scan(spaceDue, func(key, value []byte) error {
		if !bytes.Contains(value, []byte(onced.OutcomeHeader)) {
			return nil
		}
		item, err := decodeDue(key)
		if err != nil || item.Value {
			return err
		}
		row, err := fsm.DecodeRow(value)
		if row.IsUnconfirmed() {
			ids = append(ids, item.ID)
		}
		return err
	})
	if err != nil {
		return err
	}
	d.older.ids.Store(&ids)
	if len(ids) > 0 || state.meta.FeatureLevel() < fsm.UnconfirmedLevel {
		return nil
	}
	w := batchWriter{err: d.guard.err()}
	w.set(keepsAllKey, nil)
	return w.commit(d)
}
