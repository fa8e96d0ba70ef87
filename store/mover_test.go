package store

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/lab/testenv"
)

func TestMover(t *testing.T) {
	const flushes, now = 5, 1 << 40
	for _, c := range []struct {
		name        string
		rows        uint64 // in each flush
		apart       int64  // the time between the rows of two flushes
		clock       int64
		wantedMoves uint64
	}{
		{"rows in order", 30, 100, now, flushes - 1},
		{"files that overlap", 30, 1, now, 0},
		{"small files", 5, 100, now, 0},
		{"rows that are due", 30, 100, 2 * now, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				table, random := mustOpenMem(t, vfs.NewMem()).Table(), rand.NewChaCha8([32]byte{3})
				written := map[onced.ID]string{}
				for flush := range uint64(flushes) {
					commit(t, table, flush+1, func(tx *Tx) {
						tx.PutMeta(fsm.Meta{RaisedLevel: layoutLevel, Clock: c.clock})
						for n := range c.rows {
							body := make([]byte, 2*maxInlineResponse)
							random.Read(body)
							key := keyOf(flush*c.rows + n)
							tx.PutRow(key, nil, completed(1, now+int64(flush)*c.apart+int64(n), string(body)))
							written[key] = string(body)
						}
					})
					if err := table.Flush(); err != nil {
						t.Fatal(err)
					}
					synctest.Wait()
				}
				total := table.db.Metrics().Total()
				if total.TablesMoved != c.wantedMoves || total.TablesCompacted != 0 {
					t.Errorf("%d files were moved and %d rewritten, expected %d and 0", total.TablesMoved, total.TablesCompacted, c.wantedMoves)
				}
				for key, body := range written {
					if row, err := table.Row(key); err != nil || row == nil || string(row.Response) != body {
						t.Fatalf("the response of %q is not as it was written: %v", key, err)
					}
				}
			})
		})
	}
}
