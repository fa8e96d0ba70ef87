package store

import (
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced/fsm"
)

// NextDue returns the earliest time, in milliseconds of cluster time, at which something is due. It returns false if
// nothing is.
func (t *Table) NextDue() (at int64, ok bool, err error) {
	err = t.eachDue(math.MaxInt64, 1, func(item fsm.DueItem, _ []byte) error {
		at, ok = item.At, true
		return nil
	})
	return at, ok && err == nil, err
}

// Due implements fsm.View. It returns an error after the first write, because the due index does not include it
// before Commit. The transaction keeps the rows and values that it finds there, so that expiring them needs no lookups.
func (tx *Tx) Due(now int64, limit int) (items []fsm.DueItem, err error) {
	if len(tx.putRows)+len(tx.putCancels)+len(tx.putValues)+len(tx.putSessions)+len(tx.decisions) > 0 {
		return nil, errors.New("reading what is due: the transaction has uncommitted writes")
	}
	err = tx.table.eachDue(now, limit, func(item fsm.DueItem, stored []byte) error {
		items = append(items, item)
		switch {
		case len(stored) == 0:
			return nil
		case item.Value:
			value, err := fsm.DecodeValue(stored)
			if err == nil && value.At(now) == nil { // It will only be deleted, and all data together can be very large.
				value.Data = nil
			}
			tx.values[item.ID] = &txValue{id: item.ID, old: value, value: value}
			return err
		}
		row, err := fsm.DecodeRow(stored)
		tx.rows[item.ID] = &txRow{id: item.ID, old: row, row: row}
		return err
	})
	return items, err
}

// eachDue calls use with up to limit items that are due by now, the earliest first, and with their values in the due
// index. It also raises dueFloor.
func (t *Table) eachDue(now int64, limit int, use func(item fsm.DueItem, stored []byte) error) error {
	t.writes.Lock()
	defer t.writes.Unlock()
	return t.use(func(d *db) error {
		if d.dueFloor > now || limit <= 0 {
			return nil
		}
		end, floor := spaceEnd(spaceDue), int64(math.MaxInt64)
		if now < math.MaxInt64 {
			end, floor = appendTime(nil, spaceDue, now+1), now+1
		}
		err := each(d, &pebble.IterOptions{LowerBound: appendTime(nil, spaceDue, d.dueFloor), UpperBound: end}, func(key, value []byte) error {
			item, err := decodeDue(key)
			if err == nil {
				floor, err = min(floor, item.At), use(item, value)
			}
			if limit--; err == nil && limit == 0 {
				return errEnough
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("reading the due index: %w", err)
		}
		d.dueFloor = floor
		return nil
	})
}

// moveDue moves an item without content in the due index. A time of 0 means that it is not in the index.
func (w *batchWriter) moveDue(item fsm.DueItem, was, is int64) {
	if was == is {
		return
	}
	if was != 0 {
		item.At = was
		w.delete(dueKey(w.key[:0], item))
		w.removed++
	}
	w.setDue(item, is, nil)
}

func (w *batchWriter) setDue(item fsm.DueItem, at int64, stored []byte) {
	if at != 0 {
		item.At = at
		w.set(dueKey(w.key[:0], item), stored)
		w.dueFloor = min(w.dueFloor, at)
	}
}

// dropAfter is the number of deletions in the due index after which dropPast acts. Each deleted range slows down all reads
// of its memtable.
const dropAfter = 4096

// dropPast deletes the ranges of time in which nothing is left. That changes no content, but Pebble can then remove their
// files without reading them. It must follow all other writes of the batch.
func (w *batchWriter) dropPast(now int64) {
	if !w.pointers || w.removed < dropAfter {
		return
	}
	w.removed = 0
	for _, space := range []byte{spaceResponse, spaceDue} {
		w.add(pebble.InternalKeyKindRangeDelete, []byte{space}, appendTime(nil, space, min(w.dueFloor, now)))
	}
}

// dropPast deletes the empty ranges of time now, without waiting for dropAfter deletions.
// Otherwise, Pebble can pick a compaction with many expired rows but only some of their deletions.
// Its output would not fit on a full disk, and Pebble would retry it forever.
func (t *Table) dropPast() error {
	if _, _, err := t.NextDue(); err != nil { // It raises dueFloor.
		return err
	}
	t.writes.Lock()
	defer t.writes.Unlock()
	meta := t.Meta()
	return t.use(func(d *db) error {
		w := batchWriter{pointers: meta.FeatureLevel() >= layoutLevel, dueFloor: d.dueFloor, removed: dropAfter}
		w.dropPast(meta.Clock)
		w.fail(d.guard.err())
		return w.commit(d)
	})
}
