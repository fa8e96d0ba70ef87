package store

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/disk"
)

// maxUnconfirmed limits the size of an unconfirmedIndex.
const maxUnconfirmed = 10_000

// unconfirmedIndex has the IDs of the rows for which isUnconfirmed is true, and possibly others. It is not in the table, because
// nodes of earlier releases share the table's files, and would not maintain it. Each commit updates it, and one scan in the
// background adds the rows that the table had when it was opened. An unconfirmedNote saves that scan from reading all rows.
type unconfirmedIndex struct {
	files   files
	table   string
	applied atomic.Uint64 // the last entry that has updated the index
	saving  chanMutex

	mu       sync.Mutex
	ids      map[onced.ID]int64 // when each row is due
	noted    *unconfirmedNote   // for the first scan, or nil
	scanned  bool               // a scan has begun, and every ID since then has found room
	scanning bool               // that scan is running, or has failed
}

const unconfirmedFile = "unconfirmed.json"

// unconfirmedNote says where in the due index the unconfirmed rows were after an entry. It also applies to a table that a
// crash has set back, because that table applies the missing entries again. It does not apply to a table that is further,
// for example because an earlier release has used it.
type unconfirmedNote struct {
	Table   string  `json:"table"`
	Applied uint64  `json:"applied"`
	Due     []int64 `json:"due"`
}

// open prepares the index of a table that has just been opened.
func (x *unconfirmedIndex) open(f files, table string, applied uint64) {
	x.files, x.table, x.ids, x.saving = f, table, map[onced.ID]int64{}, make(chanMutex, 1)
	x.applied.Store(applied)
	var note unconfirmedNote
	data, err := f.read(f.path(unconfirmedFile))
	if err == nil && disk.Unseal(data, &note) == nil && note.Table == table && note.Applied >= applied {
		x.noted = &note
	}
}

// save writes the note, if the index is complete. It must follow each flush. After an error, the next start reads all rows.
func (x *unconfirmedIndex) save() {
	if x.files.guard.err() != nil {
		return
	}
	x.saving.Lock()
	defer x.saving.Unlock()
	note := unconfirmedNote{Table: x.table, Applied: x.applied.Load()}
	x.mu.Lock()
	complete := x.scanned && !x.scanning
	note.Due = slices.Compact(slices.Sorted(maps.Values(x.ids)))
	x.mu.Unlock()
	if data, err := disk.Seal(note); complete && err == nil {
		_ = x.files.replace(x.files.path(unconfirmedFile), data)
	}
}

// isUnconfirmed reports whether the answer paid has completed a row, which can be nil, and nothing has replaced that result.
// Allowing another payment does not count, so that operators have no reason to free a paid order.
func isUnconfirmed(r *fsm.Row) bool {
	return r != nil && r.Extra != nil && r.Extra.Standing.OrderPaid && !r.Extra.Standing.Declined && r.Phase == fsm.PhaseCompleted && !r.IsErased()
}

func (x *unconfirmedIndex) update(id onced.ID, old, row *fsm.Row) {
	if !isUnconfirmed(old) && !isUnconfirmed(row) {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.ids, id)
	x.add(id, row)
}

// add adds a row if it is unconfirmed. It keeps the time of one that is there, because a scan can read an older row than a
// commit has added. The caller holds mu.
func (x *unconfirmedIndex) add(id onced.ID, row *fsm.Row) {
	switch _, has := x.ids[id]; {
	case has || !isUnconfirmed(row):
	case len(x.ids) < maxUnconfirmed:
		x.ids[id] = row.Due()
	default:
		x.scanned, x.noted = false, nil
	}
}

// UnconfirmedOrders returns up to 10,000 records that are described at [admin.UnconfirmedOrders], in any order. It reads no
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
	if !x.scanned && !x.scanning && len(x.ids) < maxUnconfirmed/2 {
		note := x.noted
		x.scanned, x.scanning, x.noted = true, true, nil
		d.filter.builds.Go(func() { d.scanUnconfirmed(note) }) // Close waits for this group.
	}
	return slices.Collect(maps.Keys(x.ids))
}

// scanUnconfirmed reads the due index, which contains all completed rows with an order. It decodes only those that may have
// the placeholder response of the answer paid. With a note, it reads only the noted times.
func (d *db) scanUnconfirmed(note *unconfirmedNote) {
	x := &d.unconfirmed
	add := func(key, value []byte) error {
		if !bytes.Contains(value, []byte(onced.OutcomeHeader)) {
			return nil
		}
		item, err := decodeDue(key)
		if err != nil || item.Value {
			return err
		}
		row, err := fsm.DecodeRow(value)
		x.mu.Lock()
		defer x.mu.Unlock()
		if x.scanned { // After an overflow, the row may be outdated, and another scan follows.
			x.add(item.ID, row)
		}
		return err
	}
	var err error
	if note == nil {
		err = d.scan(spaceDue, add)
	} else {
		for _, at := range note.Due {
			err = cmp.Or(err, d.scanRange(appendTime(nil, spaceDue, at), appendTime(nil, spaceDue, at+1), add))
		}
	}
	x.mu.Lock()
	x.scanning = err != nil
	x.mu.Unlock()
	x.save()
	if err != nil && !errors.Is(err, ErrClosed) {
		d.log.Warn("could not search the table for unconfirmed orders; this node does not report older ones until it restarts", "error", err)
	}
}
