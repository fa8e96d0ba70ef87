//go:build e2e

package cli

import (
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestVerifyKeepsTheNameInJSON(t *testing.T) {
	file := rig.WriteFile(t, rig.ReadFile(t, rig.Root+"/examples/go/onced.yaml"))
	text, _, _ := rig.Invoke(t, nil, "verify", "--config", file)
	rig.WantFields(t, text, "account ok accounts come from header:X-Account")
	if report, _, _ := rig.Invoke(t, nil, "verify", "--config", file, "--output", "json"); !strings.Contains(report, `"tenant"`) {
		t.Errorf("no check has the released name:\n%s", report)
	}
}
