//go:build e2e && linux

package releases

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/lab/testenv"
)

// TestRecordings opens every recorded site with the current programs, and compares it with what its release reported.
func TestRecordings(t *testing.T) {
	testenv.Processes(t)
	for _, r := range released {
		t.Run(string(r), func(t *testing.T) {
			t.Parallel()
			dir := unpack(t, r.archive())
			sites, err := os.ReadDir(dir)
			must(t, err)
			for _, entry := range sites {
				t.Run(entry.Name(), func(t *testing.T) {
					t.Parallel()
					open(t, r, filepath.Join(dir, entry.Name())).check()
				})
			}
		})
	}
}

// opened is a recorded site that runs the current programs.
type opened struct {
	*site
	report
	release release
	// imported means that the data came from an export, which has no tokens, owners, leases, or decisions.
	imported bool
}

// open does what an operator does to use the data of a release, and starts the nodes.
func open(t *testing.T, r release, dir string) *opened {
	o := &opened{release: r, imported: filepath.Base(dir) == "export"}
	text, err := os.ReadFile(filepath.Join(dir, "report.json"))
	must(t, err)
	must(t, json.Unmarshal(text, &o.report))
	o.site = newSite(t, current(t), dir, o.Peers)
	switch {
	case o.has("backup"):
		o.command(o.withKeys("restore", o.path("backup"), "--data-dir", o.path("n1"), "--node-id", "n1")...)
	case r == first:
		o.migrate()
	}
	o.startNodes()
	if o.has("backup") { // Nothing ran after the backup. In the gap, unknown records would wait for an operator.
		o.operate("gap", "end", "--yes")
	}
	if o.has("backup") && !o.imported && r.since(level8) {
		o.confirmTokens()
	}
	if o.imported {
		o.operate("import", "jsonl", o.path("export.jsonl"))
	}
	if r != first || !o.has("backup") { // The migration has given the operator's token the role that this needs.
		o.operate("backup", filepath.Join(t.TempDir(), "backup"))
	}
	return o
}

// confirmTokens reactivates the suspended tokens. It then waits until the status no longer reports them, because a node
// refreshes that part of its status in the background.
func (o *opened) confirmTokens() {
	o.operate("token", "confirm", "--all")
	eventually(o.T, func() error {
		status := encode(o.call(o.api("operator", "", "GET /v1/cluster", "")))
		if bytes.Contains(status, []byte(admin.FindingSuspendedTokens)) {
			return fmt.Errorf("the status still reports suspended tokens: %s", status)
		}
		return nil
	})
}

// migrate checks that the nodes refuse their directories, and then migrates them.
func (o *opened) migrate() {
	o.spawnNodes()
	for i, n := range o.nodes {
		select {
		case <-n.Done():
		case <-time.After(timeout):
			o.Fatal("a node runs on a directory that is not migrated")
		}
		if n.ExitCode() == 0 || !strings.Contains(n.LogTail(5), "onced migrate") {
			o.Fatalf("the node ended with %v, and did not name onced migrate", n.Err())
		}
		o.command("migrate", "--data-dir", o.path(o.names()[i]), "--tokens-file", o.path("tokens"))
	}
}

// check first reads the data, then repeats the requests that change nothing, and then the others.
func (o *opened) check() {
	if !o.imported {
		o.checkRecords()
	}
	if o.peers != nil {
		o.checkChecksums()
	}
	if o.has("export.jsonl") {
		o.checkExport()
	}
	for _, v := range o.Values {
		if got := o.askRedis(v.DB, "GET", string(v.Key)); got != string(v.Reply) {
			o.Errorf("the value %q is %q, want %q", v.Key, got, v.Reply)
		}
	}
	if o.release.since(level8) {
		o.checkFeatures()
	}
	if o.release.since(level10) && !o.imported {
		o.checkRefusedAttempts()
	}
	o.service.recovered.Store(true)
	o.startFrontends()
	for _, e := range o.Exchanges {
		o.repeat(e)
	}
	if o.release.since(level10) {
		o.resumeOperations()
	}
	if !o.imported {
		o.continueOperations("")
		o.continueOperations("after a restart")
		if o.release.since(level8) {
			o.answerQuestion()
		}
	}
	if o.release.since(level10) {
		o.checkOperations()
		o.checkUnconfirmed()
	}
	o.checkNoDifference()
}

