package install

import (
	"os/exec"
	"testing"
)

func TestUnits(t *testing.T) {
	if testing.Short() {
		t.Skip("not in this run: -short is set")
	}
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		t.Skip("systemd-analyze is missing; install the Debian package systemd")
	}
	for _, unit := range []string{"onced.service", "onced-gateway.service"} {
		h := host(t, t.TempDir())
		// The program of a unit must exist.
		h.run("sed 's|^ExecStart=/usr/bin/onced |ExecStart=/bin/true |' %q >%s", root(t)+"/deploy/"+unit, unit)
		// Any output is a failure, because some mistakes cause only a warning.
		h.expect("", "systemd-analyze verify --recursive-errors=no ./%s 2>&1", unit)
		// Without the first line, systemd gives up after five starts in ten seconds.
		h.expect("StartLimitIntervalSec=0\nRestart=always\nRestartPreventExitStatus=2", "grep -E '^(StartLimit.*|Restart|RestartPreventExitStatus)=' %s", unit)
		// The exposure ranges from 0 to 100. A service cannot get much lower if it uses the network.
		t.Log(h.run("systemd-analyze security --offline=true --threshold=16 ./%s | tail -n 1", unit))
	}
}
