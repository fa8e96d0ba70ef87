package main

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced"
)

// TestMovedGuardKeepsItsName imports a paid order into a node whose gateway has given the guard another name.
func TestMovedGuardKeepsItsName(t *testing.T) {
	t.Parallel()
	upstream, charges := countingUpstream(t)
	start := func(guard string) *process {
		node := startNode(t, nil, "--config", writeFile(t, routes(upstream, "POST /refund")+
			"    - {match: POST /charge, labels: {order: 'header:X-Order'}, once_per: "+guard+"}\n"))
		waitForRoute(t, node.api, "")
		return node
	}
	pay := func(node *process, key string, want int) {
		t.Helper()
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, node.gateway+"/charge", nil)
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
	file := writeFile(t, ordersAt(t, source.api, "").run("export", "-"))

	for guard, want := range map[string]int{"order": http.StatusConflict, "{label: order, name: pay}": http.StatusServiceUnavailable} {
		target := start(guard)
		stdout, stderr, code := invoke(t, nil, "import", "jsonl", file, "--nodes", target.api, "--state-file", filepath.Join(t.TempDir(), "state"))
		if code != exitDone || strings.Contains(stderr, "has other settings here than in the export (once_per)") != (guard != "order") {
			t.Errorf("%s: got the exit code %d\n%s%s", guard, code, stdout, stderr)
		}
		pay(target, "second", want)
	}
}

// TestExportKeepsTheGapOfARoute moves a restored cluster, which has no keys of its route.
func TestExportKeepsTheGapOfARoute(t *testing.T) {
	t.Parallel()
	upstream, _ := countingUpstream(t)
	node := startNode(t, nil, "--config", writeFile(t, routes(upstream, "POST /charge")))
	waitForRoute(t, node.api, "")
	backup, dir := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	wantOutput(t, nil, "backup --nodes "+node.api+" "+backup, exitDone)
	wantOutput(t, nil, "restore --node-id n1 --data-dir "+dir+" "+backup, exitDone)
	restored := startNode(t, nil, "--data-dir", dir)
	reserve(t, restored.api, "k")
	lines, stderr, _ := invoke(t, nil, "export", "-", "--nodes", restored.api)
	if !strings.Contains(stderr, "middleware does not look up the missing keys") {
		t.Errorf("the export does not warn about the gap: %s", stderr)
	}
	target := ordersAt(t, startNode(t, nil).api, "")
	target.run("import", "jsonl", writeFile(t, lines))
	wantOutput(t, nil, "status --nodes "+target.api, exitDone, `a gap in its keys, and no lookup protects the route "POST /charge"`)
}

// TestImportErasesRestoredContent restores a backup from before an erasure, and imports a later export.
func TestImportErasesRestoredContent(t *testing.T) {
	t.Parallel()
	node := startNode(t, nil, "--redis-addr", "127.0.0.1:0")
	source, paid := ordersAt(t, node.api, ""), guarded("acme", "paid", "POST /pay", cardNumber)
	paid.Request = "POST /pay/" + cardNumber
	source.finish(paid, http.StatusCreated)
	source.run("keys", "allow", "--label=order="+cardNumber, "--reason=r") // Its decision has the request.
	redis := dialRedis(t, node, nil)
	redis.want("AUTH acme anything", "+OK")
	redis.want("SET k "+cardNumber, "+OK")
	backup, dir := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	wantOutput(t, nil, "backup --nodes "+node.api+" "+backup, exitDone)
	source.run("keys", "erase", "--everything", "--tenant=acme", "--reason=r", "--yes")
	file := writeFile(t, source.run("export", "-"))

	wantOutput(t, nil, "restore --node-id n1 --data-dir "+dir+" "+backup, exitDone)
	target := ordersAt(t, startNode(t, nil, "--data-dir", dir).api, "")
	content := func() string {
		_, decisions := request(t, "GET", target.api+"/v1/decisions?all_tenants=true", "", "")
		return decisions + target.run("export", "-")
	}
	if got := content(); strings.Count(got, cardNumber) < 4 {
		t.Fatalf("the backup lacks content:\n%s", got)
	}
	target.run("import", "jsonl", file)
	if got := content(); strings.Contains(got, cardNumber) {
		t.Errorf("erased content is back:\n%s", got)
	}
	target.want(onced.CodeConflict, onced.ReserveRequest{ID: paid.ID, Fingerprint: "another"})
}
