package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/redistable"
)

// raise gives a transaction's table the level with pointers.
func raise(tx *Tx) {
	meta := tx.Meta()
	meta.RaisedLevel = layoutLevel
	tx.PutMeta(meta)
}

// countKeys returns the number of pointers and of detached responses.
func countKeys(t testing.TB, table *Table) (pointers, responses int) {
	t.Helper()
	if err := each(table.db, nil, func(key, value []byte) error {
		if key[0] == spaceResponse {
			responses++
		} else if isFiltered(key) && key[0] != spaceCancel && isPointer(value) {
			pointers++
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return pointers, responses
}

const upgradeEntries = 60

// upgradeLog returns a log whose level rises after a third. In each entry, a record and a value are added, or the oldest
// expire. Records become tombstones first, and every second one has a large response.
func upgradeLog() (log []*command.Entry) {
	random, token := rand.NewChaCha8([32]byte{2}), uint64(0)
	for i := range uint64(upgradeEntries) {
		e := &command.Entry{Version: 3, StampMs: int64(1000 + i)}
		if i >= upgradeEntries/3 {
			e.Version = layoutLevel
		}
		log = append(log, e)
		if i%4 == 3 {
			e.Commands = []*command.Command{{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 100}}}}
			continue
		}
		body := make([]byte, 100+i%2*2*maxInlineResponse)
		random.Read(body)
		key := &command.ID{Tenant: "t", Key: []byte(fmtKey(i))}
		token++
		write := redistable.ValueWrite{Key: fmtKey(i % 7), Action: redistable.SetValue, Data: body[:10+i%3*40], Expiry: redistable.ExpiryTime{AfterMs: 9}}
		e.Commands = []*command.Command{
			{Kind: &command.Command_Reserve{Reserve: &command.Reserve{Id: key, Owner: "o", LeaseMs: 5, RetentionMs: 25, TombstoneMs: 10}}},
			{Kind: &command.Command_Complete{Complete: &command.Complete{Id: key, Token: token, Response: &command.Response{Status: 201, Body: body}}}},
			fsm.WriteValuesCommand(redistable.WriteValuesRequest{Tenant: "t", Scope: "0", Writes: []redistable.ValueWrite{write}}, "s", 0, i+1),
		}
	}
	return log
}

// applyUpTo applies the entries of a log that the table lacks, up to an index.
func applyUpTo(table *Table, log []*command.Entry, last uint64) error {
	for index := table.Applied() + 1; index <= last; index++ {
		tx := table.Begin()
		if _, err := fsm.Apply(tx, index, log[index-1]); err != nil {
			return err
		}
		if err := tx.Commit(index, 1); err != nil {
			return err
		}
	}
	return nil
}

// checkUpgrade compares a table with one in memory that has the same part of the log.
func checkUpgrade(t *testing.T, table *Table, log []*command.Entry) {
	t.Helper()
	model := fsmtest.NewTable()
	for i, e := range log[:table.Applied()] {
		if _, err := fsm.Apply(model, uint64(i+1), e); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := table.Meta().History, model.Meta().History; got != want {
		t.Errorf("the checksum at entry %d is %x, expected %x", table.Applied(), got, want)
	}
	for i := range uint64(upgradeEntries) {
		wantRow, _ := model.Row(keyOf(i))
		row, err1 := table.Row(keyOf(i))
		valueID := id("t", "0", fmtKey(i))
		wantValue, _ := model.Value(valueID)
		value, err2 := readValue(table.db, valueID)
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(wantRow, row) || !reflect.DeepEqual(wantValue, value) {
			t.Fatalf("key %d at entry %d: %s%s", i, table.Applied(), cmp.Diff(wantRow, row), cmp.Diff(wantValue, value))
		}
	}
	if _, err := table.verify(noProgress{}); err != nil {
		t.Error(err)
	}
}

// TestLayoutWaitsForLevel checks that a table has nothing that an earlier release cannot read until its level has risen.
func TestLayoutWaitsForLevel(t *testing.T) {
	table, log := mustOpenMem(t, vfs.NewMem()).Table(), upgradeLog()
	for _, step := range []struct {
		last  uint64
		moved bool
	}{{upgradeEntries / 3, false}, {upgradeEntries, true}} {
		if err := applyUpTo(table, log, step.last); err != nil {
			t.Fatal(err)
		}
		checkUpgrade(t, table, log)
		if pointers, responses := countKeys(t, table); pointers > 0 != step.moved || responses > 0 != step.moved {
			t.Errorf("at level %d, the table has %d pointers and %d detached responses", table.Meta().FeatureLevel(), pointers, responses)
		}
	}
}

func largeRow(token uint64, at int64, fill string) *fsm.Row {
	row := completed(token, at, strings.Repeat(fill, 2*maxInlineResponse))
	row.Tombstone = 1000
	return row
}

// TestExpiryReadsNoLargeResponse removes a response behind the table's back. Only a read may notice.
func TestExpiryReadsNoLargeResponse(t *testing.T) {
	table, key, row := mustOpenMem(t, vfs.NewMem()).Table(), id("t", "", "k"), largeRow(1, 500, "x")
	commit(t, table, 1, func(tx *Tx) { raise(tx); tx.PutRow(key, nil, row) })
	for name, harm := range map[string]func(key []byte) error{
		"missing": func(key []byte) error { return table.db.Delete(key, pebble.NoSync) },
		"another": func(key []byte) error { return table.db.Set(key, []byte("y"), pebble.NoSync) },
	} {
		if err := harm(responseKey(nil, row.Due(), key)); err != nil {
			t.Fatal(err)
		}
		if got, err := table.Row(key); !errors.Is(err, ErrDamaged) {
			t.Errorf("a row whose response is %s: got %v, %v", name, got, err)
		}
	}
	commit(t, table, 2, func(tx *Tx) {
		expire := &command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 1}}}
		if _, err := fsm.Apply(tx, 2, &command.Entry{Version: layoutLevel, StampMs: row.Due(), Commands: []*command.Command{expire}}); err != nil {
			t.Fatal(err)
		}
	})
	if got, err := table.Row(key); err != nil || got.Phase != fsm.PhaseTombstone || !bytes.Equal(got.Response, row.Detach().Response) {
		t.Errorf("after the retention: got %+v, %v", got, err)
	}
}

