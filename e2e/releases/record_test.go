//go:build e2e && linux

package releases

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

var toRecord = flag.String("record", "", "the commit of the release that TestRecord records")

// TestRecord runs a release, and saves its data and what it said about that data in testdata.
func TestRecord(t *testing.T) {
	testenv.Processes(t)
	if *toRecord == "" {
		testenv.NotInThisRun(t, "only -record COMMIT writes a recording")
	}
	r := release(*toRecord)
	if !slices.Contains(released, r) {
		t.Fatalf("add %s to the variable released first", r)
	}
	if r.since(withSetup) {
		recordSetup(t, r)
	}
	p, dir := r.build(t, r.source(t), clockAhead(t)...), t.TempDir()
	kinds := []string{"stopped", "killed", "snapshot", "restored", "cluster", "backup"}
	if r == first {
		kinds = append(kinds, "stopped-bolt", "killed-bolt")
	} else {
		kinds = append(kinds, "export")
	}
	if r.since(level8) {
		kinds = append(kinds, "killed-encrypted", "backup-encrypted")
	}
	t.Run("sites", func(t *testing.T) {
		for _, name := range kinds {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				record(t, r, p, filepath.Join(dir, name))
			})
		}
	})
	if !t.Failed() {
		pack(t, dir, r.archive())
	}
}

// recorder fills a site with data.
type recorder struct {
	*site
	report
	release release
	tenants []string
}

// record records one site. The name of its directory says how the data is saved.
func record(t *testing.T, r release, p programs, dir string) {
	kind, variant, _ := strings.Cut(filepath.Base(dir), "-")
	rec := &recorder{release: r}
	if kind == "cluster" {
		for i := range 3 { // The ports of FreeAddr and of outgoing connections are higher.
			rec.Peers = append(rec.Peers, fmt.Sprintf("127.83.%d.%d:9481", slices.Index(released, r), i+1))
		}
	}
	rec.site = newSite(t, p, dir, rec.Peers)
	rec.configure(variant)
	rec.startNodes()
	if kind == "export" { // The cluster that imports the file needs this one's time.
		rec.operate("backup", rec.path("backup"))
	}
	if r.since(level8) {
		rec.erase()
	}
	rec.useAPI("")
	rec.interrupt(kind)
	rec.useAPI("after a restart")
	rec.startFrontends()
	rec.usePayments()
	if r.since(level11) {
		rec.failPayments()
	}
	if r.since(level10) {
		rec.useOperations()
	}
	if r.since(level12) {
		rec.respondLate()
		rec.replaceToken()
		rec.startGap()
	}
	if r.since(level8) {
		rec.useFeatures()
	}
	if r != first {
		rec.useLaterFeatures()
	}
	rec.readRecords()
	if r != first {
		rec.operate("export", rec.path("export.jsonl"))
	}
	if kind == "backup" {
		rec.operate("backup", rec.path("backup"))
	}
	rec.killFrontends()
	for _, n := range rec.nodes {
		if kind == "killed" || kind == "snapshot" {
			n.Kill()
		}
		must(t, n.Stop(harness.StopTimeout))
	}
	if rec.has("backup") {
		must(t, os.RemoveAll(rec.path("n1")))
	}
	text, err := json.MarshalIndent(rec.report, "", "\t")
	must(t, err)
	write(t, rec.path("report.json"), string(text))
	t.Logf("%d records, %d requests, %d values", len(rec.Records), len(rec.Exchanges), len(rec.Values))
}

