//go:build e2e

package manual

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// installClients lets the programs in dir import onced, and the packages in ONCED_NODE_MODULES. It creates links, which
// is faster than npm and pip. The tests in e2e/packaging use those.
func installClients(t *testing.T, dir string) {
	t.Helper()
	links := map[string]string{"node_modules/onced": rig.Root + "/clients/node", "onced.py": rig.Root + "/clients/python/onced.py"}
	if modules := os.Getenv("ONCED_NODE_MODULES"); modules != "" {
		packages, _ := filepath.Glob(filepath.Join(modules, "*"))
		for _, path := range packages {
			links["node_modules/"+filepath.Base(path)] = path
		}
	}
	if err := os.Mkdir(filepath.Join(dir, "node_modules"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, path := range links {
		target, err := filepath.Abs(path)
		if err == nil {
			err = os.Symlink(target, filepath.Join(dir, name))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
