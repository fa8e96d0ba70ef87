package store

import (
	"bytes"
	"maps"
	"slices"
	"sync"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// maxUnconfirmed limits the size of an unconfirmedIndex.
const maxUnconfirmed = 10_000

// unconfirmedIndex has the IDs of the rows for which isUnconfirmed is true, and possibly others. It is only in memory, because
// nodes of earlier releases share the table's files, and would not maintain it. Each commit updates it, and one scan in the
// background adds the rows that the table had when it was opened.
type unconfirmedIndex struct {
	mu      sync.Mutex
	ids     map[onced.ID]bool
	scanned bool // a scan has begun, and every ID since then has found room
}

// isUnconfirmed reports whether the answer paid has completed a row, which can be nil, and nothing has replaced that result.
// Allowing another payment does not count, so that operators have no reason to free a paid order.
func isUnconfirmed(r *fsm.Row) bool {
	return r != nil && r.Extra != nil && r.Extra.Standing.OrderPaid && !r.Extra.Standing.Declined && r.Phase == fsm.PhaseCompleted && !r.IsErased()
}

func (x *unconfirmedIndex) update(id onced.ID, old, row *fsm.Row) {
	if isUnconfirmed(old) == isUnconfirmed(row) {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	switch {
	case isUnconfirmed(old):
		delete(x.ids, id)
	case len(x.ids) < maxUnconfirmed:
		x.ids[id] = true
	default:
		x.scanned = false
	}
}

// UnconfirmedOrders returns up to 10,000 records that are described at [onced.UnconfirmedOrders], in any order. It reads no
// other records. The first call for a table starts a scan in the background, and older records can be missing until that ends.
func (t *Table) UnconfirmedOrders() (rows []ListRow, _ error) {
	err := t.use(func(d *db) error {
		for _, id := range d.unconfirmedIDs() {
			row, err := readLatest(d, id, readRow)
			if err != nil {
				return err
			}
			if isUnconfirmed(row) {
				rows = append(rows, ListRow{id, row})
			}
		}
		return nil
	})
	return rows, err
}

// unconfirmedIDs returns the content of the index. It starts a scan if the index may lack IDs, and has room for many.
func (d *db) unconfirmedIDs() []onced.ID {
	x := &d.unconfirmed
	x.mu.Lock()
	defer x.mu.Unlock()
	if !x.scanned && len(x.ids) < maxUnconfirmed/2 {
		x.scanned = true
		d.filter.builds.Go(d.scanUnconfirmed) // Close waits for this group.
	}
	return slices.Collect(maps.Keys(x.ids))
}

// scanUnconfirmed reads the due index, which contains all completed rows with an order. It decodes only those that may have
// the placeholder response of the answer paid.
func (d *db) scanUnconfirmed() {
	err := d.scan(spaceDue, func(key, value []byte) error {
		if !bytes.Contains(value, []byte(onced.OutcomeHeader)) {
			return nil
		}
		item, err := decodeDue(key)
		if err != nil || item.Value {
			return err
		}
		row, err := fsm.DecodeRow(value)
		d.unconfirmed.update(item.ID, nil, row)
		return err
	})
	if err != nil && !d.filter.closing.Load() {
		d.log.Warn("could not search the table for unconfirmed orders; this node does not report older ones until it restarts", "error", err)
	}
}
