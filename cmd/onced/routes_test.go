package main

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
)

// wantOutput runs a command, and checks its exit code and that its output contains the texts.
func wantOutput(t *testing.T, env []string, command string, code int, texts ...string) string {
	t.Helper()
	stdout, stderr, got := invoke(t, env, strings.Fields(command)...)
	if missing := slices.DeleteFunc(slices.Clone(texts), func(text string) bool { return strings.Contains(stdout+stderr, text) }); got != code || len(missing) > 0 {
		t.Fatalf("onced %s: got the exit code %d, want %d; missing %q in:\n%s%s", command, got, code, missing, stdout, stderr)
	}
	return stdout
}

// waitForRoute waits until the cluster remembers a route.
func waitForRoute(t *testing.T, api, token string) {
	t.Helper()
	k, err := client.New(client.Config{Nodes: []string{api}, Token: token})
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close(t.Context())
	for end := time.Now().Add(timeout); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if l, err := k.ListRoutes(t.Context()); err == nil && len(l.Routes) > 0 {
			return
		}
	}
	t.Fatal("no gateway announces a route")
}

func wantMetrics(t *testing.T, api, token string, lines ...string) {
	t.Helper()
	apis, err := (&cli.ClusterFlags{Nodes: api, Token: token}).NodeAPIs()
	if err != nil {
		t.Fatal(err)
	}
	response, err := apis[0].Open(t.Context(), http.MethodGet, "/metrics", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	for _, line := range lines {
		if !strings.Contains(string(text), "\n"+line+"\n") {
			t.Errorf("the metrics lack %s (error %v)", line, err)
		}
	}
}

// TestAcceptAndEndGap changes the scope of a route without a lookup, and checks that the commands tell the truth.
func TestAcceptAndEndGap(t *testing.T) {
	t.Parallel()
	upstream, charges := countingUpstream(t)
	token, operatorLine := newToken(t, "ops", tokens.RoleOperator)
	admin, adminLine := newToken(t, "root", tokens.RoleAdmin)
	settings := strings.Replace(routes(upstream, "POST /charge"), "gateway:", "gateway:\n  service: payments", 1)
	file := writeFile(t, settings)
	node := startNode(t, nil, "--config", file, "--tokens-file", writeFile(t, operatorLine+adminLine),
		"--gateway-secret-file", writeFile(t, "5c1f0b6e9d3a4782b1e6c09f7a2d8354"))
	env, asAdmin := []string{"ONCED_NODES=" + node.api, "ONCED_TOKEN=" + token}, []string{"ONCED_NODES=" + node.api, "ONCED_TOKEN=" + admin}
	waitForRoute(t, node.api, token)
	sendCharge(t, node.gateway, "acme", "k", "{}").want(t, "first request", 201, "false")
	wantOutput(t, env, "routes accept --yes", exitRefused, "nothing to accept")
	wantOutput(t, env, "gap end --yes", exitRefused, "nothing to end")

	if err := os.WriteFile(file, []byte(settings+"      scope: route\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	node.signal(t, syscall.SIGHUP)
	node.waitLine(t, "would hide its live keys")
	wantOutput(t, env, "status", exitDone, "hint: a reload was refused", `scope ("account" to "route /charge")`)
	wantFields(t, wantOutput(t, env, "routes --settings", exitDone, "running", "reload refused"), "secret number 1")
	wantMetrics(t, node.api, token, "onced_gap_open 0", `onced_refused_routes{refused="reload"} 1`, `onced_refused_routes{refused="requests"} 0`)
	wantOutput(t, asAdmin, "routes accept --yes", exitFailed, "operator")
	wantOutput(t, env, "routes accept", exitRefused, "1 live key\n", "RUN AGAIN", "use --yes")
	var plan struct {
		Accepted bool
		Routes   []onced.Acceptance
	}
	text := wantOutput(t, env, "routes accept --dry-run --yes --output json", exitDone)
	if err := json.Unmarshal([]byte(text), &plan); err != nil || plan.Accepted || len(plan.Routes) != 1 || plan.Routes[0].Route.Setting(onced.SettingSecret) != "number 1" {
		t.Fatalf("error %v: %s", err, text)
	}
	sendCharge(t, node.gateway, "acme", "k", "{}").want(t, "retry before the acceptance", 201, "true")

	wantOutput(t, env, "routes accept --yes "+plan.Routes[0].Route.ID, exitDone, "Accepted 1 change")
	node.waitLine(t, "the refused reload is now active")
	sendCharge(t, node.gateway, "acme", "k", "{}").want(t, "retry after the acceptance", 201, "false")
	if charges.Load() != 2 {
		t.Errorf("got %d charges, but the command announced a second one", charges.Load())
	}
	wantOutput(t, env, "gap end", exitRefused, "POST /charge", "use --yes")
	wantOutput(t, env, "status", exitDone, "there is a gap until", "healthy\n\nwarning: the cluster has a gap in its keys, and no lookup protects the route \"POST /charge\"", "onced gap end")
	wantMetrics(t, node.api, token, "onced_gap_open 1", `onced_refused_routes{refused="reload"} 0`)
	wantOutput(t, env, "gap end --yes", exitDone, "The gap has ended")
	wantMetrics(t, node.api, token, "onced_gap_open 0")
}

// TestRestoreDescribesGap restores and recovers a node that has one route with a lookup and one without.
func TestRestoreDescribesGap(t *testing.T) {
	t.Parallel()
	upstream, _ := countingUpstream(t)
	file := writeFile(t, routes(upstream, "POST /refund")+"    - {match: POST /charge, labels: {order: 'body:/order'}, once_per: order, timeout: 5m, probe_after: 5m, on_unknown: probe, probe: 'GET /charges/{key}'}\n")
	node := startNode(t, nil, "--config", file)
	waitForRoute(t, node.api, "")
	backup, dir := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	wantOutput(t, nil, "backup --nodes "+node.api+" "+backup, exitDone)
	truth := []string{"wait for up to 10m8s", `the route "POST /refund", which has no lookup`, "onced import", "can pay their orders"}
	text := wantOutput(t, nil, "restore --node-id n1 --data-dir "+dir+" "+backup, exitDone, truth...)
	if strings.Contains(text, "POST /charge") {
		t.Errorf("the route with a lookup is listed:\n%s", text)
	}
	wantOutput(t, nil, "recover --node-id n1 --data-dir "+dir+" --yes "+strings.Fields(text[strings.Index(text, "Created"):])[4], exitDone, truth...)
	restored := startNode(t, nil, "--config", file, "--data-dir", dir)
	reserve(t, restored.api, "k") // The gap begins with the first entry.
	wantOutput(t, nil, "status --nodes "+restored.api, exitDone, "it was recovered", "new keys wait for another", `no lookup protects the route "POST /refund", so retries`,
		`warning: the guard of the route "POST /charge" does not know`)
	wantOutput(t, nil, "gap end --yes --nodes "+restored.api, exitDone, "PAY THEIR ORDERS AGAIN")
	if text := wantOutput(t, nil, "status --nodes "+restored.api, exitDone); strings.Contains(text, "warning") {
		t.Errorf("a warning remains after the end of the gap:\n%s", text)
	}
}

func TestGapEndAfterItsTime(t *testing.T) {
	s := changeOf("a", "POST /pay", "scope", "route")[0]
	s.Settings = append(s.Settings, onced.RouteSetting{Name: onced.SettingOncePer, Value: "order"})
	s.Gap, s.GuardedUntil = onced.Gap{Cause: onced.GapRestore, Since: 1, Until: 2}, 9000
	for _, digests := range [][]string{nil, {s.ID}} {
		if routes, err := (&gapEnd{Digests: digests}).choose(listOf([]onced.RouteState{s})); len(routes) != 1 || err != nil {
			t.Errorf("with the digests %q, the warning about the guard cannot be ended: %v, %v", digests, routes, err)
		}
	}
}

// changeOf returns a list with a running route that has live keys, and one that a gateway asks for instead.
func changeOf(service, match, setting, value string) []onced.RouteState {
	route := onced.Route{Service: service, Name: match, Match: match, Settings: []onced.RouteSetting{
		{Name: "tenant", Value: "single"}, {Name: "secret", Value: "none"}, {Name: "scope", Value: "account"}, {Name: "key_from", Value: "header"}, {Name: "fingerprint", Value: "body"},
	}}
	old := onced.RouteState{Route: route, ID: route.Digest(), Status: onced.RouteActive, LiveUntil: 2000, SeenAt: 1000}
	route.Settings = slices.Clone(route.Settings)
	route.Settings[slices.IndexFunc(route.Settings, func(s onced.RouteSetting) bool { return s.Name == setting })].Value = value
	return []onced.RouteState{old, {Route: route, ID: route.Digest(), Status: onced.RouteWaiting, RefusedAt: 1000, Replaces: []string{old.ID}}}
}

func listOf(states ...[]onced.RouteState) *onced.RouteList {
	all := slices.Concat(states...)
	slices.SortFunc(all, func(a, b onced.RouteState) int { return strings.Compare(a.ID, b.ID) })
	return &onced.RouteList{Now: 1000, Checked: true, Routes: slices.CompactFunc(all, func(a, b onced.RouteState) bool { return a.ID == b.ID })}
}

func TestAcceptNeverGuesses(t *testing.T) {
	pay, refund := changeOf("a", "POST /pay", "scope", "route"), changeOf("a", "POST /refund", "scope", "route")
	rival, other := changeOf("a", "POST /pay", "secret", "x"), changeOf("b", "POST /pay", "scope", "route")
	retired := changeOf("a", "POST /old", "scope", "route")
	retired[1].Status = onced.RouteRetired
	for name, c := range map[string]struct {
		list    *onced.RouteList
		command routesAccept
		want    []string
		err     string
	}{
		"one service":         {listOf(pay, refund, retired), routesAccept{}, []string{pay[1].ID, refund[1].ID}, ""},
		"two services":        {listOf(pay, other), routesAccept{}, nil, "choose with --service"},
		"one of two services": {listOf(pay, other), routesAccept{Service: "b"}, []string{other[1].ID}, ""},
		"an unknown service":  {listOf(pay), routesAccept{Service: "b"}, nil, "nothing to accept"},
		"unnamed services":    {listOf(changeOf("", "POST /a", "scope", "x"), changeOf("", "POST /b", "scope", "x")), routesAccept{}, nil, "different services"},
		"competing":           {listOf(pay, rival), routesAccept{}, nil, "competing changes"},
		"both competitors":    {listOf(pay, rival), routesAccept{Digests: []string{pay[1].ID, rival[1].ID}}, nil, "competing changes"},
		"one competitor":      {listOf(pay, rival), routesAccept{Digests: []string{rival[1].ID}}, []string{rival[1].ID}, ""},
		"retired":             {listOf(retired), routesAccept{}, nil, retired[1].ID},
		"retired by digest":   {listOf(retired), routesAccept{Digests: []string{retired[1].ID}}, []string{retired[1].ID}, ""},
		"running":             {listOf(pay), routesAccept{Digests: []string{pay[0].ID}}, nil, "nothing to accept"},
		"an unknown digest":   {listOf(pay), routesAccept{Digests: []string{"x"}}, nil, "knows no route"},
		"another service":     {listOf(pay), routesAccept{Digests: []string{pay[1].ID}, Service: "b"}, nil, "does not belong"},
	} {
		chosen, err := c.command.choose(c.list)
		if (err != nil) != (c.err != "") || err != nil && !strings.Contains(err.Error(), c.err) || err == nil && !slices.Equal(digestsOf(chosen), c.want) {
			t.Errorf("%s: got %v and the error %v, want %v and %q", name, digestsOf(chosen), err, c.want, c.err)
		}
	}
}

func TestFateOfRetries(t *testing.T) {
	for _, c := range []struct {
		setting, tenant string
		lookup          bool
		want            string
	}{
		{"scope", "single", true, "lookup protects them\n  new keys       wait for 1m1s"},
		{"scope", "header:A", true, "lookup_by_account"},
		{"scope", "single", false, "RUN AGAIN: the route has no lookup"},
		{"key_from", "single", true, "RUN AGAIN: no lookup protects them after a change of key_from"},
		{"fingerprint", "authorization", false, "the advice to stop"},
		{"secret", "header:A", false, "the advice to stop"},
		{"secret", "authorization", false, "RUN AGAIN"},
	} {
		states := changeOf("a", "POST /pay", c.setting, "x")
		states[0].Settings[0].Value, states[1].Settings[0].Value, states[1].Lookup = c.tenant, c.tenant, c.lookup
		states[1].SharedLookup = c.tenant != "single"
		a := onced.Acceptance{Route: states[1], Changes: []string{c.setting}, Protected: c.lookup && c.setting != "key_from"}
		a.Route.Gap = onced.Gap{Since: 1000, QuietAt: 61_100, Until: 100_000}
		var text strings.Builder
		if describeAcceptance(&text, listOf(states), &states[1], a); !strings.Contains(text.String(), c.want) {
			t.Errorf("%+v: got\n%s", c, &text)
		}
	}
}

// changedTable is a cluster whose routes have changed while an operator was reading. Any write panics.
type changedTable struct {
	onced.RouteTable
	list *onced.RouteList
}

func (c changedTable) ListRoutes(context.Context) (onced.RouteList, error) { return *c.list, nil }

func TestConfirmationIsForWhatWasShown(t *testing.T) {
	pay, rival := changeOf("a", "POST /pay", "scope", "route"), changeOf("a", "POST /pay", "key_from", "x")
	shown := listOf(pay)
	rival[1].Status, rival[1].LiveUntil, rival[1].Gap = onced.RouteActive, 2000, onced.Gap{Since: 1001, Until: 2000}
	table := changedTable{list: listOf(pay, rival)}
	for _, err := range []error{acceptPlan(t.Context(), table, shown, []*onced.RouteState{&pay[1]}, nil), new(gapEnd).end(t.Context(), table, shown)} {
		if err == nil || !strings.Contains(err.Error(), "in the meantime") {
			t.Errorf("got the error %v", err)
		}
	}
}

func TestRoutesOfOldCluster(t *testing.T) {
	t.Parallel()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		wire.WriteProblem(w, onced.Problemf(onced.CodeInvalidRequest, "the path %s does not exist", r.URL.Path), http.StatusNotFound)
	}))
	defer node.Close()
	for _, command := range []string{"routes", "routes accept --yes", "gap end --yes"} {
		wantOutput(t, nil, command+" --nodes "+node.URL, exitRefused, "upgrade all nodes")
	}
}