// configure writes the secrets, the tokens, and the configuration files. The files of each release in testdata/settings
// are appended to those of the earlier ones. variant is "", "encrypted", or a log store of the first release.
func (r *recorder) configure(variant string) {
	files := map[string]string{
		"cluster.secret": "9b2e51c7a04df8361e7c5a92d0b4f3687ac1e905d32f64b8\n",
		"gateway.secret": "  47d0e9a3b18c62f5d7409be1c3a85f26091db7e4c8a3f520\r\n",
		"jwt.secret":     jwtSecret,
	}
	for _, since := range released[:slices.Index(released, r.release)+1] {
		paths, err := filepath.Glob(filepath.Join("testdata/settings", string(since), "*"))
		must(r.T, err)
		for _, path := range paths {
			text, err := os.ReadFile(path)
			must(r.T, err)
			files[filepath.Base(path)] += string(text)
		}
	}
	if variant == "encrypted" {
		files[keyFile] = encryptionKey
	}
	roles := map[string]string{"client": "client", "gateway": "gateway", "operator": "operator,admin,backup"}
	if r.release == first {
		roles["operator"] = "operator"
		files["node.yaml"] += "log_store: " + cmp.Or(variant, "wal") + "\n"
	}
	for name, role := range roles {
		token, line, _ := strings.Cut(r.command("token", "new", "--tenant", "acme", "--role", role, "--name", name), "\n")
		files[name+".token"] = token
		files["tokens"] += line
	}
	for name, text := range files {
		write(r.T, r.path(name), text)
	}
	must(r.T, os.Mkdir(r.path("blobs"), 0o700))
}

// interrupt restarts a single node, so that its table has the earlier records, and only its log is sure to have the
// later ones. In a cluster, it stops one node, whose directory then lags behind.
func (r *recorder) interrupt(kind string) {
	r.noteTenants()
	backup := filepath.Join(r.TempDir(), "backup")
	switch kind {
	case "snapshot":
		r.fillLog()
	case "restored":
		r.operate("backup", backup)
	}
	must(r.T, r.nodes[len(r.nodes)-1].Stop(harness.StopTimeout))
	if kind == "restored" {
		must(r.T, os.RemoveAll(r.path("n1")))
		r.command("restore", backup, "--data-dir", r.path("n1"), "--node-id", "n1")
	}
	if kind != "cluster" {
		r.startNodes()
	}
	if kind == "restored" && r.release.since(level8) { // In the gap, new keys would wait for a lookup.
		r.operate("gap", "end", "--yes")
	}
}

// fillLog writes and deletes large responses, and waits until the node has taken a snapshot.
func (r *recorder) fillLog() {
	body := strings.Repeat("x", 1<<20)
	for range 65 { // A snapshot is due after 64 MiB.
		token := r.call(r.api("client", "", "POST /v1/keys/filler/reserve", `{"fingerprint":""}`))["token"]
		r.call(r.api("client", "", "POST /v1/keys/filler/complete", fmt.Sprintf(`{"token":%.0f,"response":{"status":200,"body":%q}}`, token, body)))
		r.call(r.api("operator", "", "DELETE /v1/keys/filler?reason=filler", ""))
	}
	eventually(r.T, func() error {
		if r.call(r.api("operator", "", "GET /v1/cluster", ""))["last_snapshot_index"] == 0.0 {
			return errors.New("the node has not taken a snapshot")
		}
		return nil
	})
}

// noteTenants finds the tenants in the metrics, because the first release cannot list them.
func (r *recorder) noteTenants() {
	metrics := r.send(r.api("operator", "", "GET /metrics", ""))
	for _, match := range regexp.MustCompile(`tenant="([^"]+)"`).FindAllSubmatch(metrics.Body, -1) {
		r.tenants = append(r.tenants, string(match[1]))
	}
}

// keep saves the response to a request that changes nothing.
func (r *recorder) keep(name string, req request) {
	r.Helper()
	charges := r.service.charges.Load()
	r.Exchanges = append(r.Exchanges, exchange{Name: name, Request: req, Response: r.send(req)})
	if r.service.charges.Load() != charges {
		r.Fatalf("the retry of %s reached the service: %s", name, req)
	}
}

// awaitTime waits until all short leases and retention periods that have begun are over.
func (r *recorder) awaitTime(d time.Duration) {
	key := "timer-" + rand.Text()
	r.call(r.api("client", "", "POST "+keyPath("", key, "/reserve"), fmt.Sprintf(`{"fingerprint":"","lease":"%s"}`, d)))
	eventually(r.T, func() error {
		if r.call(r.api("client", "", "GET "+keyPath("", key, ""), ""))["state"] != "unknown" {
			return errors.New("the lease has not expired")
		}
		return nil
	})
}

