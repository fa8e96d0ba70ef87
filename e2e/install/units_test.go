//go:build e2e

package install

import (
	"testing"

	"github.com/onced/onced/lab/testenv"
)

func TestUnits(t *testing.T) {
	testenv.Programs(t, "systemd-analyze")
	verifyUnits(t, root(t)+"/deploy", "onced.service", "onced-gateway.service")
}

// verifyUnits checks the syntax, the restart policy, and the hardening of units in a directory.
func verifyUnits(t *testing.T, dir string, units ...string) {
	for _, unit := range units {
		h := host(t, t.TempDir())
		// The program of a unit must exist.
		h.run("sed 's|^ExecStart=/usr/bin/onced |ExecStart=/bin/true |' %q >%s", dir+"/"+unit, unit)
		// Any output is a failure, because some mistakes cause only a warning.
		h.expect("", "systemd-analyze verify --recursive-errors=no ./%s 2>&1", unit)
		// Without the first line, systemd gives up after five starts in ten seconds.
		h.expect("StartLimitIntervalSec=0\nRestart=always\nRestartPreventExitStatus=2", "grep -E '^(StartLimit.*|Restart|RestartPreventExitStatus)=' %s", unit)
		// The exposure ranges from 0 to 100. A service cannot get much lower if it uses the network.
		t.Log(h.run("systemd-analyze security --offline=true --threshold=16 ./%s | tail -n 1", unit))
	}
}
