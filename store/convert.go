package store

import (
	"errors"
	"fmt"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/legacy"
)

// convertBatchBytes is the size of the writes that fill a converted table.
const convertBatchBytes = 1 << 20

// readLegacyTable calls read with the table of feature level 1 in a directory, which it does not change. It returns
// legacy.ErrOtherLevel for any other table.
func (t *Table) readLegacyTable(dir string, read func(*legacy.Table) error) error {
	if _, err := t.files.Stat(dir); err != nil {
		return err
	}
	options := pebbleOptions(t.files, t.opts)
	options.ReadOnly = true
	db, err := openPebble(t.files.guard, dir, options)
	if err == nil {
		var old *legacy.Table
		if old, err = legacy.ReadTable(db); err == nil {
			err = read(old)
		}
		err = errors.Join(err, closePebble(t.files.guard, db))
	}
	if pebble.IsCorruptionError(err) {
		reason, _, _ := strings.Cut(err.Error(), "\n")
		return fmt.Errorf("reading table %s: %w: %s", dir, ErrDamaged, reason)
	}
	return err
}

// convert durably fills an empty table with the content of one of feature level 1.
func (t *Table) convert(old *legacy.Table, p Progress) error {
	t.writes.Lock()
	defer t.writes.Unlock()
	return t.use(func(d *db) error {
		w := &batchWriter{dueFloor: d.dueFloor}
		commit := func(limit int) error {
			if w.err != nil || len(w.data) < limit {
				return w.err
			}
			return t.write(w, tableState{applied: old.Applied, term: old.Term, meta: old.Meta})
		}
		p.Begin("convert", "records")
		done := 0
		err := old.EachRow(func(id onced.ID, row *fsm.Row) error {
			w.putRow(&txRow{id: id, row: row})
			done++
			if err := commit(convertBatchBytes); err != nil {
				return err
			}
			return p.Advance(done, old.Rows)
		})
		if err != nil {
			return err
		}
		err = old.EachCancel(func(id onced.ID, owner string, until int64) error {
			w.putCancel(&txCancel{txOwner: txOwner{id, owner}, until: until})
			return commit(convertBatchBytes)
		})
		for tenant, counts := range old.Counts {
			w.putCounts(&txCounts{tenant: tenant, counts: counts})
		}
		if err := errors.Join(err, commit(0)); err != nil {
			return err
		}
		return d.flush()
	})
}
