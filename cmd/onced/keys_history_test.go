package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/wire"
)

// shop makes the calls of a service with steps.
type shop struct {
	t      *testing.T
	api    string
	header http.Header // of all calls
}

// grant has the fields of a reservation and of a replay.
type grant struct {
	id       onced.ID
	Token    onced.Token
	StepSeed string `json:"step_seed"`
	Response struct{ Body string }
}

func (s shop) call(id onced.ID, verb string, body []byte) grant {
	s.t.Helper()
	r, err := http.NewRequest(http.MethodPost, fmt.Sprintf("%s/v1/keys/%s/%s?scope=%s", s.api, id.Key, verb, id.Scope), strings.NewReader(string(body)))
	if err != nil {
		s.t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	maps.Copy(r.Header, s.header)
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		s.t.Fatal(err)
	}
	defer response.Body.Close()
	g := grant{id: id}
	if err := json.NewDecoder(response.Body).Decode(&g); err != nil || response.StatusCode >= 300 {
		s.t.Fatalf("%s %s: status %d, %v", verb, id.Key, response.StatusCode, err)
	}
	return g
}

func (s shop) start(key onced.Key) grant {
	s.t.Helper()
	return s.call(onced.ID{Key: key}, "reserve", []byte(`{"fingerprint":"f","steps":true,"lease":"5m","route":"POST /checkout"}`))
}

func (s shop) step(operation grant, name string) grant {
	s.t.Helper()
	step, _ := json.Marshal(onced.Step{Name: name, Key: operation.id.Key, Token: operation.Token})
	return s.call(onced.ID{Scope: onced.StepScope, Key: onced.StepKey(operation.StepSeed, name)}, "reserve", fmt.Appendf(nil, `{"fingerprint":"","lease":"5m","step":%s}`, step))
}

func (s shop) complete(g grant) {
	s.t.Helper()
	s.call(g.id, "complete", fmt.Appendf(nil, `{"token":%d,"response":{"status":200,"body":"null"}}`, g.Token))
}

// stopAt runs an operation until the outcome of its second step is unknown, and returns that step.
func (s shop) stopAt(key onced.Key, name string) grant {
	s.t.Helper()
	operation := s.start(key)
	s.complete(s.step(operation, "stock"))
	step := s.step(operation, name)
	for _, g := range []grant{step, operation} {
		s.call(g.id, "complete", fmt.Appendf(nil, `{"token":%d,"outcome":"unknown","reason":"the bank broke"}`, g.Token))
	}
	return step
}

// fail runs a command that must fail with the text in its error, and returns its output.
func (s shop) fail(text string, args ...string) string {
	s.t.Helper()
	stdout, stderr, code := invoke(s.t, []string{"ONCED_NODES=" + s.api}, args...)
	if code == exitDone || !strings.Contains(stderr, text) {
		s.t.Errorf("%q: exit code %d, want an error with %q: %s", args, code, text, stderr)
	}
	return stdout
}

