package store

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// A page of an export ends when it has read this many keys, or pageBytes.
const exportKeys = 5000

// Export returns a page of the records and values that have not ended, and then of the memos. from is nil or the previous
// page's next, which is nil after the last page.
//
// The memos come last, because a record that ends during an export becomes one.
func (t *Table) Export(from []byte) (items []admin.Item, next []byte, err error) {
	meta := t.Meta()
	err = t.use(func(d *db) (err error) {
		if bytes.HasPrefix(from, []byte{spaceMemo}) {
			items, next, err = d.exportMemos(from)
		} else {
			items, next, err = d.export(from, meta)
		}
		return err
	})
	if err != nil {
		return nil, nil, fmt.Errorf("exporting: %w", err)
	}
	return items, next, nil
}

func (d *db) export(from []byte, meta fsm.Meta) (items []admin.Item, next []byte, err error) {
	space, next := byte(spaceRow), []byte{spaceValue}
	if bytes.HasPrefix(from, next) {
		space, next = spaceValue, []byte{spaceMemo}
	}
	s := d.NewSnapshot()
	defer func() { err = errors.Join(err, s.Close()) }()
	iter, err := s.NewIter(&pebble.IterOptions{LowerBound: []byte{space}, UpperBound: spaceEnd(space)})
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, iter.Close()) }()
	keys, size := 0, 0
	for ok := iter.SeekGE(from); ok; ok = iter.Next() {
		if keys++; keys > exportKeys || size >= pageBytes {
			return items, bytes.Clone(iter.Key()), nil
		}
		item, err := readItem(direct{s}, iter, meta)
		if err != nil {
			return nil, nil, err
		}
		if size += item.Size(); item.State != onced.StateAbsent {
			items = append(items, item)
		}
	}
	if space == spaceValue && meta.Memory.Total() == 0 {
		next = nil
	}
	return items, next, iter.Error()
}

func (d *db) exportMemos(from []byte) (items []admin.Item, next []byte, err error) {
	const pageMemos = 32 * admin.MaxItemMemos // about as many bytes as a page of records
	var memos []stored.Memo
	err = each(d, &pebble.IterOptions{LowerBound: from, UpperBound: spaceEnd(spaceMemo)}, func(key, value []byte) error {
		if len(memos) == pageMemos {
			next = bytes.Clone(key)
			return errEnough
		}
		m, err := decodeMemo(key, value)
		memos = append(memos, m)
		return err
	})
	for part := range slices.Chunk(memos, admin.MaxItemMemos) {
		items = append(items, admin.MemoItem(part))
	}
	return items, next, err
}

// readItem returns the record or the value at the iterator's position, or the memos of a record that has ended.
func readItem(from source, iter *pebble.Iterator, meta fsm.Meta) (admin.Item, error) {
	id, err := decodeValueID(iter.Key()[1:])
	if err != nil {
		return admin.Item{}, err
	}
	data, err := iter.ValueAndErr()
	if err != nil {
		return admin.Item{}, err
	}
	if iter.Key()[0] == spaceValue {
		v, err := follow(from, fsm.DueItem{Value: true, ID: id}, data, fsm.DecodeValue)
		if err != nil {
			return admin.Item{}, err
		}
		return fsm.ExportValue(id, v, meta.Clock), nil
	}
	row, err := followRow(from, id, data)
	if err != nil {
		return admin.Item{}, err
	}
	memos, err := meta.MemosOf(id, row)
	if err != nil {
		return admin.Item{}, err
	}
	if len(memos) > 0 {
		return admin.MemoItem(memos), nil
	}
	return fsm.ExportRow(id, row, meta.Clock)
}
