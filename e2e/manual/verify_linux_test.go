//go:build e2e

package manual

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

func TestVerifyAsksOnTerminal(t *testing.T) {
	t.Parallel()
	testenv.Processes(t)
	for answer, sends := range map[string]bool{"yes": true, "no": false, "": false} {
		file, url, requests := rig.UntouchedService(t, verifiedLookup)
		keyboard, terminal := rig.OpenTerminal(t)
		if _, err := keyboard.WriteString(answer + "\n"); err != nil {
			t.Fatal(err)
		}
		cmd := exec.CommandContext(t.Context(), rig.Binary, "verify", "--config", file, url, "-H", "X-Account: a")
		cmd.Stdin, cmd.Env = terminal, rig.PlainEnv()
		out, _ := cmd.CombinedOutput()
		plan, _, asked := strings.Cut(string(out), "Type yes")
		if !asked || !strings.Contains(plan, "2 real operations") || !strings.Contains(plan, "POST "+url) || (requests.Load() > 0) != sends {
			t.Errorf("%q: %d requests\n%s", answer, requests.Load(), out)
		}
	}
}