// useAPI creates a record in every state. continueOperations knows the keys running and checkpoint.
func (r *recorder) useAPI(scope string) {
	post := func(role, key, call, body string) request {
		return r.api(role, "", "POST "+keyPath(scope, key, call), body)
	}
	var keys []string
	reserve := func(key, options string) string {
		keys = append(keys, key)
		granted := r.call(post("client", key, "/reserve", `{"fingerprint":"v1",`+options+`}`))
		return fmt.Sprintf(`"token":%.0f`, granted["token"])
	}
	complete := func(key, options, response string) {
		r.call(post("client", key, "/complete", `{`+reserve(key, options)+`,`+response+`}`))
	}
	const long, short, receipt, unknown = `"lease":"24h"`, `"lease":"100ms"`, `"response":{"status":201,"body":"paid"}`, `"outcome":"unknown"`

	reserve("running", long+`,"owner":"worker-1","retention":"100h","tombstone":"200h"`)
	reserve("lapsed", short)
	checkpoint := reserve("checkpoint", long+`,"on_lapse":"retry"`)
	r.call(post("client", "checkpoint", "/renew", `{`+checkpoint+`,`+short+`,"checkpoint":{"step":2}}`))
	reserve("second-attempt", short+`,"on_lapse":"retry"`)
	complete("reported", long, unknown)
	complete("completed", `"retention":"9600h"`, `"response":{"status":201,"headers":[["b","2"],["A","é"],["b",""]],"body":"{\"é\":1}"}`)
	complete(`a/b "c", %`, long, `"response":{"status":204}`)
	complete("binary", long, `"response":{"status":200,"body_base64":"AP/+gA=="}`)
	complete("long-body", long, `"response":{"status":200,"body":"`+strings.Repeat("no refunds ", 2000)+`"}`)
	complete("omitted", long, `"response":{"status":200,"body_omitted":true,"reference":"s3://receipts/1"}`)
	complete("expired", `"retention":"1s","tombstone":"9600h"`, receipt)
	complete("gone", `"retention":"1s"`, receipt)
	complete("deleted", long, receipt)
	complete("settled", long, unknown)
	complete("settled-unused", long, unknown)
	r.call(post("client", "released", "/release", `{`+reserve("released", long)+`}`))
	r.call(post("client", "canceled", "/release", `{"owner":"worker-2"}`))
	r.call(post("operator", "settled", "/resolve", `{"outcome":"completed","reason":"found as ch_1",`+receipt+`}`))
	r.call(post("operator", "settled-unused", "/resolve", `{"outcome":"released","reason":"never arrived"}`))
	r.call(r.api("operator", "", "DELETE "+keyPath(scope, "deleted", "")+"&reason=test+order", ""))
	r.awaitTime(time.Second)
	complete("second-attempt", long, receipt)

	r.keep("canceled", post("client", "canceled", "/reserve", `{"fingerprint":"v1","owner":"worker-2"}`))
	r.keep("conflict", post("client", "completed", "/reserve", `{"fingerprint":"v2"}`))
	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		switch key {
		case "gone", "deleted", "released", "settled-unused":
			r.keep(key, r.api("client", "", "GET "+keyPath(scope, key, ""), ""))
		case "checkpoint": // A reserve would take over.
		default:
			r.keep(key, post("client", key, "/reserve", `{"fingerprint":"v1"}`))
		}
	}
}

// usePayments sends the payments. It then kills the gateways and the middleware, so that some stay unfinished, and
// records the retries.
func (r *recorder) usePayments() {
	all, firsts := payments(r.release), map[string]response{}
	for _, p := range all {
		firsts[p.name] = r.sendFirst(p.keyed(p.first))
		if p.second != nil {
			r.send(p.keyed(*p.second))
		}
	}
	r.awaitTime(time.Second) // Asynchronous operations end in the meantime.
	r.killFrontends()
	r.awaitTime(6 * time.Second)
	r.startFrontends()
	for _, p := range all {
		for _, retry := range p.retries {
			r.keep(p.name, p.keyed(retry))
		}
		if p.expect == sameResponse {
			r.keep(p.name, p.keyed(p.first))
		} else {
			r.Exchanges = append(r.Exchanges, exchange{p.name, p.keyed(p.first), p.expect, firsts[p.name]})
		}
		if p.next != nil {
			r.Exchanges = append(r.Exchanges, exchange{Name: p.name, Request: *p.next, Expect: runsAgain})
		}
	}
}

