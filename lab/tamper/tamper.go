// Package tamper damages the table of a running node, as a bug in its storage or bad memory would. It writes to Pebble
// directly, so the node's checksum does not change. Like any write, the damage reaches the disk with the next flush, and
// a crash before that undoes it.
package tamper

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"reflect"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/fsm"
)

// LoseRow deletes the row of a completed key.
func LoseRow(n *cluster.Node, id onced.ID) error {
	db := database(n)
	keys, _, err := find(db, id)
	for _, key := range keys {
		if err := db.Delete(key, pebble.NoSync); err != nil {
			return err
		}
	}
	return err
}

// FlipBit changes the last bit in the body of a completed key's response, which must be small enough to be stored in its row.
func FlipBit(n *cluster.Node, id onced.ID) error {
	db := database(n)
	keys, stored, err := find(db, id)
	if err != nil {
		return err
	}
	row, err := fsm.DecodeRow(stored)
	if err != nil {
		return err
	}
	response, err := fsm.DecodeResponse(row.Response)
	if err != nil {
		return err
	}
	row.Response[bytes.LastIndex(row.Response, response.Body)+len(response.Body)-1] ^= 1
	return db.Set(keys[len(keys)-1], row.Append(nil), pebble.NoSync)
}

// Flush writes the damage to the disk, so that no crash undoes it.
func Flush(n *cluster.Node) error { return database(n).Flush() }

// database returns the node's current database, which no package exports. It must not be replaced in the meantime.
func database(n *cluster.Node) *pebble.DB {
	v := reflect.ValueOf(n)
	for _, field := range []string{"table", "db", "DB"} {
		v = v.Elem().FieldByName(field)
	}
	return (*pebble.DB)(v.UnsafePointer())
}

// find returns the keys of a row, and the content of the last one. See store/encoding.go and store/layout.go.
func find(db *pebble.DB, id onced.ID) (keys [][]byte, stored []byte, _ error) {
	name := id.Tenant + "\x00" + id.Scope + "\x00" + string(id.Key)
	for key := []byte("r" + name); ; {
		value, closer, err := db.Get(key)
		if err != nil {
			return nil, nil, fmt.Errorf("finding the row of %q: %w", id, err)
		}
		keys, stored = append(keys, key), slices.Clone(value)
		if err := closer.Close(); err != nil || stored[0] != 0 {
			return keys, stored, err
		}
		due, _ := binary.Varint(stored[1:])
		key = append(binary.BigEndian.AppendUint64([]byte("d"), uint64(due)^1<<63), name...)
	}
}
