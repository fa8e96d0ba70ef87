//go:build slow

package cluster_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/cluster"
	"github.com/onced/onced/lab/faultfs"
)

// TestLogEntriesPerPair limits the number of log entries, and of writes to the nodes' logs, for
// 1,000 pairs of reserve and complete. It does not depend on the speed of the machine: a single
// caller needs two entries for a pair, and concurrent callers share entries.
func TestLogEntriesPerPair(t *testing.T) {
	var appends atomic.Int64
	c := startCluster(t, 3, func(_ int, cfg *cluster.Config) {
		cfg.FS = faultfs.New(vfs.Default, func(op faultfs.Op) error {
			if faultfs.IsSync(op) && strings.HasSuffix(op.Path, ".log") {
				appends.Add(1)
			}
			return nil
		})
	})
	for _, tc := range []struct {
		callers, pairs         int
		maxEntries, maxAppends float64 // for 1,000 pairs
	}{
		{1, 100, 2_100, 6_300},
		{64, 15, 400, 1_200},
	} {
		leader := c.nodes[c.leader()]
		indexBefore, appendsBefore := leader.LocalStatus().CommitIndex, appends.Load()
		var callers sync.WaitGroup
		for caller := range tc.callers {
			callers.Go(func() {
				for i := range tc.pairs {
					if err := writePair(c.nodes[caller%3], fmt.Sprintf("%d-%d-%d", tc.callers, caller, i)); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		callers.Wait()
		per1000 := 1000 / float64(tc.callers*tc.pairs)
		gotEntries := float64(leader.LocalStatus().CommitIndex-indexBefore) * per1000
		gotAppends := float64(appends.Load()-appendsBefore) * per1000
		t.Logf("%d callers: %.0f entries and %.0f appends for 1,000 pairs", tc.callers, gotEntries, gotAppends)
		if gotEntries > tc.maxEntries || gotAppends > tc.maxAppends {
			t.Errorf("%d callers: got %.0f entries and %.0f appends for 1,000 pairs, want at most %.0f and %.0f",
				tc.callers, gotEntries, gotAppends, tc.maxEntries, tc.maxAppends)
		}
	}
}