// TestBrokenPointers checks that a row with only one of its two keys is damage, and not an unused key.
func TestBrokenPointers(t *testing.T) {
	key, row := id("t", "", "k"), completed(1, 500, encodedResponse)
	for _, removed := range [][]byte{dueKey(nil, fsm.DueItem{At: row.Due(), ID: key}), idKey(nil, spaceRow, key)} {
		table := mustOpenMem(t, vfs.NewMem()).Table()
		commit(t, table, 1, func(tx *Tx) { raise(tx); tx.PutRow(key, nil, row) })
		if n, err := table.verify(noProgress{}); n != 1 || err != nil {
			t.Fatalf("verified %d records, %v", n, err)
		}
		if err := table.db.Delete(removed, pebble.NoSync); err != nil {
			t.Fatal(err)
		}
		if _, err := table.verify(noProgress{}); !errors.Is(err, ErrDamaged) {
			t.Errorf("verifying without %q: %v", removed, err)
		}
		if _, err := table.Row(key); removed[0] == spaceDue && !errors.Is(err, ErrDamaged) {
			t.Errorf("reading without %q: %v", removed, err)
		}
	}
}

// TestReadWhileRowMoves reads a row while each commit moves it, or replaces its response under the same key.
func TestReadWhileRowMoves(t *testing.T) {
	table, key := mustOpenMem(t, vfs.NewMem()).Table(), id("t", "", "k")
	version := func(n uint64) *fsm.Row { return largeRow(n, int64(500+n/2), fmt.Sprint(n%10)) }
	commit(t, table, 1, func(tx *Tx) { raise(tx); tx.PutRow(key, nil, version(1)) })
	const last = 3000
	var readers sync.WaitGroup
	defer readers.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for range 2 {
		readers.Go(func() {
			for ctx.Err() == nil {
				if row, err := table.Row(key); err != nil || row == nil || !bytes.Equal(row.Response, version(row.Token).Response) {
					t.Errorf("got a row: %v, %v", row != nil, err)
					return
				}
			}
		})
	}
	for n := uint64(2); n <= last; n++ {
		commit(t, table, n, func(tx *Tx) { tx.PutRow(key, version(n-1), version(n)) })
	}
}

// TestOneResponseLeavesTheDisk checks what an erasure needs: compacting one key removes a deleted response from all files.
func TestOneResponseLeavesTheDisk(t *testing.T) {
	for _, size := range []int{200, 2 * maxInlineResponse} {
		d, random := mustOpenMem(t, vfs.NewMem()), rand.NewChaCha8([32]byte{3})
		table, rows := d.Table(), map[uint64]*fsm.Row{}
		for n := uint64(1); n <= 1000; n++ {
			body := make([]byte, size) // It does not compress, so the files contain it as it is.
			random.Read(body)
			rows[n] = completed(n, int64(n), string(body))
			commit(t, table, n, func(tx *Tx) { raise(tx); tx.PutRow(keyOf(n), nil, rows[n]) })
		}
		onDisk := func(n uint64) bool {
			backup, err := table.OpenBackup() // all files of the table
			if err != nil {
				t.Fatal(err)
			}
			defer backup.Close()
			var files bytes.Buffer
			if _, err := files.ReadFrom(backup); err != nil {
				t.Fatal(err)
			}
			return bytes.Contains(files.Bytes(), rows[n].Response[50:82])
		}
		if !onDisk(500) {
			t.Fatalf("the search does not find a response of %d bytes", size)
		}
		commit(t, table, 1001, func(tx *Tx) { tx.PutRow(keyOf(500), rows[500], nil) })
		for _, key := range [][]byte{responseKey(nil, rows[500].Due(), keyOf(500)), dueKey(nil, fsm.DueItem{At: rows[500].Due(), ID: keyOf(500)})} {
			if err := table.db.Compact(t.Context(), key, append(key[:len(key):len(key)], 0), false); err != nil {
				t.Fatal(err)
			}
		}
		if onDisk(500) || !onDisk(501) {
			t.Errorf("responses of %d bytes on disk: the deleted one %v, its neighbor %v", size, onDisk(500), onDisk(501))
		}
	}
}
