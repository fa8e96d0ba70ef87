//go:build e2e

package keys

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/tokens"
)

// webhookRoutes take their keys from one part or several.
const webhookRoutes = `
gateway:
  addr: 127.0.0.1:0
  upstream: %s
  account: single
  routes:
    - {match: POST /hook, key_from: ["body:/id"]}
    - {match: POST /scoped, key_from: ["body:/id"], scope: route}
    - {match: POST /query, key_from: ["query:key"]}
    - {match: POST /parts, key_from: [["body:/shop", "body:/id"]]}
`

// webhooks is a node with a gateway in front of a handler. The handler drops the connection of a request with the query lose.
type webhooks struct {
	t            *testing.T
	api, gateway string
	runs         atomic.Int64
}

func startWebhooks(t *testing.T, gatewayToken string, nodeArgs ...string) *webhooks {
	w := &webhooks{t: t, api: rig.StartNode(t, nil, nodeArgs...).API}
	handler := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		run := w.runs.Add(1)
		if r.URL.RawQuery == "lose" {
			panic(http.ErrAbortHandler)
		}
		fmt.Fprintf(rw, "run %d.", run)
	}))
	t.Cleanup(handler.Close)
	w.gateway = rig.StartGateway(t, w.api, rig.WriteFile(t, fmt.Sprintf(webhookRoutes, handler.URL)), "--token", gatewayToken).Gateway
	return w
}

// deliver sends an event, and returns the body of the response.
func (w *webhooks) deliver(path, event string) string {
	w.t.Helper()
	status, body := rig.Request(w.t, http.MethodPost, w.gateway+path, "", event)
	if status != http.StatusOK && !strings.HasSuffix(path, "?lose") {
		w.t.Fatalf("delivering %s: %d %s", event, status, body)
	}
	return body
}

// keys runs onced keys, checks the exit code, and returns the output.
func (w *webhooks) keys(code int, args ...string) (stdout, stderr string) {
	w.t.Helper()
	stdout, stderr, got := rig.Invoke(w.t, []string{"ONCED_NODES=" + w.api}, append([]string{"keys"}, args...)...)
	if got != code {
		w.t.Errorf("%q: exit code %d, want %d\n%s%s", args, got, code, stdout, stderr)
	}
	return stdout, stderr
}

// commands returns the arguments after "onced keys" of each command in an output, as a shell reads them.
func (w *webhooks) commands(output string, want int) (commands [][]string) {
	w.t.Helper()
	for line := range strings.Lines(output) {
		if rest, ok := strings.CutPrefix(line, "onced keys "); ok {
			words, err := exec.CommandContext(w.t.Context(), "sh", "-c", `printf '%s\n' `+rest).Output()
			if err != nil {
				w.t.Fatalf("%s: %v", line, err)
			}
			commands = append(commands, strings.Split(strings.TrimSuffix(string(words), "\n"), "\n"))
		}
	}
	if len(commands) != want {
		w.t.Fatalf("want %d commands in\n%s", want, output)
	}
	return commands
}

