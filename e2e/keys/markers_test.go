//go:build e2e

package keys

import (
	"context"
	"encoding/json"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/redistable"
)

// TestMarkers settles operations of the Redis port with the commands for records.
func TestMarkers(t *testing.T) {
	t.Parallel()
	node, err := cluster.Open(t.Context(), cluster.Config{NodeID: "n1", DataDir: t.TempDir(), ClusterAddr: rig.FreeAddr(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Shutdown(context.Background())
	api := httptest.NewServer(httpapi.New(httpapi.Config{Keeper: node, Markers: node, Cluster: node, Authenticator: httpapi.NoAuth{}}))
	defer api.Close()
	rig.WaitReady(t, api.URL)
	set := func(key string, lease time.Duration) {
		t.Helper()
		write := redistable.ValueWrite{Key: key, Action: redistable.SetValue, Data: []byte("?"), LeaseMs: lease.Milliseconds()}
		if _, err := node.WriteValues(t.Context(), redistable.WriteValuesRequest{Tenant: "default", Scope: "0", Writes: []redistable.ValueWrite{write}}); err != nil {
			t.Fatal(err)
		}
	}
	unknown(t, api.URL, "order-1")
	set("running", time.Hour)
	for _, key := range []string{"idem:1", "idem:2", "idem:3", "idem:4", "idem 5\n", "other"} {
		set(key, time.Millisecond)
	}
	for unknown := 0; unknown < 6; { // until the cluster's clock has advanced
		page, err := node.ListMarkers(t.Context(), onced.ListRequest{Tenant: "default", State: onced.StateUnknown})
		if err != nil {
			t.Fatal(err)
		}
		unknown = len(page.Records)
	}

	rig.WantFields(t, rig.RunOK(t, api.URL, "keys", "list"), `order-1 unknown
		KEY SCOPE ROUTE STATE SINCE (UTC) DETAILS
		idem%205%0A onced:redis:0 redis unknown
		running onced:redis:0 redis in_progress
		8 records`)
	page := rig.RunOK(t, api.URL, "keys", "list", "--state", "unknown", "--limit", "2")
	_, cursor, _ := strings.Cut(page, "--cursor ")
	rig.WantFields(t, rig.RunOK(t, api.URL, "keys", "list", "--state", "unknown", "--cursor", strings.TrimSpace(cursor)), "idem:1\nidem:4\nother\n5 records")
	list := rig.RunOK(t, api.URL, "keys", "list", "--state", "unknown", "--scope", "onced:redis:0", "--prefix", "idem:", "--output", "json")

	scope := []string{"--scope", "onced:redis:0"}
	run := func(want string, exit int, args ...string) {
		t.Helper()
		stdout, stderr, code := rig.Invoke(t, []string{"ONCED_NODES=" + api.URL}, append(append([]string{"keys"}, args...), scope...)...)
		if code != exit || !strings.Contains(stdout+stderr, want) {
			t.Errorf("%q: exit code %d, want %d and %q in\n%s%s", args, code, exit, want, stdout, stderr)
		}
	}
	const mayRun = "Applications may still be running the operations of the Redis port."
	released := []string{"resolve", "--outcome", "released", "--reason", "r", "--yes"}
	completed := []string{"resolve", "--outcome", "completed", "--reason", "r", "--yes"}
	run("onced keys resolve --if-token", rig.ExitDone, "get", "idem:1")
	run("key_not_found", rig.ExitFailed, "get", "idem:")
	run("--yes: required without a terminal", rig.ExitRefused, append(released[:5:5], "idem:1")...)
	run("it has another token", rig.ExitFailed, append(released, "idem:1", "--if-token", "1")...)
	run(mayRun, rig.ExitDone, append(released, "idem:1")...)
	run("key_not_found", rig.ExitFailed, "get", "idem:1")
	run("does not have the state unknown", rig.ExitFailed, append(released, "running")...)
	run("--value: required", rig.ExitRefused, append(completed, "idem:2", "--status", "200")...)
	run("1 settled", rig.ExitDone, append(completed, "idem:2", "--value", `{"status":201}`)...)
	run("with --force, the operation can run a second time", rig.ExitFailed, "forget", "running")
	run("The key is free", rig.ExitDone, "forget", "running", "--force")
	run("1 settled", rig.ExitDone, append(released, "idem%205%0A")...)

	// Of the four selected keys, two have been settled above. A response is for records, and a value for markers.
	file := rig.WriteFile(t, list)
	scope = nil
	run("No unknown keys match.", rig.ExitDone, append(completed, "--from", file, "--status", "200")...)
	run("2 settled, 2 changed in the meantime, 0 failed", rig.ExitDone, append(released, "--from", file)...)
	run("1 settled", rig.ExitDone, append(completed, "--status", "200")...)
	run("1 settled", rig.ExitDone, append(completed, "--value", "v")...)
	rig.WantFields(t, rig.RunOK(t, api.URL, "keys", "list"), "order-1 succeeded\n1 record")

	got, err := node.ReadValues(t.Context(), redistable.ReadValuesRequest{Tenant: "default", Scope: "0", Keys: []string{"idem:1", "idem:2", "other"}})
	if err != nil {
		t.Fatal(err)
	}
	if text, _ := json.Marshal(got.Values); got.Values[0] != nil || string(got.Values[1].Data) != `{"status":201}` || string(got.Values[2].Data) != "v" {
		t.Errorf("got the values %s", text)
	}
}