// checkNoDifference compares what the nodes store, and verifies that their own comparisons have found nothing.
func (o *opened) checkNoDifference() {
	o.operate("compare") // It fails if a key differs, or if a node is left out.
	if out := o.operate("incident", "clear"); !strings.Contains(out, "no incident") {
		o.Errorf("the cluster had an incident: %s", out)
	}
}

// checkChecksums compares the tables of a cluster. The release has written most of n1, but the current code has written the
// same entries to the node that lagged behind. The checksum covers the bytes of every row that an entry writes.
func (o *opened) checkChecksums() {
	series := regexp.MustCompile(`(?m)^onced_table_history.*`)
	eventually(o.T, func() error { // The nodes can be at different entries for a moment.
		var sums []string
		for _, n := range o.nodes {
			sums = append(sums, strings.Join(series.FindAllString(string(o.sendTo(n.api, o.api("operator", "", "GET /metrics", "")).Body), -1), " "))
		}
		if sums[0] == "" || len(slices.Compact(slices.Clone(sums))) > 1 {
			return fmt.Errorf("the tables of the nodes differ: %q", sums)
		}
		return nil
	})
}

// checkRecords checks that every node has the records of the report, and no others.
func (o *opened) checkRecords() {
	for _, old := range o.Records {
		expectKept(old)
		for i, n := range o.nodes {
			var rec any
			got := o.sendTo(n.api, o.get(old))
			must(o.T, json.Unmarshal(got.Body, &rec))
			if o.expectStop(old, rec); !contains(rec, old) {
				o.Errorf("%s has the record\n%.1000s\nwant\n%.1000s", o.names()[i], got.Body, encode(old))
			}
		}
	}
	if listed := o.list(""); len(listed) != len(o.Records) {
		o.Errorf("the list has %d records, want %d", len(listed), len(o.Records))
	}
}

// checkExport compares a new export with that of the release. It contains what the API does not show, such as tombstones.
func (o *opened) checkExport() {
	items := func(lines string) (all []object) {
		for line := range strings.Lines(lines) {
			var item object
			must(o.T, json.Unmarshal([]byte(line), &item))
			all = append(all, item)
		}
		return slices.DeleteFunc(all, isLock)
	}
	got, want := items(o.operate("export", "-")), items(o.read("export.jsonl"))
	if len(got) != len(want) {
		o.Fatalf("the export has %d items, want %d", len(got), len(want))
	}
	for i := range want {
		// A step of an unfinished operation has no end, so each export gives it the longest retention from that moment.
		// The cluster that has imported it has the time at which the recording began.
		isStep := want[i]["scope"] == "onced:step"
		if isStep && lifetime(want[i]) >= onced.MaxRetention && lifetime(got[i]) >= onced.MaxRetention-time.Hour {
			delete(want[i], "expires_at")
		}
		if isStep && o.imported && contains(want[i], object{"erased": true, "state": "unknown"}) { // It gets the time of its operation.
			delete(want[i], "created_at")
		}
		if routes, ok := want[i]["route_settings"].([]any); ok && o.has("backup") && !o.imported { // open has ended the gaps.
			for _, route := range routes {
				delete(route.(object), "gap")
			}
		}
		if expectKept(want[i]); !contains(got[i], want[i]) {
			o.Errorf("the export has\n%.1000s\nwant\n%.1000s", encode(got[i]), encode(want[i]))
		}
	}
}

// lifetime returns how long an exported record is kept after its completion, or 0 if it is not completed.
func lifetime(item object) time.Duration {
	from, _ := time.Parse(time.RFC3339, fmt.Sprint(item["completed_at"]))
	until, _ := time.Parse(time.RFC3339, fmt.Sprint(item["expires_at"]))
	return until.Sub(from)
}

// refused lists the requests of a release that are now invalid, with their error. They must never run again.
var refused = map[string]string{"padded-key": "idempotency_key_invalid"}

