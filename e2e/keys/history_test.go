//go:build e2e

package keys

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/wire"
)

// TestKeysWithSteps reads and settles operations with steps.
func TestKeysWithSteps(t *testing.T) {
	t.Parallel()
	s := rig.Shop{T: t, API: rig.StartNode(t, nil).API}
	const odd = `it's $(odd)`
	charge := s.StopAt("order-1", "charge")
	other := s.StopAt("order-2", odd)
	unknown(t, s.API, "plain")

	rig.WantFields(t, rig.RunOK(t, s.API, "keys", "list", "--state", "unknown"), "KEY STEP ROUTE SINCE\norder-1 charge POST /checkout\norder-1 - POST /checkout\n5 records")
	got := rig.RunOK(t, s.API, "keys", "list", "--unfinished")
	rig.WantFields(t, got, "KEY ROUTE\norder-1 POST /checkout\norder-2\n2 records")
	rig.WantText(t, got, "unfinished: the bank broke")
	got = rig.RunOK(t, s.API, "keys", "get", "order-1")
	rig.WantFields(t, got, "state unfinished\nstep stock done\nstep charge unknown\noutcome unknown 2")
	rig.WantText(t, got, fmt.Sprintf("onced keys resolve --tenant=default order-1 --step=charge --if-token %d\n", charge.Token))
	rig.WantText(t, rig.RunOK(t, s.API, "keys", "get", "order-2"), `--step='it'\''s $(odd)'`)
	rig.WantFields(t, rig.RunOK(t, s.API, "keys", "get", "order-1", "--step", "charge"), "key "+string(charge.ID.Key)+"\nstep charge\noperation order-1\nstate unknown")
	s.Fail(`only "stock", "charge"`, "keys", "get", "order-1", "--step", "chrge")

	resolve := func(args ...string) []string {
		return slices.Concat([]string{"keys", "resolve", "--reason", "asked the bank"}, args)
	}
	completeStep := func(args ...string) []string {
		return resolve(append(args, "order-1", "--step=charge", "--outcome=completed")...)
	}
	s.Fail("add --step=charge", resolve("order-1", "--outcome=released")...)
	s.Fail("add --step=charge", resolve("order-1", "--outcome=completed", "--status=201")...)
	s.Fail("only allowed for a step", resolve("plain", "--outcome=completed", "--result=1")...)
	s.Fail("not valid JSON", completeStep("--result=ch_1")...)
	s.Fail("would round", completeStep(`--result={"id":9007199254740993}`)...)
	s.Fail("must be JSON", completeStep("--status=200")...)
	s.Fail("has succeeded", completeStep("--status=402", "--body={}")...)
	s.Fail("must be JSON", resolve(string(charge.ID.Key), "--scope", onced.StepScope, "--outcome=completed", "--status=200", "--body=ch_1")...)

	stdout, stderr, _ := rig.Invoke(t, []string{"ONCED_NODES=" + s.API}, resolve("--outcome=completed", "--status=201", "--yes")...)
	rig.WantText(t, stdout, "1 settled, 0 changed")
	rig.WantFields(t, stderr, "skipped 2 unfinished operations\nskipped 2 steps")

	const result = `{"id":"ch_1","reference":"9007199254740993"}`
	rig.RunOK(t, s.API, completeStep("--result", result, "--if-token", fmt.Sprint(charge.Token))...)
	rig.WantFields(t, rig.RunOK(t, s.API, "keys", "get", "order-1"), "step charge done\ncompleted by anonymous\nnext A retry now resumes the operation.\nto do repeat the request")
	s.Fail("cannot be released", resolve("order-1", "--outcome=released")...)
	second := s.Start("order-1")
	if got := s.Step(second, "charge").Response.Body; got != result {
		t.Errorf("the step returns %s", got)
	}
	s.CompleteStep(s.Step(second, "receipt"))
	s.CompleteStep(second)
	got = rig.RunOK(t, s.API, "keys", "get", "order-1")
	rig.WantFields(t, got, "attempt 1 started\ninterrupted\nattempt 2 started\ncompleted by its holder\nstep receipt done")
	rig.WantText(t, got, "in attempt 2 of the operation")
	var output struct{ History json.RawMessage }
	if err := json.Unmarshal([]byte(rig.RunOK(t, s.API, "keys", "get", "order-1", "--output=json")), &output); err != nil {
		t.Fatal(err)
	}
	if h, err := wire.DecodeKeyHistory(output.History); err != nil || len(h.Attempts) != 2 || len(h.Steps) != 3 || len(h.Decisions) != 1 || h.Decisions[0].Key != charge.ID.Key {
		t.Errorf("the history is %s, %v", output.History, err)
	}

	stdout, _, _ = rig.Invoke(t, []string{"ONCED_NODES=" + s.API}, resolve("--step", odd, "--outcome=released", "--yes")...)
	rig.WantText(t, stdout, "1 settled")
	rig.WantFields(t, rig.RunOK(t, s.API, "keys", "get", "order-2"), "step "+odd+" did not happen\nreleased by anonymous")
	rig.WantFields(t, s.Fail("key_not_found", "keys", "get", "--scope", onced.StepScope, string(other.ID.Key)), "operation order-2\nnext A retry of its operation can run the step")
}

// TestKeyFreedByLookup reads a key that a lookup has freed, before and after its operation runs again.
func TestKeyFreedByLookup(t *testing.T) {
	t.Parallel()
	s, id := rig.Shop{T: t, API: rig.StartNode(t, nil).API}, onced.ID{Key: "order-1"}
	token := rig.Reserve(t, s.API, "order-1")
	s.Call(id, "complete", fmt.Appendf(nil, `{"token":%d,"outcome":"unknown","reason":"no response"}`, token))
	rig.Shop{T: t, API: s.API, Header: http.Header{wire.LookupHeader: {"true"}}}.Call(id, "release", fmt.Appendf(nil, `{"token":%d}`, token))
	const first = "attempt 1 started\noutcome unknown\nnot found by a lookup\n"
	rig.WantFields(t, s.Fail("key_not_found", "keys", "get", "order-1"), first+"tenant default\nstate absent\nnext A retry now runs the operation")
	rig.WantText(t, s.Fail("key_not_found", "keys", "get", "order-1", "--output=json"), `"outcome":"not_executed","settled_by":"lookup"`)
	s.Fail("--tenant=default", "keys", "get", "order-1", "--tenant=other")
	s.Fail("key_not_found", "keys", "forget", "order-1")
	rig.WantFields(t, rig.RunOK(t, s.API, "keys", "list"), "0 records")

	complete(t, s.API, "order-1", "paid")
	rig.WantFields(t, rig.RunOK(t, s.API, "keys", "get", "order-1"), first+"attempt 2 started\ncompleted by its holder")
}
