package month

import (
	"io"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
	"github.com/onced/onced/store"
)

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// TestFillEqualsRequests verifies that a filled table has the rows that a node stores for the same requests.
func TestFillEqualsRequests(t *testing.T) {
	const keys = 3 * keysPerWrite
	o := Options{Binary: must(testenv.Binary(t.TempDir()))(t), Dir: t.TempDir(), Progress: io.Discard}
	direct := must(o.newNode(t.Context(), "direct", history{keys, month}))(t)

	cluster := must(harness.NewCluster(harness.ClusterOptions{Binary: o.Binary, Dir: t.TempDir(), Count: 1}))(t)
	defer cluster.Kill()
	served := &node{cluster.Nodes[0], cluster}
	if err := cluster.Start(); err != nil {
		t.Fatal(err)
	}
	if err := cluster.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	must(served.run(t.Context(), harness.LoadOptions{Callers: 1, Count: keys}, newKeys().From(filled).Pair))(t)
	if err := cluster.Stop(); err != nil {
		t.Fatal(err)
	}

	got, want := readRows(t, direct.Data, keys), readRows(t, served.Data, keys)
	if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(fsm.Row{}, "CreatedAt", "LeaseUntil", "CompletedAt")); diff != "" {
		t.Errorf("the filled rows differ (-served +filled):\n%.3000s", diff)
	}
}

func readRows(t *testing.T, path string, keys int) (rows []fsm.Row) {
	dir := must(store.Open(path, store.Options{Fatal: func(err error) { t.Error(err) }}))(t)
	defer dir.Close()
	if counts := must(dir.Table().Counts(tenant))(t); int(counts.Keys) != keys || dir.Table().Meta().FeatureLevel() != fsm.Version {
		t.Fatalf("%s has %+v at level %d", path, counts, dir.Table().Meta().FeatureLevel())
	}
	for i := range keys {
		rows = append(rows, *must(dir.Table().Row(onced.ID{Tenant: tenant, Key: onced.Key(filled.Key(i))}))(t))
	}
	return rows
}
