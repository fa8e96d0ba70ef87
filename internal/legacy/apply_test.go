package legacy_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/legacy"
	"github.com/onced/onced/store"
)

// replay applies the whole log of n1 to an empty table, and calls after with each entry.
func replay(t *testing.T, after func(*raft.Log, *fsmtest.Table)) {
	t.Helper()
	table := fsmtest.NewTable()
	check(t, must(legacy.ReadDir(oldDir(t, "n1"))).ReadLog(func(l *raft.Log) error {
		if l.Type == raft.LogCommand {
			entry, migrated, err := legacy.DecodeEntry(l.Data)
			if err != nil || !migrated {
				t.Fatalf("entry %d: migrated = %t, %v", l.Index, migrated, err)
			}
			check(t, legacy.Apply(table, l.Index, entry))
		}
		after(l, table)
		return nil
	}))
}

func TestEachEntryHasItsOldEffect(t *testing.T) {
	t.Parallel()
	steps, last := strings.Fields(string(archiveFile("steps"))), uint64(0)
	replay(t, func(l *raft.Log, table *fsmtest.Table) {
		if last = l.Index; digest(table, table.Meta()) != steps[l.Index-1] {
			t.Fatalf("after entry %d, the table differs from that of the first release", l.Index)
		}
	})
	if last != lastIndex {
		t.Errorf("the log ends at entry %d, want %d", last, lastIndex)
	}
}

// TestOrderOfConversion compares the rows that were converted from a table with those that its log leads to, including the
// fields that level 1 did not have.
func TestOrderOfConversion(t *testing.T) {
	t.Parallel()
	converted := map[uint64]*store.Tx{}
	for _, name := range []string{"n1", "n2", "n3", "received"} {
		dir := oldDir(t, name)
		check(t, migrate(dir, store.MigrateOptions{}))
		d := mustOpen(t, dir)
		converted[d.Table().Applied()] = begin(t, d)
	}
	reported, mayHaveRun := 0, 0
	replay(t, func(l *raft.Log, table *fsmtest.Table) {
		for n := range keys {
			row := must(table.Row(keyID(n)))
			if row != nil && row.EarlierMayHaveRun != (row.Retry && row.Attempt > 1 && !row.Settled()) {
				t.Fatalf("entry %d: %+v", l.Index, row)
			}
			tx := converted[l.Index]
			if tx == nil {
				continue
			}
			if diff := cmp.Diff(table.Meta(), tx.Meta()) + cmp.Diff(row, must(tx.Row(keyID(n)))); diff != "" {
				t.Errorf("entry %d (-applied +converted):\n%s", l.Index, diff)
			}
			if row != nil && row.ReportedUnknownAt >= row.LeaseUntil {
				reported++
			}
			if row != nil && row.EarlierMayHaveRun {
				mayHaveRun++
			}
		}
	})
	if reported == 0 || mayHaveRun == 0 {
		t.Errorf("%d rows were reported as unknown and %d follow an attempt that may have run; want some of each", reported, mayHaveRun)
	}
}

// TestMigratedEntriesStopOtherReleases decodes them as a release without package legacy does.
func TestMigratedEntriesStopOtherReleases(t *testing.T) {
	t.Parallel()
	replay(t, func(l *raft.Log, _ *fsmtest.Table) {
		if _, err := fsm.DecodeEntry(l.Data); l.Type == raft.LogCommand && !errors.Is(err, fsm.ErrUnknownCommand) {
			t.Fatalf("entry %d: got %v, want ErrUnknownCommand", l.Index, err)
		}
	})
}
