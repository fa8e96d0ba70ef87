//go:build e2e

package transfer

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// startCluster starts one node.
func startCluster(t *testing.T) *harness.Cluster {
	t.Helper()
	testenv.Processes(t)
	c, err := harness.NewCluster(harness.ClusterOptions{Binary: rig.Binary, Dir: t.TempDir(), Count: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Kill() })
	ctx, cancel := context.WithTimeout(t.Context(), rig.Timeout)
	defer cancel()
	if err = c.Start(); err == nil {
		err = c.WaitReady(ctx)
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestTransferGuards exports guarded keys in each way, and imports them before and after a conversion that has no labels.
func TestTransferGuards(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	source := rig.OrdersAt(t, c.URLs()[0], "")
	source.Finish(rig.Guarded("acme", "paid", "POST /pay", "1"), http.StatusCreated)
	source.Finish(rig.Guarded("acme", "declined", "POST /pay", "2"), http.StatusPaymentRequired)
	source.Finish(rig.Guarded("acme", "allowed", "POST /pay", "3"), http.StatusCreated)
	source.Run("keys", "allow", "--label=order=3", "--reason=r")
	source.Finish(rig.Guarded("acme", "unknown", "POST /pay", "4"), 0)
	const odd = "é \"\\\u202e # 5"
	serial := func(tenant string) onced.ReserveRequest {
		r := rig.Guarded(tenant, "serial", "POST /refund", odd)
		r.Subject.OncePer, r.Subject.OneAtATime = onced.Guard{}, onced.Guard{Label: "order", AcrossAccounts: true}
		return r
	}
	source.Finish(serial("acme"), 0)
	dir := t.TempDir()
	online, offline := filepath.Join(dir, "online"), filepath.Join(dir, "offline")
	source.Run("export", online)
	piped := rig.WriteFile(t, source.Run("export", "-", "--tenant=acme"))
	if err := c.Stop(); err != nil {
		t.Fatal(err)
	}
	source.Run("export", offline, "--data-dir", c.Nodes[0].Data)
	rig.WantFields(t, source.Run("import", "jsonl", online, "--dry-run"), "label: order=1\nguard: once_per order, under the name POST /pay\nstanding: It counts as declined\nstanding: An operator allowed")

	running := []string{"import", "csv", rig.WriteFile(t, "key,status,response\nunknown,pending,\n"), "--for=middleware", "--scope=", "--account=acme"}
	for name, steps := range map[string][][]string{
		"file":              {{"import", "jsonl", online}},
		"standard output":   {{"import", "jsonl", piped}},
		"data directory":    {{"import", "jsonl", offline, "--report-repeats"}},
		"conversion before": {running, {"import", "jsonl", online}},
		"conversion after":  {{"import", "jsonl", online}, running},
	} {
		t.Run(name, func(t *testing.T) {
			o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
			for _, args := range steps {
				o.Run(args...)
			}
			for order, code := range map[string]onced.Code{"1": onced.CodeGuardDone, "2": "", "3": "", "4": onced.CodeGuardUnknown} {
				o.Want(code, rig.Guarded("acme", "new", "POST /pay", order))
			}
			o.Want(onced.CodeGuardUnknown, serial("globex"))
			o.WantListed("serial", "--label", "order="+odd)
		})
	}
}

func TestImportOfUnknownGuard(t *testing.T) {
	t.Parallel()
	upstream, _ := rig.CountingUpstream(t)
	node := rig.StartNode(t, nil, "--config", rig.WriteFile(t, rig.RouteConfig(upstream, "POST /refund")+
		"    - {match: POST /charge, labels: {order: 'body:/order'}, once_per: order}\n"))
	rig.WaitForRoute(t, node.API, "")
	for guard, warns := range map[string]bool{
		`"name":"POST /charge"`: false, `"name":"POST /charges"`: true, `"name":"POST /charge","across_accounts":true`: true,
	} {
		line := fmt.Sprintf(`{"tenant":"acme","key":"k%d","response":{"status":201},"labels":{"id":7},"once_per":{"label":"id",%s}}`, len(guard), guard)
		stdout, stderr, code := rig.Invoke(t, nil, "import", "jsonl", rig.WriteFile(t, line), "--nodes", node.API, "--state-file", filepath.Join(t.TempDir(), "state"))
		if code != rig.ExitDone || strings.Contains(stderr, "no gateway has the guard") != warns {
			t.Errorf("%s: got the exit code %d, want a warning: %t\n%s%s", guard, code, warns, stdout, stderr)
		}
		corrected := rig.WriteFile(t, strings.Replace(line, guard, `"name":"POST /charge"`, 1))
		if s := rig.OrdersAt(t, node.API, ""); warns { // The record keeps its guard, so the import must not count it as present.
			s.Fail("onced already has another", "import", "jsonl", corrected)
		} else {
			s.Run("import", "jsonl", corrected)
		}
	}
}
