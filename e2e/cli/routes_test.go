//go:build e2e

package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
)

func wantMetrics(t *testing.T, api, token string, lines ...string) {
	t.Helper()
	_, text := rig.Request(t, http.MethodGet, api+"/metrics", token, "")
	for _, line := range lines {
		if !strings.Contains(text, "\n"+line+"\n") {
			t.Errorf("the metrics lack %s", line)
		}
	}
}

// TestAcceptAndEndGap changes the scope of a route without a lookup, and checks that the commands tell the truth.
func TestAcceptAndEndGap(t *testing.T) {
	t.Parallel()
	upstream, charges := rig.CountingUpstream(t)
	token, operatorLine := rig.NewToken(t, "ops", tokens.RoleOperator)
	admin, adminLine := rig.NewToken(t, "root", tokens.RoleAdmin)
	settings := strings.Replace(rig.RouteConfig(upstream, "POST /charge"), "gateway:", "gateway:\n  service: payments", 1)
	file := rig.WriteFile(t, settings)
	node := rig.StartNode(t, nil, "--config", file, "--tokens-file", rig.WriteFile(t, operatorLine+adminLine),
		"--gateway-secret-file", rig.WriteFile(t, "5c1f0b6e9d3a4782b1e6c09f7a2d8354"))
	env, asAdmin := []string{"ONCED_NODES=" + node.API, "ONCED_TOKEN=" + token}, []string{"ONCED_NODES=" + node.API, "ONCED_TOKEN=" + admin}
	rig.WaitForRoute(t, node.API, token)
	sendCharge(t, node.Gateway, "acme", "k", "{}").want(t, "first request", 201, "false")
	rig.WantOutput(t, env, "routes accept --yes", rig.ExitRefused, "nothing to accept")
	rig.WantOutput(t, env, "gap end --yes", rig.ExitRefused, "nothing to end")

	if err := os.WriteFile(file, []byte(settings+"      scope: route\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	node.Signal(t, syscall.SIGHUP)
	node.WaitLine(t, "would hide its live keys")
	rig.WantOutput(t, env, "status", rig.ExitDone, "hint: a reload was refused", `scope ("account" to "route /charge")`)
	rig.WantFields(t, rig.WantOutput(t, env, "routes --settings", rig.ExitDone, "running", "reload refused"), "secret number 1")
	wantMetrics(t, node.API, token, "onced_gap_open 0", `onced_refused_routes{refused="reload"} 1`, `onced_refused_routes{refused="requests"} 0`)
	rig.WantOutput(t, asAdmin, "routes accept --yes", rig.ExitFailed, "operator")
	rig.WantOutput(t, env, "routes accept", rig.ExitRefused, "1 live key\n", "RUN AGAIN", "use --yes")
	var plan struct {
		Accepted bool
		Routes   []routelist.Acceptance
	}
	text := rig.WantOutput(t, env, "routes accept --dry-run --yes --output json", rig.ExitDone)
	if err := json.Unmarshal([]byte(text), &plan); err != nil || plan.Accepted || len(plan.Routes) != 1 || plan.Routes[0].Route.Setting(routelist.SettingSecret) != "number 1" {
		t.Fatalf("error %v: %s", err, text)
	}
	sendCharge(t, node.Gateway, "acme", "k", "{}").want(t, "retry before the acceptance", 201, "true")

	rig.WantOutput(t, env, "routes accept --yes "+plan.Routes[0].Route.ID, rig.ExitDone, "Accepted 1 change")
	node.WaitLine(t, "the refused reload is now active")
	sendCharge(t, node.Gateway, "acme", "k", "{}").want(t, "retry after the acceptance", 201, "false")
	if charges.Load() != 2 {
		t.Errorf("got %d charges, but the command announced a second one", charges.Load())
	}
	rig.WantOutput(t, env, "gap end", rig.ExitRefused, "POST /charge", "use --yes")
	rig.WantOutput(t, env, "status", rig.ExitDone, "there is a gap until", "healthy\n\nwarning: the cluster has a gap in its keys, and no lookup protects the route \"POST /charge\"", "onced gap end")
	wantMetrics(t, node.API, token, "onced_gap_open 1", `onced_refused_routes{refused="reload"} 0`)
	rig.WantOutput(t, env, "gap end --yes", rig.ExitDone, "The gap has ended")
	wantMetrics(t, node.API, token, "onced_gap_open 0")
}

// TestRestoreDescribesGap restores and recovers a node that has one route with a lookup and one without.
func TestRestoreDescribesGap(t *testing.T) {
	t.Parallel()
	upstream, _ := rig.CountingUpstream(t)
	file := rig.WriteFile(t, rig.RouteConfig(upstream, "POST /refund")+"    - {match: POST /charge, labels: {order: 'body:/order'}, once_per: order, timeout: 5m, lookup_after: 5m, on_unknown: lookup, lookup: 'GET /charges/{key}'}\n")
	node := rig.StartNode(t, nil, "--config", file)
	rig.WaitForRoute(t, node.API, "")
	backup, dir := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	rig.WantOutput(t, nil, "backup --nodes "+node.API+" "+backup, rig.ExitDone)
	truth := []string{"wait for up to 10m8s", `the route "POST /refund", which has no lookup`, "onced import", "can pay their orders"}
	text := rig.WantOutput(t, nil, "restore --node-id n1 --data-dir "+dir+" "+backup, rig.ExitDone, truth...)
	if strings.Contains(text, "POST /charge") {
		t.Errorf("the route with a lookup is listed:\n%s", text)
	}
	rig.WantOutput(t, nil, "recover --node-id n1 --data-dir "+dir+" --yes "+strings.Fields(text[strings.Index(text, "Created"):])[4], rig.ExitDone, truth...)
	restored := rig.StartNode(t, nil, "--config", file, "--data-dir", dir)
	rig.Reserve(t, restored.API, "k") // The gap begins with the first entry.
	rig.WantOutput(t, nil, "status --nodes "+restored.API, rig.ExitDone, "it was recovered", "new keys wait for another", `no lookup protects the route "POST /refund", so retries`,
		`warning: the guard of the route "POST /charge" does not know`)
	rig.WantOutput(t, nil, "gap end --yes --nodes "+restored.API, rig.ExitDone, "PAY THEIR ORDERS AGAIN")
	if text := rig.WantOutput(t, nil, "status --nodes "+restored.API, rig.ExitDone); strings.Contains(text, "warning") {
		t.Errorf("a warning remains after the end of the gap:\n%s", text)
	}
}

func TestRoutesOfOldCluster(t *testing.T) {
	t.Parallel()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/whoami" { // Nodes had this endpoint before they listed routes.
			w.Write([]byte("{}"))
			return
		}
		wire.WriteProblem(w, onced.Problemf(onced.CodeInvalidRequest, "the path %s does not exist", r.URL.Path), http.StatusNotFound)
	}))
	defer node.Close()
	for _, command := range []string{"routes", "routes accept --yes", "gap end --yes"} {
		rig.WantOutput(t, nil, command+" --nodes "+node.URL, rig.ExitFailed, "upgrade all nodes")
	}
}