// repeat sends a recorded request again.
func (o *opened) repeat(e exchange) {
	if o.imported && slices.Contains([]string{"canceled", "decisions", "markers", "token"}, e.Name) {
		return
	}
	if e.Name == "gap" && o.has("backup") { // open has ended the gaps.
		return
	}
	before := o.service.charges.Load()
	got := o.send(e.Request)
	ok, charges := false, int64(0)
	want := e.Response.String()
	resumes := strings.HasPrefix(e.Name, "steps") && e.Expect == runsAgain
	if o.release.since(level10) && e.Name == "steps-lookup" { // The export has its steps, and the unknown one has a lookup.
		resumes = false
	}
	switch {
	case refused[e.Name] != "":
		ok, want = got.code() == refused[e.Name], refused[e.Name]
	case o.imported && (strings.Contains(e.Name, "running") || strings.HasPrefix(e.Name, "lapsed") || resumes):
		if want = "outcome_unknown"; e.Response.code() == "guard_in_progress" {
			want = "guard_outcome_unknown"
		}
		ok = got.code() == want
	case o.imported && e.Name == "form" && !bytes.HasPrefix(e.Request.Body, []byte("amount")): // Only the owner's tag ignores the order.
		ok, want = got.code() == "idempotency_conflict" || got.matches(e.Response), "a conflict or "+want
	case e.Expect == runsAgain:
		got = o.settled(e.Request.with("Prefer: wait=0")) // An asynchronous operation may still be running.
		ok, charges, want = got.Status == 201 && got.replayed(), 1, "a replay of the new attempt"
	case e.Expect == isFound:
		if e.Request.To == toMiddleware && got.code() == "request_in_progress" { // Its lookup runs in the background.
			got = o.settled(e.Request)
		}
		ok, want = got.replayed() && string(got.Body) == lookedUp, "a replay of "+lookedUp
	case e.Request.To == toAPI && e.Response.code() == "":
		var result, old any
		must(o.T, json.Unmarshal(e.Response.Body, &old))
		if fields, isObject := old.(object); isObject && o.imported {
			delete(fields, "owner")
		}
		ok = got.Status == e.Response.Status && json.Unmarshal(got.Body, &result) == nil && contains(result, old)
	case o.release == first && e.Request.Method == "GET" && e.Response.Status == 202: // It showed clients the token.
		ok = got.Status == 202 && strings.Contains(string(got.Body), `"state":"in_progress"`)
	case o.release == first && got.Header.Get("Vary") == "Accept-Encoding":
		ok = got.decoded().matches(e.Response.decoded())
	default:
		ok = got.matches(e.Response)
	}
	if n := o.service.charges.Load() - before; n != charges {
		o.Errorf("%s was charged %d times, want %d\n%s", e.Name, n, charges, e.Request)
	}
	if !ok {
		o.Errorf("%s\n%s\ngot  %s\nwant %s", e.Name, e.Request, got, want)
	}
}

// settled sends a request until its operation is no longer in progress.
func (o *opened) settled(r request) (got response) {
	eventually(o.T, func() error {
		if got = o.send(r); got.code() == "request_in_progress" {
			return fmt.Errorf("%s: %s", r, got)
		}
		return nil
	})
	return got
}

// continueOperations finishes two operations that the release has left, which shows the parts of their records that the
// API does not return.
func (o *opened) continueOperations(scope string) {
	post := func(key, call, body string) object {
		return o.call(o.api("client", "", "POST "+keyPath(scope, key, call), body))
	}
	next := post("checkpoint", "/reserve", `{"fingerprint":"v1"}`)
	if !contains(next, object{"attempt": 2.0, "checkpoint": object{"step": 2.0}}) || next["token"].(float64) <= o.LastToken {
		o.Errorf("the takeover is %s, want attempt 2, the checkpoint, and a token above %.0f", encode(next), o.LastToken)
	}

	old := o.Records[slices.IndexFunc(o.Records, func(rec object) bool {
		return contains(rec, object{"scope": scope, "key": "running", "owner": "worker-1"})
	})]
	post("running", "/complete", fmt.Sprintf(`{"token":%.0f,"response":{"status":200}}`, old["token"]))
	for line := range strings.Lines(o.operate("export", "-")) {
		var item struct {
			Scope, Key, Tombstone string
			CompletedAt           time.Time `json:"completed_at"`
			ExpiresAt             time.Time `json:"expires_at"`
		}
		must(o.T, json.Unmarshal([]byte(line), &item))
		tombstone, _ := time.ParseDuration(item.Tombstone) // Most items have none.
		if item.Scope == scope && item.Key == "running" && item.ExpiresAt.Sub(item.CompletedAt) == 100*time.Hour && tombstone == 200*time.Hour {
			return
		}
	}
	o.Errorf("the running operation in scope %q has lost its retention or its tombstone", scope)
}

func encode(v any) []byte {
	text, _ := json.Marshal(v) // It was decoded from JSON.
	return text
}
