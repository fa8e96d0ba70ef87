//go:build e2e

package transfer

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
)

// restoredShop is a node with a gateway that was restored from a backup.
type restoredShop struct {
	t      *testing.T
	node   *rig.Process
	config string
	export string // of the node before the restore
	posts  atomic.Int64
}

// restoreShop pays the order "kept" before the backup, and calls lose between that and the export. The service's lookup finds
// three keys, but only after the restore.
func restoreShop(t *testing.T, routeOptions string, lose func(*restoredShop)) *restoredShop {
	s, dir := &restoredShop{t: t}, t.TempDir()
	var restored atomic.Bool
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		key, isLookup := strings.CutPrefix(r.URL.Path, "/lookup/")
		switch {
		case r.Method == http.MethodPost:
			s.posts.Add(1)
			io.WriteString(w, "done")
		case !isLookup:
			io.WriteString(w, `{"status":"unpaid"}`)
		case !restored.Load() || !slices.Contains([]string{"found", "found-other-text", "found-by-order"}, key):
			w.WriteHeader(http.StatusNotFound)
		case key == "found-other-text":
			io.WriteString(w, "it is done")
		default:
			io.WriteString(w, "done")
		}
	}))
	t.Cleanup(service.Close)
	s.config, s.export = rig.WriteFile(t, rig.RouteConfig(service.URL, "POST /plain")+routeOptions), filepath.Join(dir, "export")
	s.node = rig.StartNode(t, nil, "--config", s.config)
	rig.WaitForRoute(t, s.node.API, "")
	s.post("/charge?order=kept", "kept", "done", 1)
	s.run(rig.ExitDone, "backup "+dir+"/backup")
	lose(s)
	s.run(rig.ExitDone, "export "+s.export)
	s.node.Signal(t, syscall.SIGTERM)
	s.node.Exit(t)
	rig.WantOutput(t, nil, fmt.Sprintf("restore --data-dir %[1]s/data --node-id n1 %[1]s/backup", dir), rig.ExitDone)
	restored.Store(true)
	s.node = rig.StartNode(t, nil, "--config", s.config, "--data-dir", dir+"/data")
	return s
}

// run runs a command, and returns all of its output.
func (s *restoredShop) run(code int, command string, texts ...string) string {
	s.t.Helper()
	stdout, stderr, got := rig.Invoke(s.t, []string{"ONCED_NODES=" + s.node.API}, strings.Fields(command)...)
	if got != code {
		s.t.Fatalf("onced %s: got the exit code %d, want %d:\n%s%s", command, got, code, stdout, stderr)
	}
	for _, text := range texts {
		if !strings.Contains(stdout+stderr, text) {
			s.t.Errorf("onced %s: missing %q in:\n%s%s", command, text, stdout, stderr)
		}
	}
	return stdout + stderr
}

// post sends a request, and checks a part of its response and how often it has reached the service.
func (s *restoredShop) post(path, key, want string, runs int64) {
	s.t.Helper()
	before := s.posts.Load()
	if _, body, _ := rig.PostWithKey(s.t, s.node.Gateway+path, key); !strings.Contains(body, want) || s.posts.Load()-before != runs {
		s.t.Errorf("%s with the key %s ran %d times and got %s; want %d and %s", path, key, s.posts.Load()-before, body, runs, want)
	}
}

// TestImportTableAfterRestore follows the advice of onced status, first without the labels.
func TestImportTableAfterRestore(t *testing.T) {
	t.Parallel()
	s := restoreShop(t, `    - {match: POST /charge, labels: {order: "query:order"}, once_per: order}
    - {match: POST /refund, labels: {order: "query:order"}, one_at_a_time: order}
    - {match: "POST /pay/{id}", pays: {order: ["header:X-Account", "path:id"], lookup: "GET /orders/{id}"}}
`, func(s *restoredShop) { s.post("/charge?order=1", "paid", "done", 1) })
	const table = `id,key,response,status,method,path,order
1,paid,done,200,POST,/charge,1
2,declined,no,402,POST,/charge,2
3,running,,,POST,/refund,3
4,payment,done,200,POST,/pay/4,
`
	command := "import csv --for gateway --account acme --config " + s.config + " "
	without := command + rig.WriteFile(t, strings.Replace(table, ",order\n", ",number\n", 1))
	for _, flag := range []string{" --dry-run", ""} {
		s.run(rig.ExitDone, without+flag, `warning: the guards of the route "POST /charge" are blind to 1 of the entries`, `"POST /refund" are blind`,
			"the column order", `ignores the columns ["id" "number"]`)
	}
	if out := s.run(rig.ExitDone, command+rig.WriteFile(t, table), "3 updated, 1 already present"); strings.Contains(out, "warning") {
		t.Errorf("the import with labels warns:\n%s", out)
	}
	s.post("/charge?order=1", "new-1", "guard_already_done", 0)
	s.post("/charge?order=1", "paid", "done", 0)
	s.post("/charge?order=2", "new-2", "done", 1)
	s.post("/refund?order=3", "new-3", "guard_outcome_unknown", 0)
	s.run(rig.ExitDone, "keys get --tenant acme payment", "order=acme/4", "pays order")

	// The service's row for a key of the backup is a little younger, and must not replace the record that has the guard.
	younger := rig.WriteFile(t, "key,response,status,method,path,created_at\nkept,done,200,POST,/charge,"+time.Now().Format(time.RFC3339Nano)+"\n")
	rig.Invoke(t, []string{"ONCED_NODES=" + s.node.API}, strings.Fields(command+younger)...)
	s.post("/charge?order=kept", "new-4", "guard_already_done", 0)

	stale := rig.WriteFile(t, rig.RouteConfig("http://127.0.0.1:1", "POST /charge"))
	row := rig.WriteFile(t, "key,response\nk,\n")
	s.run(rig.ExitDone, "import csv --for gateway --account acme --config "+stale+" "+row, "warning: the gateways have a guard on")
	s.run(rig.ExitDone, "import csv --for middleware --scope= --account acme --dry-run "+row, "if your middleware has a guard")
}

func TestReportRepeatsAfterRestore(t *testing.T) {
	t.Parallel()
	const lookup = `on_unknown: lookup, lookup: "GET /lookup/{key}", lookup_by_account: true`
	s := restoreShop(t, `    - {match: POST /charge, labels: {order: "query:order"}, once_per: order}
    - {match: POST /book, labels: {order: "query:order"}, once_per: order, `+lookup+`}
`, func(s *restoredShop) {
		s.post("/charge?order=twice", "first", "done", 1)
		s.post("/charge?order=once", "only", "done", 1)
		s.post("/plain", "again", "done", 1)
		s.post("/book?order=1", "found", "done", 1)
		s.post("/book?order=2", "found-other-text", "done", 1)
		s.post("/book?order=3", "lost", "done", 1)
	})
	s.post("/charge?order=twice", "second", "done", 1)
	s.post("/charge?order=new", "later", "done", 1)
	s.post("/plain", "again", "done", 1)
	s.post("/book?order=1", "found", "done", 0)
	s.post("/book?order=2", "found-other-text", "it is done", 0)
	s.post("/book?order=3", "found-by-order", "done", 0)
	for range 2 {
		out := s.run(rig.ExitFailed, "import jsonl --report-repeats "+s.export, "0 failed",
			`repeated: order=twice has two keys: tenant acme, scope "", key "first"`, `key "second"`, `repeated: tenant acme, scope "", key "again"`)
		if strings.Count(out, "repeated:") != 2 {
			t.Errorf("want two repeats in:\n%s", out)
		}
	}
}
