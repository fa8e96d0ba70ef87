//go:build e2e

package transfer

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
)

// TestMovedGuardKeepsItsName imports a paid order into a node whose gateway has given the guard another name.
func TestMovedGuardKeepsItsName(t *testing.T) {
	t.Parallel()
	upstream, charges := rig.CountingUpstream(t)
	start := func(guard string) *rig.Process {
		node := rig.StartNode(t, nil, "--config", rig.WriteFile(t, rig.RouteConfig(upstream, "POST /refund")+
			"    - {match: POST /charge, labels: {order: 'header:X-Order'}, once_per: "+guard+"}\n"))
		rig.WaitForRoute(t, node.API, "")
		return node
	}
	pay := func(node *rig.Process, key string, want int) {
		t.Helper()
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, node.Gateway+"/charge", nil)
		request.Header = http.Header{"X-Account": {"acme"}, "X-Order": {"7"}, "Idempotency-Key": {key}}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		if response.Body.Close(); response.StatusCode != want || charges.Load() != 1 {
			t.Fatalf("%s: got the status %d and %d charges, want %d and 1", key, response.StatusCode, charges.Load(), want)
		}
	}
	source := start("order")
	pay(source, "first", http.StatusCreated)
	file := rig.WriteFile(t, rig.OrdersAt(t, source.API, "").Run("export", "-"))

	for guard, want := range map[string]int{"order": http.StatusConflict, "{label: order, name: pay}": http.StatusServiceUnavailable} {
		target := start(guard)
		stdout, stderr, code := rig.Invoke(t, nil, "import", "jsonl", file, "--nodes", target.API, "--state-file", filepath.Join(t.TempDir(), "state"))
		if code != rig.ExitDone || strings.Contains(stderr, "has other settings here than in the export (once_per)") != (guard != "order") {
			t.Errorf("%s: got the exit code %d\n%s%s", guard, code, stdout, stderr)
		}
		pay(target, "second", want)
	}
}

// TestExportKeepsTheGapOfARoute moves a restored cluster, which has no keys of its route.
func TestExportKeepsTheGapOfARoute(t *testing.T) {
	t.Parallel()
	upstream, _ := rig.CountingUpstream(t)
	node := rig.StartNode(t, nil, "--config", rig.WriteFile(t, rig.RouteConfig(upstream, "POST /charge")))
	rig.WaitForRoute(t, node.API, "")
	backup, dir := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	rig.WantOutput(t, nil, "backup --nodes "+node.API+" "+backup, rig.ExitDone)
	rig.WantOutput(t, nil, "restore --node-id n1 --data-dir "+dir+" "+backup, rig.ExitDone)
	restored := rig.StartNode(t, nil, "--data-dir", dir)
	rig.Reserve(t, restored.API, "k")
	lines, stderr, _ := rig.Invoke(t, nil, "export", "-", "--nodes", restored.API)
	if !strings.Contains(stderr, "middleware does not look up the missing keys") {
		t.Errorf("the export does not warn about the gap: %s", stderr)
	}
	target := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	target.Run("import", "jsonl", rig.WriteFile(t, lines))
	rig.WantOutput(t, nil, "status --nodes "+target.API, rig.ExitDone, `a gap in its keys, and no lookup protects the route "POST /charge"`)
}

// TestImportErasesRestoredContent restores a backup from before an erasure, and imports a later export.
func TestImportErasesRestoredContent(t *testing.T) {
	t.Parallel()
	node := rig.StartNode(t, nil, "--redis-addr", "127.0.0.1:0")
	source, paid := rig.OrdersAt(t, node.API, ""), rig.Guarded("acme", "paid", "POST /pay", rig.CardNumber)
	paid.Request = "POST /pay/" + rig.CardNumber
	source.Finish(paid, http.StatusCreated)
	source.Run("keys", "allow", "--label=order="+rig.CardNumber, "--reason=r") // Its decision has the request.
	redis := rig.DialRedis(t, node, nil)
	redis.Want("AUTH acme anything", "+OK")
	redis.Want("SET k "+rig.CardNumber, "+OK")
	backup, dir := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	rig.WantOutput(t, nil, "backup --nodes "+node.API+" "+backup, rig.ExitDone)
	source.Run("keys", "erase", "--everything", "--tenant=acme", "--reason=r", "--yes")
	file := rig.WriteFile(t, source.Run("export", "-"))

	rig.WantOutput(t, nil, "restore --node-id n1 --data-dir "+dir+" "+backup, rig.ExitDone)
	target := rig.OrdersAt(t, rig.StartNode(t, nil, "--data-dir", dir).API, "")
	content := func() string {
		_, decisions := rig.Request(t, "GET", target.API+"/v1/decisions?all_tenants=true", "", "")
		return decisions + target.Run("export", "-")
	}
	if got := content(); strings.Count(got, rig.CardNumber) < 4 {
		t.Fatalf("the backup lacks content:\n%s", got)
	}
	target.Run("import", "jsonl", file)
	if got := content(); strings.Contains(got, rig.CardNumber) {
		t.Errorf("erased content is back:\n%s", got)
	}
	target.Want(onced.CodeConflict, onced.ReserveRequest{ID: paid.ID, Fingerprint: "another"})
}
