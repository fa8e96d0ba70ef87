//go:build e2e

package manual

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

// TestPaymentHook runs the hook of docs/payments.md unchanged. The scenarios are in test/paymenthook.py, and the check
// shops runs the same hook in django-oscar.
func TestPaymentHook(t *testing.T) {
	testenv.Programs(t, "python3")
	t.Parallel()
	_, hook, _ := strings.Cut(rig.ReadFile(t, rig.Root+"/docs/payments.md"), "\n## Payment hooks\n")
	_, hook, _ = strings.Cut(hook, "```python\n")
	hook, _, _ = strings.Cut(hook, "```")

	scenarios := exec.CommandContext(t.Context(), "python3", "-B", "test/paymenthook.py")
	scenarios.Env = append(rig.PlainEnv(), "HOOK="+hook, "PYTHONPATH="+rig.Root+"/clients/python", "ONCED_NODES="+rig.StartNode(t, nil).API)
	if out, err := scenarios.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
