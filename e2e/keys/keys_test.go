//go:build e2e

package keys

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
)

func complete(t *testing.T, api, key, body string) {
	t.Helper()
	token := rig.Reserve(t, api, key)
	rig.CallAPI(t, api, key, "complete", fmt.Sprintf(`{"token":%d,"response":{"status":201,"headers":[["Content-Type","text/plain"]],"body":%q}}`, token, body), nil)
}

func unknown(t *testing.T, api, key string) {
	t.Helper()
	rig.CallAPI(t, api, key, "complete", fmt.Sprintf(`{"token":%d,"outcome":"unknown"}`, rig.Reserve(t, api, key)), nil)
}

// record has some fields of a record's JSON.
type record struct {
	Key, Scope, State string
	Token             uint64
	Response          *struct {
		Status  int
		Headers [][]string
		Body    string
	}
}

// TestKeys runs all commands on keys, on one node and on three nodes. The first address in --nodes does not respond.
func TestKeys(t *testing.T) {
	t.Parallel()
	one := rig.StartNode(t, nil)
	three, nodes := rig.StartThree(t)
	for name, c := range map[string]struct{ api, nodes string }{
		"one node": {one.API, one.API},
		"three":    {nodes[1].API, "http://" + rig.FreeAddr(t) + "," + three},
	} {
		t.Run(name, func(t *testing.T) { testKeys(t, c.api, c.nodes) })
	}
}

