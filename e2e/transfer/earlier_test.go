//go:build e2e && slow

package transfer

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

// TestLabelsWithEarlierRelease uses both nodes of a cluster in which one runs fafb2f4.
func TestLabelsWithEarlierRelease(t *testing.T) {
	t.Parallel()
	testenv.Processes(t)
	old := filepath.Join(t.TempDir(), "onced")
	build := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-gcflags=./...=-N -l -dwarf=false", "-ldflags=-s", "-o", old, "./cmd/onced")
	build.Dir = testenv.Source(t, "fafb2f4")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building fafb2f4: %v\n%s", err, out)
	}
	urls := startCluster(t, rig.Binary, old).URLs()
	file := rig.WriteFile(t, `{"tenant":"acme","key":"a","response":{"status":201},"labels":{"order":7},"once_per":{"label":"order","name":"pay"}}`)
	for _, url := range urls {
		s := rig.Shop{T: t, API: url}
		s.Fail("upgrade all nodes", "import", "jsonl", file)
		if got := rig.RunOK(t, url, "keys", "list", "--all-tenants"); !strings.Contains(got, "0 records") {
			t.Errorf("the key was imported without its guard:\n%s", got)
		}
	}
	rig.Shop{T: t, API: urls[1]}.Fail("too old to find keys by label", "keys", "list", "--label=7")
}
