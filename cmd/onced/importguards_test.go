package main

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/nodes"
	"github.com/onced/onced/lab/testenv"
)

// startCluster starts a node for each binary.
func startCluster(t *testing.T, binaries ...string) *nodes.Cluster {
	t.Helper()
	testenv.Processes(t)
	c, err := nodes.New(nodes.Options{Binary: binary, Dir: t.TempDir(), Count: len(binaries)})
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range c.Nodes {
		n.Binary = binaries[i]
	}
	t.Cleanup(func() { c.Kill() })
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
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
	c := startCluster(t, binary)
	source := ordersAt(t, c.URLs()[0], "")
	source.finish(guarded("acme", "paid", "POST /pay", "1"), http.StatusCreated)
	source.finish(guarded("acme", "declined", "POST /pay", "2"), http.StatusPaymentRequired)
	source.finish(guarded("acme", "allowed", "POST /pay", "3"), http.StatusCreated)
	source.run("keys", "allow", "--label=order=3", "--reason=r")
	source.finish(guarded("acme", "unknown", "POST /pay", "4"), 0)
	const odd = "é \"\\\u202e # 5"
	serial := func(tenant string) onced.ReserveRequest {
		r := guarded(tenant, "serial", "POST /refund", odd)
		r.Subject.OncePer, r.Subject.OneAtATime = onced.Guard{}, onced.Guard{Label: "order", AcrossAccounts: true}
		return r
	}
	source.finish(serial("acme"), 0)
	dir := t.TempDir()
	online, offline := filepath.Join(dir, "online"), filepath.Join(dir, "offline")
	source.run("export", online)
	piped := writeFile(t, source.run("export", "-", "--tenant=acme"))
	if err := c.Stop(); err != nil {
		t.Fatal(err)
	}
	source.run("export", offline, "--data-dir", c.Nodes[0].Data)
	wantFields(t, source.run("import", "jsonl", online, "--dry-run"), "label: order=1\nguard: once_per order, under the name POST /pay\ndeclined: yes\nallowed: an operator")

	running := []string{"import", "csv", writeFile(t, "key,status,response\nunknown,pending,\n"), "--for=middleware", "--account=acme"}
	for name, steps := range map[string][][]string{
		"file":              {{"import", "jsonl", online}},
		"standard output":   {{"import", "jsonl", piped}},
		"data directory":    {{"import", "jsonl", offline, "--report-repeats"}},
		"conversion before": {running, {"import", "jsonl", online}},
		"conversion after":  {{"import", "jsonl", online}, running},
	} {
		t.Run(name, func(t *testing.T) {
			o := ordersAt(t, startNode(t, nil).api, "")
			for _, args := range steps {
				o.run(args...)
			}
			for order, code := range map[string]onced.Code{"1": onced.CodeGuardDone, "2": "", "3": "", "4": onced.CodeGuardUnknown} {
				o.want(code, guarded("acme", "new", "POST /pay", order))
			}
			o.want(onced.CodeGuardUnknown, serial("globex"))
			o.wantListed("serial", "--label", "order="+odd)
		})
	}
}

func TestImportOfUnknownGuard(t *testing.T) {
	t.Parallel()
	upstream, _ := countingUpstream(t)
	node := startNode(t, nil, "--config", writeFile(t, routes(upstream, "POST /refund")+
		"    - {match: POST /charge, labels: {order: 'body:/order'}, once_per: order}\n"))
	waitForRoute(t, node.api, "")
	for guard, warns := range map[string]bool{
		`"name":"POST /charge"`: false, `"name":"POST /charges"`: true, `"name":"POST /charge","across_accounts":true`: true,
	} {
		line := fmt.Sprintf(`{"tenant":"acme","key":"k%d","response":{"status":201},"labels":{"id":7},"once_per":{"label":"id",%s}}`, len(guard), guard)
		stdout, stderr, code := invoke(t, nil, "import", "jsonl", writeFile(t, line), "--nodes", node.api, "--state-file", filepath.Join(t.TempDir(), "state"))
		if code != exitDone || strings.Contains(stderr, "no gateway has the guard") != warns {
			t.Errorf("%s: got the exit code %d, want a warning: %t\n%s%s", guard, code, warns, stdout, stderr)
		}
		corrected := writeFile(t, strings.Replace(line, guard, `"name":"POST /charge"`, 1))
		if s := ordersAt(t, node.api, ""); warns { // The record keeps its guard, so the import must not count it as present.
			s.fail("onced already has another", "import", "jsonl", corrected)
		} else {
			s.run("import", "jsonl", corrected)
		}
	}
}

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
	urls := startCluster(t, binary, old).URLs()
	file := writeFile(t, `{"tenant":"acme","key":"a","response":{"status":201},"labels":{"order":7},"once_per":{"label":"order","name":"pay"}}`)
	for _, url := range urls {
		s := shop{t: t, api: url}
		s.fail("upgrade all nodes", "import", "jsonl", file)
		if got := runOK(t, url, "keys", "list", "--all-tenants"); !strings.Contains(got, "0 records") {
			t.Errorf("the key was imported without its guard:\n%s", got)
		}
	}
	shop{t: t, api: urls[1]}.fail("too old to find keys by label", "keys", "list", "--label=7")
}