func TestGetByPlainID(t *testing.T) {
	t.Parallel()
	w := startWebhooks(t, "")
	long := strings.Repeat("x", 300)
	for _, c := range []struct{ path, event, id, fields string }{
		{"/hook", `{"id":"evt_1"}`, "evt_1", "key 7:\"evt_1\"\nscope body:/id\ntenant default"},
		{"/scoped", `{"id":"evt_2"}`, "evt_2", "scope POST /scoped body:/id"},
		{"/hook", `{"id":7}`, "7", "key 1:7"},
		{"/hook", `{"id":"a\"<b>\\"}`, `a"<b>\`, ""},
		{"/hook", `{"id":"two words"}`, "two words", "key sha256:"},
		{"/hook", `{"id":"schl\u00fcssel"}`, "schlüssel", "key sha256:"},
		{"/hook", `{"id":"` + long + `"}`, long, "key sha256:"},
		{"/query?key=q1", `{}`, "q1", "key q1\nscope query:key"},
		{"/query?key=q+2", `{}`, "q 2", "key sha256:"},
		{"/query?key=1:q", `{}`, "1:q", "key 3:1:q"},
		{"/parts", `{"shop":"first","id":1}`, "first", "scope body:/shop body:/id"},
		{"/parts", `{"shop":"s","id":"second"}`, "second", ""},
		{"/parts", `{"shop":"s","id":3}`, "s 3", ""},
	} {
		response := w.deliver(c.path, c.event)
		got, _ := w.keys(rig.ExitDone, "get", c.id)
		rig.WantFields(t, got, c.fields+"\nstate completed\n"+response)
	}

	var r record
	got, _ := w.keys(rig.ExitDone, "get", "--output", "json", "--scope", "body:/id", "evt_1")
	if err := json.Unmarshal([]byte(got), &r); err != nil || r.Key != `7:"evt_1"` || r.Response.Body != "run 1." {
		t.Errorf("%s, %v", got, err)
	}
	_, stderr := w.keys(rig.ExitFailed, "get", "evt_")
	rig.WantText(t, stderr, "key_not_found")
	_, stderr = w.keys(rig.ExitRefused, "get", "schlüsse")
	rig.WantText(t, stderr, "no key was derived from this ID")

	// One part cannot find a digest, so the command must not say that there is no record.
	response := w.deliver("/parts", `{"shop":"my shop","id":"evt_3"}`)
	_, stderr = w.keys(rig.ExitFailed, "get", "evt_3")
	rig.WantText(t, stderr, "onced: a record may exist")
	got, _ = w.keys(rig.ExitDone, "get", "my shop evt_3")
	rig.WantText(t, got, response)

	complete(t, w.api, "evt_1", "an exact hit")
	got, _ = w.keys(rig.ExitDone, "get", "evt_1")
	rig.WantText(t, got, "an exact hit")
}

func TestSeveralRecordsOfAnID(t *testing.T) {
	t.Parallel()
	w := startWebhooks(t, "")
	const id = "it's$HOME"
	responses := []string{w.deliver("/scoped", `{"id":"`+id+`"}`), w.deliver("/hook", `{"id":"`+id+`"}`)}
	stdout, stderr := w.keys(rig.ExitFailed, "get", "--output", "json", id)
	if stdout != "" || strings.Contains(stderr, "key_not_found") {
		t.Errorf("stdout %q, stderr %q", stdout, stderr)
	}
	for i, command := range w.commands(stderr, 2) {
		got, _ := w.keys(rig.ExitDone, command...)
		rig.WantText(t, got, `"body":"`+responses[i])
	}
	for _, flag := range []string{"--scope=", "--scope=POST /other", "--tenant=other"} {
		_, stderr = w.keys(rig.ExitFailed, "get", flag, id)
		w.commands(stderr, 2)
	}
	const maxMatches = 20
	for i := range maxMatches + 1 {
		w.deliver("/parts", fmt.Sprintf(`{"shop":"busy","id":%d}`, i))
	}
	_, stderr = w.keys(rig.ExitFailed, "get", "busy")
	w.commands(stderr, maxMatches)
	rig.WantText(t, stderr, "more than 20 records")
}

// TestChangeByPlainID verifies that a command with a plain ID changes nothing, and prints one that works.
func TestChangeByPlainID(t *testing.T) {
	t.Parallel()
	w := startWebhooks(t, "")
	const event = `{"id":"évt 1"}`
	w.deliver("/hook?lose", event)
	_, stderr := w.keys(rig.ExitFailed, "resolve", "évt 1", "--outcome", "completed", "--reason", "it's in the ledger",
		"--status", "200", "--header", "A: 1", "--header", "B: 2", "--body", "two  spaces")
	w.keys(rig.ExitDone, w.commands(stderr, 1)[0]...)
	got, _ := w.keys(rig.ExitDone, "get", "évt 1")
	rig.WantText(t, got, "A: 1\nB: 2\n\ntwo  spaces")

	_, stderr = w.keys(rig.ExitFailed, "forget", "évt 1", "--reason", "asked for")
	if got := w.deliver("/hook?lose", event); got != "two  spaces" || w.runs.Load() != 1 {
		t.Errorf("got %q after %d runs", got, w.runs.Load())
	}
	w.keys(rig.ExitDone, w.commands(stderr, 1)[0]...)
	got, _ = w.keys(rig.ExitFailed, "get", "évt 1")
	rig.WantFields(t, got, "state absent\ndecision deleted by anonymous")

	// This release succeeds without a record. It must not report that the key is free while the event's record stays.
	w.deliver("/hook?lose", `{"id":"evt_2"}`)
	var r record
	got, _ = w.keys(rig.ExitDone, "get", "evt_2", "--output", "json")
	if err := json.Unmarshal([]byte(got), &r); err != nil {
		t.Fatal(err)
	}
	_, stderr = w.keys(rig.ExitFailed, "resolve", "evt_2", "--outcome", "released", "--reason", "r", "--force", "--if-token", fmt.Sprint(r.Token))
	for range 2 {
		w.keys(rig.ExitDone, w.commands(stderr, 1)[0]...)
	}
	if got := w.deliver("/hook", `{"id":"evt_2"}`); got != "run 3." {
		t.Errorf("after the release: %q", got)
	}
}

func TestPlainIDWithTokens(t *testing.T) {
	t.Parallel()
	gateway, gatewayLine := rig.NewToken(t, "gw", tokens.RoleGateway)
	operator, operatorLine := rig.NewToken(t, "ops", tokens.RoleOperator)
	own, ownLine := rig.NewToken(t, "default", tokens.RoleClient)
	other, otherLine := rig.NewToken(t, "acme", tokens.RoleClient)
	w := startWebhooks(t, gateway, "--tokens-file", rig.WriteFile(t, gatewayLine+operatorLine+ownLine+otherLine))
	response := w.deliver("/hook", `{"id":"evt_1"}`)
	for _, token := range []string{operator, own} {
		got, _ := w.keys(rig.ExitDone, "get", "evt_1", "--token", token)
		rig.WantText(t, got, response)
	}
	_, stderr := w.keys(rig.ExitFailed, "get", "evt_1", "--token", other)
	rig.WantText(t, stderr, "key_not_found")
	_, stderr = w.keys(rig.ExitFailed, "get", "evt_1", "--token", own, "--scope", "POST /hook")
	w.commands(stderr, 1)

	// The same Idempotency-Key in another tenant is another operation.
	rig.Request(t, http.MethodPost, w.api+"/v1/keys/-1/reserve", other, `{"fingerprint":""}`)
	_, stderr = w.keys(rig.ExitFailed, "get", "--token", operator, "--", "-1")
	if strings.Contains(stderr, operator) {
		t.Errorf("the token is in\n%s", stderr)
	}
	got, _ := w.keys(rig.ExitDone, append([]string{"get", "--token", operator}, w.commands(stderr, 1)[0][1:]...)...)
	rig.WantFields(t, got, "key -1\ntenant acme")
}

// TestFailedSearch uses a proxy that does not pass the search.
func TestFailedSearch(t *testing.T) {
	t.Parallel()
	node, err := url.Parse(rig.StartNode(t, nil).API)
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.Handle("/", httputil.NewSingleHostReverseProxy(node))
	mux.Handle("/v1/search", http.NotFoundHandler())
	old := httptest.NewServer(mux)
	defer old.Close()
	_, stderr := (&webhooks{t: t, api: old.URL}).keys(rig.ExitFailed, "get", "evt_1")
	rig.WantText(t, stderr, "onced: a record may have this ID under another key or scope, but the search for it failed")
}
