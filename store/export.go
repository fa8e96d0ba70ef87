package store

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
)

// A page of an export ends when it has read this many keys or bytes.
const (
	exportKeys  = 5000
	exportBytes = 1 << 20
)

// Export returns a page of the records and values that have not ended. from is nil or the previous page's next, which is
// nil after the last page.
func (t *Table) Export(from []byte) (items []admin.Item, next []byte, err error) {
	now := t.Meta().Clock
	err = t.use(func(d *db) (err error) {
		items, next, err = d.export(from, now)
		return err
	})
	if err != nil {
		return nil, nil, fmt.Errorf("exporting: %w", err)
	}
	return items, next, nil
}

func (d *db) export(from []byte, now int64) (items []admin.Item, next []byte, err error) {
	space, next := byte(spaceRow), []byte{spaceValue}
	if bytes.HasPrefix(from, next) {
		space, next = spaceValue, nil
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
		if keys++; keys > exportKeys || size >= exportBytes {
			return items, bytes.Clone(iter.Key()), nil
		}
		item, err := readItem(direct{s}, iter, now)
		if err != nil {
			return nil, nil, err
		}
		if size += item.Size(); item.State != onced.StateAbsent {
			items = append(items, item)
		}
	}
	return items, next, iter.Error()
}

// readItem returns the record or the value at the iterator's position.
func readItem(from source, iter *pebble.Iterator, now int64) (admin.Item, error) {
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
		return fsm.ExportValue(id, v, now), nil
	}
	row, err := followRow(from, id, data)
	if err != nil {
		return admin.Item{}, err
	}
	return fsm.ExportRow(id, row, now)
}