// sendFirst sends a request that must reach the service. It does not wait for the response if the service hangs.
func (r *recorder) sendFirst(req request) (got response) {
	r.Helper()
	charges := r.service.charges.Load()
	if slices.Contains(req.Header, "X-Then: hang") {
		go req.send(r.addrs[req.To])
	} else {
		got = r.send(req)
	}
	eventually(r.T, func() error {
		if r.service.charges.Load() == charges {
			return fmt.Errorf("%s did not reach the service: %s", req, got)
		}
		return nil
	})
	return got
}

// useLaterFeatures creates what the first release does not have.
func (r *recorder) useLaterFeatures() {
	for db, command := range [][]string{
		{"SET", "forever", "paid"},
		{"SET", "expiring", "paid", "NX", "EX", "86400"},
		{"SET", "\x00\xff key", "\x00\xff\r\n"},
		{"SET", "empty", ""},
		{"SET", "marker", "running", "NX", "EX", "86400"},
		{"SET", "settled", "running", "NX"},
		{"SET", "gone", "paid", "PX", "1"},
	} {
		r.askRedis(db, command...)
		r.Values = append(r.Values, value{DB: db, Key: []byte(command[1])})
	}
	r.call(r.api("operator", "", "POST /v1/import", `{"items":[
		{"tenant":"acme","key":"imported","fingerprint":"v1","response":{"status":201,"body":"paid"},"route":"POST /charge"},
		{"tenant":"acme","key":"imported-any","response":{"status":201,"body":"paid"},"request":"POST /charge","tombstone":"1h"},
		{"tenant":"acme","key":"imported-unknown","fingerprint":"v1","state":"unknown","unknown_reason":"was running","checkpoint":[1]},
		{"tenant":"acme","scope":"9","key":"imported","value":"paid","retention":"48h"}]}`))
	r.Values = append(r.Values, value{DB: 9, Key: []byte("imported")})
	r.awaitTime(time.Second)
	markers := r.api("operator", "", "GET /v1/redis/markers", "")
	marker := r.call(markers)["records"].([]any)[1].(object)
	r.call(r.api("operator", "", "POST /v1/redis/markers", fmt.Sprintf(
		`{"scope":%q,"key":%q,"token":%.0f,"outcome":"completed","value":"paid","reason":"found"}`, marker["scope"], marker["key"], marker["token"])))
	for i, v := range r.Values {
		r.Values[i].Reply = []byte(r.askRedis(v.DB, "GET", string(v.Key)))
	}
	r.keep("markers", markers)
	r.keep("decisions", r.api("operator", "", "GET /v1/decisions?all_tenants=true", ""))
	for _, key := range []string{"imported", "imported-unknown"} {
		r.keep(key, r.api("client", "", "POST "+keyPath("", key, "/reserve"), `{"fingerprint":"v1"}`))
	}
}

// readRecords reads all records, and takes the last token.
func (r *recorder) readRecords() {
	r.noteTenants()
	if r.release != first { // The metrics leave out the tenants of onced's own records.
		for _, rec := range r.list("") {
			r.tenants = append(r.tenants, rec["tenant"].(string))
		}
	}
	for _, tenant := range slices.Compact(slices.Sorted(slices.Values(r.tenants))) {
		for _, rec := range r.list(tenant) {
			r.Records = append(r.Records, r.call(r.get(rec)))
		}
	}
	created, err := time.Parse(time.RFC3339, r.Records[0]["created_at"].(string))
	if err != nil || time.Until(created) < ahead-24*time.Hour {
		r.Fatalf("the clock of %s is not ahead; record without -binaries", r.onced)
	}
	r.LastToken = r.call(r.api("client", "", "POST /v1/keys/last/reserve", `{"fingerprint":""}`))["token"].(float64)
	r.call(r.api("client", "", "POST /v1/keys/last/release", fmt.Sprintf(`{"token":%.0f}`, r.LastToken)))
}