// TestKeysWithSteps reads and settles operations with steps.
func TestKeysWithSteps(t *testing.T) {
	t.Parallel()
	s := shop{t: t, api: startNode(t, nil).api}
	const odd = `it's $(odd)`
	charge := s.stopAt("order-1", "charge")
	other := s.stopAt("order-2", odd)
	unknown(t, s.api, "plain")

	wantFields(t, runOK(t, s.api, "keys", "list", "--state", "unknown"), "KEY STEP ROUTE SINCE\norder-1 charge POST /checkout\norder-1 - POST /checkout\n5 records")
	got := runOK(t, s.api, "keys", "list", "--unfinished")
	wantFields(t, got, "KEY ROUTE\norder-1 POST /checkout\norder-2\n2 records")
	wantText(t, got, "unfinished: the bank broke")
	got = runOK(t, s.api, "keys", "get", "order-1")
	wantFields(t, got, "state unfinished\nstep stock done\nstep charge unknown\noutcome unknown 2")
	wantText(t, got, fmt.Sprintf("onced keys resolve --tenant=default order-1 --step=charge --if-token %d\n", charge.Token))
	wantText(t, runOK(t, s.api, "keys", "get", "order-2"), "--step="+cli.ShellQuote(odd))
	wantFields(t, runOK(t, s.api, "keys", "get", "order-1", "--step", "charge"), "key "+string(charge.id.Key)+"\nstep charge\noperation order-1\nstate unknown")
	s.fail(`only "stock", "charge"`, "keys", "get", "order-1", "--step", "chrge")

	resolve := func(args ...string) []string {
		return slices.Concat([]string{"keys", "resolve", "--reason", "asked the bank"}, args)
	}
	completeStep := func(args ...string) []string {
		return resolve(append(args, "order-1", "--step=charge", "--outcome=completed")...)
	}
	s.fail("add --step=charge", resolve("order-1", "--outcome=released")...)
	s.fail("add --step=charge", resolve("order-1", "--outcome=completed", "--status=201")...)
	s.fail("only allowed for a step", resolve("plain", "--outcome=completed", "--result=1")...)
	s.fail("not valid JSON", completeStep("--result=ch_1")...)
	s.fail("would round", completeStep(`--result={"id":9007199254740993}`)...)
	s.fail("must be JSON", completeStep("--status=200")...)
	s.fail("has succeeded", completeStep("--status=402", "--body={}")...)
	s.fail("must be JSON", resolve(string(charge.id.Key), "--scope", onced.StepScope, "--outcome=completed", "--status=200", "--body=ch_1")...)

	stdout, stderr, _ := invoke(t, []string{"ONCED_NODES=" + s.api}, resolve("--outcome=completed", "--status=201", "--yes")...)
	wantText(t, stdout, "1 settled, 0 changed")
	wantFields(t, stderr, "skipped 2 unfinished operations\nskipped 2 steps")

	const result = `{"id":"ch_1","reference":"9007199254740993"}`
	runOK(t, s.api, completeStep("--result", result, "--if-token", fmt.Sprint(charge.Token))...)
	wantFields(t, runOK(t, s.api, "keys", "get", "order-1"), "step charge done\ncompleted by anonymous\nnext repeat the request")
	s.fail("cannot be released", resolve("order-1", "--outcome=released")...)
	second := s.start("order-1")
	if got := s.step(second, "charge").Response.Body; got != result {
		t.Errorf("the step returns %s", got)
	}
	s.complete(s.step(second, "receipt"))
	s.complete(second)
	got = runOK(t, s.api, "keys", "get", "order-1")
	wantFields(t, got, "attempt 1 started\ninterrupted\nattempt 2 started\ncompleted by its holder\nstep receipt done")
	wantText(t, got, "in attempt 2 of the operation")
	var output struct{ History json.RawMessage }
	if err := json.Unmarshal([]byte(runOK(t, s.api, "keys", "get", "order-1", "--output=json")), &output); err != nil {
		t.Fatal(err)
	}
	if h, err := wire.DecodeKeyHistory(output.History); err != nil || len(h.Attempts) != 2 || len(h.Steps) != 3 || len(h.Decisions) != 1 || h.Decisions[0].Key != charge.id.Key {
		t.Errorf("the history is %s, %v", output.History, err)
	}

	stdout, _, _ = invoke(t, []string{"ONCED_NODES=" + s.api}, resolve("--step", odd, "--outcome=released", "--yes")...)
	wantText(t, stdout, "1 settled")
	wantFields(t, runOK(t, s.api, "keys", "get", "order-2"), "step "+odd+" did not happen\nreleased by anonymous")
	wantFields(t, s.fail("key_not_found", "keys", "get", "--scope", onced.StepScope, string(other.id.Key)), "operation order-2\nnext the step is free")
}

// TestKeyFreedByLookup reads a key that a lookup has freed, before and after its operation runs again.
func TestKeyFreedByLookup(t *testing.T) {
	t.Parallel()
	s, id := shop{t: t, api: startNode(t, nil).api}, onced.ID{Key: "order-1"}
	token := reserve(t, s.api, "order-1")
	s.call(id, "complete", fmt.Appendf(nil, `{"token":%d,"outcome":"unknown","reason":"no response"}`, token))
	shop{t, s.api, http.Header{wire.LookupHeader: {"true"}}}.call(id, "release", fmt.Appendf(nil, `{"token":%d}`, token))
	const first = "attempt 1 started\noutcome unknown\nnot found by a lookup\n"
	wantFields(t, s.fail("key_not_found", "keys", "get", "order-1"), first+"tenant default\nstate absent\nnext the key is free")
	wantText(t, s.fail("key_not_found", "keys", "get", "order-1", "--output=json"), `"outcome":"not_executed","settled_by":"lookup"`)
	s.fail("--tenant=default", "keys", "get", "order-1", "--tenant=other")
	s.fail("key_not_found", "keys", "forget", "order-1")
	wantFields(t, runOK(t, s.api, "keys", "list"), "0 records")

	complete(t, s.api, "order-1", "paid")
	wantFields(t, runOK(t, s.api, "keys", "get", "order-1"), first+"attempt 2 started\ncompleted by its holder")
}

// TestStatusUnfinished checks that unfinished operations are not counted as unknown outcomes.
func TestStatusUnfinished(t *testing.T) {
	status := onced.ClusterStatus{NodeID: "n1", Role: "leader", Leader: "n1", Members: []onced.Member{{ID: "n1", Role: "leader", Voter: true}},
		UnknownKeys: []onced.UnknownKeys{{Route: "POST /checkout", Count: 3, Unfinished: 3, Since: onced.InstantOf(time.Now().Add(-10 * time.Minute))}}}
	show := func() string {
		r, _ := newStatusReport(surveyOf(status))
		var out strings.Builder
		if err := r.print(&out); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	got := show()
	wantFields(t, got, "healthy, but 3 operations are unfinished\nUNFINISHED OLDEST ROUTE\n3 10m POST /checkout\nonced keys list --unfinished --all-tenants")
	if strings.Contains(got, "may or may not") || strings.Contains(got, "lookup") {
		t.Errorf("the operations are described as unknown:\n%s", got)
	}
	status.UnknownKeys[0].Count++
	wantFields(t, show(), "healthy, but 1 operation must be settled by hand, and 3 operations are unfinished\nUNKNOWN KEYS\n1 up to 10m POST /checkout")
}
