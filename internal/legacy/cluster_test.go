//go:build slow

package legacy_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
	"github.com/onced/onced/store"
)

// finalTable returns the table after the last committed entry.
func finalTable(t *testing.T) (final *fsmtest.Table) {
	replay(t, func(_ *raft.Log, table *fsmtest.Table) { final = table })
	return final
}

// checkRecords compares the records that are still there with those of the first release.
func checkRecords(t *testing.T, dir string, want *fsmtest.Table) (history uint64) {
	t.Helper()
	tx := begin(t, mustOpen(t, dir))
	for n := range keys {
		row, now := must(want.Row(keyID(n))), tx.Meta().Clock
		if state := row.StateAt(now); state == onced.StateAbsent || state == onced.StateExpired {
			continue
		}
		if diff := cmp.Diff(row, must(tx.Row(keyID(n)))); diff != "" {
			t.Errorf("%s (-want +got):\n%s", keyID(n), diff)
		}
	}
	if row := must(tx.Row(onced.ID{Tenant: "t0", Key: "uncommitted610"})); row != nil {
		t.Errorf("an entry that was never committed has taken effect: %+v", row)
	}
	if got := tx.Meta(); got.LastToken != want.Meta().LastToken+1 || got.FeatureLevel() != fsm.Version {
		t.Errorf("got %+v, want one token after %d and the highest level", got, want.Meta().LastToken)
	}
	return tx.Meta().MarkHistory
}

// TestMigratedCluster starts two of the migrated nodes, and the third one later. The nodes compare their checksums while
// they run, and one that differs stops.
func TestMigratedCluster(t *testing.T) {
	t.Parallel()
	for _, order := range [][]string{{"n1", "n3", "n2"}, {"n3", "n2", "n1"}, {"received", "n2", "n1"}} {
		t.Run(order[0]+" and "+order[1], func(t *testing.T) {
			t.Parallel()
			want, dirs := finalTable(t), []string{}
			for _, name := range order {
				dirs = append(dirs, oldDir(t, name))
				check(t, migrate(dirs[len(dirs)-1], store.MigrateOptions{}))
			}
			testenv.InVirtualTime(t, func(t *testing.T) { runCluster(t, order, dirs, time.UnixMilli(want.Meta().Clock)) })
			histories := map[uint64]bool{}
			for _, dir := range dirs {
				histories[checkRecords(t, dir, want)] = true
			}
			if len(histories) != 1 || histories[0] {
				t.Errorf("the nodes have the checksums %v, want one", histories)
			}
		})
	}
}

func runCluster(t *testing.T, names, dirs []string, now time.Time) {
	network, offset := memnet.New(), time.Until(now)
	var nodes []*cluster.Node
	for i, name := range names {
		if name == "received" {
			name = "n3"
		}
		node := must(cluster.Open(t.Context(), cluster.Config{
			NodeID: name, DataDir: dirs[i], Logger: slog.New(slog.DiscardHandler), Wall: func() time.Time { return time.Now().Add(offset) },
			Listen: func(id string) (peer.Link, error) { return network.Join(id, name+".test:8481", nil) },
		}))
		defer func() { check(t, node.Shutdown(context.Background())) }()
		nodes = append(nodes, node)
		time.Sleep(5 * time.Second)
		if i == 1 {
			_, err := node.Reserve(t.Context(), onced.ReserveRequest{ID: onced.ID{Tenant: "t0", Key: "new"}})
			check(t, err)
		}
	}
	time.Sleep(2 * time.Minute)
	for _, node := range nodes {
		check(t, node.Ready())
	}
}