func testKeys(t *testing.T, api, nodes string) {
	complete(t, api, "order/1 a", "charge ch_1\n")
	unknown(t, api, "order-2")
	unknown(t, api, "order-3")
	token := rig.Reserve(t, api, "order-4")

	got := rig.RunOK(t, nodes, "keys", "get", "order/1 a")
	rig.WantFields(t, got, "key order/1 a\ntenant default\nstate completed\nattempt 1\nfingerprint f\nresponse status 201, body of 12 bytes\nContent-Type: text/plain\ncharge ch_1")
	if strings.Contains(got, "lease") || !strings.Contains(got, "(in 23h59m)") {
		t.Errorf("wrong times in\n%s", got)
	}
	var rec record
	if err := json.Unmarshal([]byte(rig.RunOK(t, nodes, "keys", "get", "--stale", "--output", "json", "order-2")), &rec); err != nil || rec.State != "unknown" || rec.Key != "order-2" {
		t.Errorf("%+v, %v", rec, err)
	}

	rig.WantFields(t, rig.RunOK(t, nodes, "keys", "get", "order-2"), "state unknown\nnext ")

	got = rig.RunOK(t, nodes, "keys", "list")
	rig.WantFields(t, got, "KEY STATE SINCE (UTC) DETAILS\norder-2 unknown\norder-4 in_progress\norder/1 a succeeded\n4 records")
	if !strings.Contains(got, "the caller gave no reason") || !strings.Contains(got, "lease ends in 2") || !strings.Contains(got, "expires in 23h59m") {
		t.Errorf("wrong next events in\n%s", got)
	}
	rig.WantFields(t, rig.RunOK(t, nodes, "keys", "list", "--state", "unknown", "--prefix", "order-3"), "KEY SINCE (UTC) DETAILS\norder-3\n1 record")
	rig.WantFields(t, rig.RunOK(t, nodes, "keys", "list", "--prefix", "none"), "0 records")
	rig.WantFields(t, rig.RunOK(t, nodes, "keys", "list", "--tenant", "other"), "0 records")
	rig.WantFields(t, rig.RunOK(t, nodes, "keys", "list", "--scope=POST /x"), "0 records")
	rig.WantFields(t, rig.RunOK(t, nodes, "keys", "list", "--limit", "1"), "1 record. For more, use --all or --cursor ")

	response := filepath.Join(t.TempDir(), "response.json")
	if err := os.WriteFile(response, []byte(`{"status":200,"headers":[["A","b"]],"body":"found"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	rig.WantFields(t, rig.RunOK(t, nodes, "keys", "resolve", "--outcome", "completed", "--reason", "seen at the provider", "--response", response, "order-2"), "state completed")
	rig.WantFields(t, rig.RunOK(t, nodes, "keys", "get", "order-2"), "state completed\nresponse status 200, body of 5 bytes\nA: b\nfound")
	got = rig.RunOK(t, nodes, "keys", "resolve", "--outcome", "released", "--reason", "never arrived", "--output", "json", "order-3")
	if err := json.Unmarshal([]byte(got), &rec); err != nil || rec.State != "absent" {
		t.Errorf("%s, %v", got, err)
	}

	rig.WantFields(t, rig.RunOK(t, nodes, "keys", "list", "--digest", onced.ID{Tenant: "default", Key: "order-4"}.Digest()), "order-4 in_progress\n1 record")
	rig.Reserve(t, api, "order-2")
	rig.WantFields(t, rig.RunOK(t, nodes, "keys", "get", "order-2"), "replays 1 since\ndecision completed by anonymous")
	got, stderr, code := rig.Invoke(t, []string{"ONCED_NODES=" + nodes}, "keys", "get", "order-3")
	if code != rig.ExitFailed || !strings.Contains(got, "released by anonymous ") || !strings.Contains(got, ": never arrived\n") || !strings.Contains(stderr, "key_not_found") {
		t.Errorf("a released key: exit code %d, stderr %q, stdout\n%s", code, stderr, got)
	}

	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"get", "order-5"}, "key_not_found: there is no record of this key (check --tenant and --scope;"},
		{[]string{"forget", "order-4"}, "request_in_progress: "},
		{[]string{"resolve", "--outcome", "released", "--reason", "r", "order-4"}, "request_in_progress: "},
		{[]string{"resolve", "--outcome", "completed", "--status", "200", "--reason", "r", "order/1 a"}, "already_completed: "},
		{[]string{"list", "--cursor", "?"}, "invalid_request: "},
	} {
		stdout, stderr, code := rig.Invoke(t, []string{"ONCED_NODES=" + nodes}, append([]string{"keys"}, c.args...)...)
		if code != rig.ExitFailed || stdout != "" || !strings.HasPrefix(stderr, "onced: "+c.want) || strings.Count(stderr, "\n") != 1 {
			t.Errorf("%v: exit code %d, stdout %q, stderr %q", c.args, code, stdout, stderr)
		}
	}

	rig.RunOK(t, nodes, "keys", "resolve", "--outcome", "completed", "--status", "201", "--header", "X-A: a, b", "--header", "X-B:c:d", "--body", "by hand", "--reason", "r", "--force", "order-4")
	if err := json.Unmarshal([]byte(rig.RunOK(t, nodes, "keys", "get", "--output", "json", "order-4")), &rec); err != nil || rec.Token != token ||
		fmt.Sprint(*rec.Response) != "{201 [[X-A a, b] [X-B c:d]] by hand}" {
		t.Errorf("%+v, %v", rec, err)
	}
	rig.WantFields(t, rig.RunOK(t, nodes, "keys", "forget", "--reason", "asked for", "order-4"), "key order-4\nstate absent\nsummary The key is free")
	rig.Reserve(t, api, "order-4") // The key can be used again.
}

// TestReleaseTooEarly verifies that an operator cannot release a key while its operation may still be running, or after
// a newer attempt than the one that was checked.
func TestReleaseTooEarly(t *testing.T) {
	t.Parallel()
	node := rig.StartNode(t, nil)
	env := []string{"ONCED_NODES=" + node.API}
	release := []string{"keys", "resolve", "--outcome", "released", "--reason", "no charge"}
	unknown := func(key, reserve string) (token uint64) {
		var reserved struct{ Token uint64 }
		rig.CallAPI(t, node.API, key, "reserve", reserve, &reserved)
		rig.CallAPI(t, node.API, key, "complete", fmt.Sprintf(`{"token":%d,"outcome":"unknown"}`, reserved.Token), nil)
		return reserved.Token
	}
	unknown("slow", `{"fingerprint":"","timeout":"30s","probe_after":"1h"}`)
	stdout, stderr, code := rig.Invoke(t, env, append(release, "--yes")...)
	if code != rig.ExitDone || !strings.Contains(stderr, "skipped 1 key whose operation may still be running") {
		t.Errorf("many keys: exit code %d, %s%s", code, stdout, stderr)
	}
	_, stderr, code = rig.Invoke(t, env, append(release, "slow")...)
	if code != rig.ExitFailed || !strings.Contains(stderr, "the operation may still be running until") {
		t.Errorf("one key: exit code %d, %s", code, stderr)
	}
	rig.RunOK(t, node.API, append(release, "slow", "--force")...)

	checked := unknown("k", `{"fingerprint":""}`)
	if got := rig.RunOK(t, node.API, "keys", "get", "k"); !strings.Contains(got, fmt.Sprintf("onced keys resolve --if-token %d", checked)) {
		t.Errorf("no advice with the token %d:\n%s", checked, got)
	}
	latest := unknown("k", fmt.Sprintf(`{"fingerprint":"","takeover":%d}`, checked))
	_, stderr, code = rig.Invoke(t, env, append(release, "k", "--if-token", fmt.Sprint(checked))...)
	if code != rig.ExitFailed || !strings.Contains(stderr, "stale_token") {
		t.Errorf("an earlier attempt: exit code %d, %s", code, stderr)
	}
	rig.RunOK(t, node.API, append(release, "k", "--if-token", fmt.Sprint(latest))...)
}

func TestKeysWithoutNodes(t *testing.T) {
	t.Parallel()
	unused := "http://" + rig.FreeAddr(t) + ",http://" + rig.FreeAddr(t)
	start := time.Now()
	for _, args := range [][]string{{"get", "k"}, {"list"}, {"forget", "k"}, {"resolve", "--outcome", "released", "--reason", "r", "k"}} {
		stdout, stderr, code := rig.Invoke(t, []string{"ONCED_NODES=" + unused}, append([]string{"keys"}, args...)...)
		if code != rig.ExitFailed || stdout != "" || strings.Count(stderr, "\n") != 1 || strings.Count(stderr, "http://") != 2 {
			t.Errorf("%v: exit code %d, stdout %q, stderr %q", args, code, stdout, stderr)
		}
	}
	if took := time.Since(start); took > 20*time.Second {
		t.Errorf("the commands took %s", took)
	}
}

// TestListDuringWrites lists 250 keys in small pages while other keys are created and released. Each of the 250 must
// appear exactly once.
func TestListDuringWrites(t *testing.T) {
	t.Parallel()
	nodes, running := rig.StartThree(t)
	var writing sync.WaitGroup
	for w := range 10 {
		writing.Go(func() {
			for i := range 25 {
				complete(t, running[w%3].API, fmt.Sprintf("stays-%03d", w*25+i), "x")
			}
		})
	}
	writing.Wait()
	stop := make(chan struct{})
	for w := range 3 {
		writing.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				// These keys sort before, between, and after the 250.
				key := fmt.Sprintf("%s-%d-%d", []string{"goes", "stays-100", "zeta"}[i%3], w, i)
				token := rig.Reserve(t, running[w].API, key)
				rig.CallAPI(t, running[w].API, key, "release", fmt.Sprintf(`{"token":%d}`, token), nil)
			}
		})
	}
	for round := range 5 {
		for format, read := range map[string]func(string) []string{"json": keysOfJSON, "table": keysOfTable} {
			keys := read(rig.RunOK(t, nodes, "keys", "list", "--all", "--limit", "20", "--output", format))
			seen := map[string]int{}
			for _, key := range keys {
				seen[key]++
			}
			for i := range 250 {
				if key := fmt.Sprintf("stays-%03d", i); seen[key] != 1 {
					t.Errorf("round %d, %s: %s appears %d times", round, format, key, seen[key])
				}
			}
			if !slices.IsSorted(keys) {
				t.Errorf("round %d, %s: out of order", round, format)
			}
		}
	}
	close(stop)
	writing.Wait()
}

func keysOfJSON(out string) (keys []string) {
	var list struct {
		Records    []record
		NextCursor *string `json:"next_cursor"`
	}
	if json.Unmarshal([]byte(out), &list) != nil || list.NextCursor == nil || *list.NextCursor != "" {
		return nil
	}
	for _, rec := range list.Records {
		keys = append(keys, rec.Key)
	}
	return keys
}

func keysOfTable(out string) (keys []string) {
	for line := range strings.Lines(out) {
		if fields := strings.Fields(line); len(fields) > 4 && fields[1] != "STATE" {
			keys = append(keys, fields[0])
		}
	}
	return keys
}

func TestListCursor(t *testing.T) {
	t.Parallel()
	r := rig.StartNode(t, nil)
	for i := range 5 {
		complete(t, r.API, fmt.Sprintf("k%d", i), "x")
	}
	var keys []string
	for cursor, pages := "", 0; ; pages++ {
		var list struct {
			Records    []record
			NextCursor string `json:"next_cursor"`
		}
		args := []string{"keys", "list", "--limit", "2", "--output", "json"}
		if cursor != "" {
			args = append(args, "--cursor", cursor)
		}
		if err := json.Unmarshal([]byte(rig.RunOK(t, r.API, args...)), &list); err != nil || len(list.Records) > 2 || pages > 3 {
			t.Fatalf("%+v, %v", list, err)
		}
		for _, rec := range list.Records {
			keys = append(keys, rec.Key)
		}
		if cursor = list.NextCursor; cursor == "" {
			break
		}
	}
	if strings.Join(keys, " ") != "k0 k1 k2 k3 k4" {
		t.Error(keys)
	}
}
