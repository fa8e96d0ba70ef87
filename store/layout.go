package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// This file decides where the bytes of a row or a value are.
//
// Clients choose random keys, and Pebble rewrites data with random keys many times. So the key of a finished row has only
// a pointer: the time at which the row is due. The row itself is the value of its key in the due index. There, rows arrive
// and leave in order, and Pebble rarely has to rewrite them. A large response has a key of its own, in the same order,
// so that it expires without being read. Values of the Redis port are stored like rows.
//
// Everything else is stored in place, under its ID: open rows, unconfirmed orders, small values, values that never expire, and all that was
// written below layoutLevel. Such an item moves when it is next written, or expires where it is.

// layoutLevel is the first feature level with pointers. Nodes of earlier releases could not read them in a snapshot.
const layoutLevel = 5

const (
	// pointerTag is the first byte of a pointer. That of an encoded row or value is its version, which is never 0.
	pointerTag = 0
	// maxInlineResponse is the size of the largest response that is stored in its row. Below that, a second key would cost
	// more than reading the response along with its neighbors.
	maxInlineResponse = 1 << 10
)

// errDangling means that a pointer leads nowhere. It is damage only if all reads saw the table at the same time.
var errDangling = fmt.Errorf("%w: a part of it is missing", ErrDamaged)

// source is a view of the table.
type source interface {
	// get calls read with the value of a key, if it exists. read must not use the value after it has returned or called get.
	get(key []byte, read func([]byte) error) error
}

// direct is a source for a snapshot, to which the filter of keys does not apply.
type direct struct{ pebble.Reader }

func (d direct) get(key []byte, read func([]byte) error) error { return get(d.Reader, key, read) }

func appendPointer(b []byte, at int64) []byte { return binary.AppendVarint(append(b, pointerTag), at) }

func isPointer(b []byte) bool { return len(b) > 0 && b[0] == pointerTag }

func decodePointer(b []byte) (at int64, err error) {
	d := fields{b: b[1:]}
	at = d.varint()
	d.invalid = d.invalid || at == 0
	return at, d.end("a pointer")
}

// isItemKey reports whether a key is that of a row or a value. Guards are in another space.
func isItemKey(key []byte) bool { return key[0] == spaceRow || key[0] == spaceValue }

// follow decodes the value b of an item's key in spaceRow or spaceValue. It ignores the item's time.
func follow[T any](from source, item fsm.DueItem, b []byte, decode func([]byte) (*T, error)) (stored *T, err error) {
	if !isPointer(b) {
		return decode(b)
	}
	if item.At, err = decodePointer(b); err != nil {
		return nil, err
	}
	err = from.get(dueKey(nil, item), func(b []byte) (err error) {
		if len(b) > 0 { // Otherwise, the item has been written in place since the pointer was read.
			stored, err = decode(b)
		}
		return err
	})
	if err == nil && stored == nil {
		err = errDangling
	}
	return stored, err
}

// followRow is like follow, and also reads a detached response.
func followRow(from source, id onced.ID, b []byte) (*fsm.Row, error) {
	row, err := follow(from, fsm.DueItem{ID: id}, b, fsm.DecodeRow)
	if err != nil || !row.Detached {
		return row, err
	}
	return row, attachResponse(from, id, row)
}

func attachResponse(from source, id onced.ID, row *fsm.Row) error {
	err := from.get(responseKey(nil, row.Due(), id), func(b []byte) error {
		row.Attach(bytes.Clone(b))
		return nil
	})
	if err == nil && row.Detached {
		return errDangling
	}
	return err
}

// readRow returns nil if there is no row.
func readRow(from source, id onced.ID) (row *fsm.Row, err error) {
	if err := checkID(id); err != nil {
		return nil, err
	}
	err = from.get(rowKey(make([]byte, 0, 96), id), func(b []byte) (err error) {
		row, err = followRow(from, id, b)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("reading the row of %q: %w", id, err)
	}
	return row, nil
}

// readValue returns nil if there is no value.
func readValue(from source, id onced.ID) (value *fsm.Value, err error) {
	err = from.get(idKey(make([]byte, 0, 96), spaceValue, id), func(b []byte) (err error) {
		value, err = follow(from, fsm.DueItem{Value: true, ID: id}, b, fsm.DecodeValue)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("reading the value of %q: %w", id, err)
	}
	return value, nil
}

// readLatest calls read without a snapshot, which would cost more than most reads. It takes one if a write came between
// two of its steps.
func readLatest[T any](d *db, id onced.ID, read func(source, onced.ID) (*T, error)) (*T, error) {
	stored, err := read(d, id)
	if !errors.Is(err, errDangling) {
		return stored, err
	}
	s := d.NewSnapshot()
	stored, err = read(direct{s}, id)
	return stored, errors.Join(err, s.Close())
}

func hasLargeResponse(r *fsm.Row) bool {
	return r != nil && (r.Detached || len(r.Response) > maxInlineResponse)
}

// putRow writes a row, and updates the indexes of open rows, kept rows, due rows, and labels.
func (w *batchWriter) putRow(r *txRow) {
	w.fail(checkID(r.id))
	if r.id.Scope == fsm.GuardScope {
		w.putGuard(r)
		return
	}
	row, was, is := r.row, dueTime(r.old), dueTime(r.row)
	if hasLargeResponse(r.old) && w.pointers { // If the old row is in place, there is no such key.
		w.delete(responseKey(w.key[:0], was, r.id))
	}
	var encoded []byte
	point := w.pointers && row != nil && row.Settled() && is != 0
	if row != nil {
		if row.Detached {
			w.fail(fmt.Errorf("writing the row of %q: it has no response", r.id))
		}
		if point && hasLargeResponse(row) {
			w.set(responseKey(w.key[:0], is, r.id), row.Response)
			row = row.Detach()
		}
		w.val = row.Append(w.val[:0])
		encoded = w.val
	}
	if r.old != nil || row != nil {
		w.putStored(spaceRow, fsm.DueItem{ID: r.id}, was, is, encoded, point)
	}
	w.setListed(spaceOpen, r.id, r.old.IsOpen(), r.row.IsOpen())
	w.setListed(spaceKept, r.id, r.old.IsKept(), r.row.IsKept())
	w.putLabels(r.id, r.old.Labeled(), r.row.Labeled())
}

// putStored writes an encoded row or value, and updates the due index. If encoded is nil, it deletes the item.
func (w *batchWriter) putStored(space byte, item fsm.DueItem, was, is int64, encoded []byte, point bool) {
	var inDueIndex []byte
	switch key := idKey(w.key[:0], space, item.ID); {
	case encoded == nil:
		w.delete(key)
	case point:
		w.set(key, appendPointer(w.small[:0], is))
		inDueIndex = encoded
	default:
		w.set(key, encoded)
	}
	if was != is {
		w.moveDue(item, was, 0)
	}
	w.setDue(item, is, inDueIndex) // also if the time is the same, because the old content may be there
}
