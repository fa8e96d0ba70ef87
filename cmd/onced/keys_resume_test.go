package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

func (s shop) startNamed(key onced.Key) grant {
	s.t.Helper()
	return s.call(onced.ID{Key: key}, "reserve", fmt.Appendf(nil, `{"fingerprint":"","steps":true,"lease":"5m","timeout":"1s",`+
		`"labels":{"order":"A-%s"},"once_per":{"label":"order","name":"pay"},"operation":{"name":"shop/checkout","account":"a","input":"7"}}`, key))
}

// stopNamed lets a named operation crash until it waits for a person.
func (s shop) stopNamed(key onced.Key) (g grant) {
	s.t.Helper()
	for range 5 {
		g = s.startNamed(key)
		s.call(g.id, "complete", fmt.Appendf(nil, `{"token":%d,"outcome":"unknown","reason":%q}`, g.Token, stored.ProcessEnded))
	}
	return g
}

// succeed is like runOK, but allows notes on standard error.
func (s shop) succeed(args ...string) string {
	s.t.Helper()
	stdout, stderr, code := invoke(s.t, []string{"ONCED_NODES=" + s.api}, args...)
	if code != exitDone {
		s.t.Fatalf("%q: exit code %d: %s", args, code, stderr)
	}
	return stdout
}

func TestKeysResume(t *testing.T) {
	t.Parallel()
	s := shop{t: t, api: startNode(t, nil).api}
	keys := func(args string) string { return s.succeed(strings.Fields("keys " + args)...) }
	one := s.stopNamed("one")
	s.stopNamed("two")
	s.stopNamed("erased")
	s.startNamed("running")
	unknown(t, s.api, "plain")
	keys("erase erased --reason r")

	for _, text := range []string{stored.ProcessEnded, "which waits for a person", "fix what ends the process", "onced keys resume --tenant=default one --reason"} {
		wantText(t, keys("get A-one"), text)
	}
	wantText(t, keys("get erased"), "undo it by hand")
	wantText(t, keys("list --unfinished"), "stopped: its process has")
	for _, key := range []string{"plain", "running", "erased"} {
		s.fail("only an interrupted named operation", "keys", "resume", key, "--reason=r")
	}
	s.fail("--reason", "keys", "resume", "one")
	s.fail("--yes", "keys", "resume", "--reason=r")
	s.fail("empty", "keys", "resume", "", "--reason=r", "--yes")
	s.fail("empty", "keys", "resume", "--route=", "--reason=r", "--yes")
	s.fail("is not released", "keys", "resolve", "one", "--outcome=released", "--reason=r")
	const settleAll = "resolve --outcome completed --status 200 --reason r --yes"
	wantText(t, keys(settleAll), "\n1 settled")
	list := writeFile(t, fmt.Sprintf(`{"records":[{"tenant":"default","scope":"","key":"one","state":"unknown","token":%d}],"next_cursor":""}`, one.Token))
	wantText(t, keys(settleAll+" --from "+list), "No unknown keys match")

	keys("resume one --dry-run")
	wantText(t, keys("resume --dry-run"), "2 operations")
	wantText(t, keys("resume --route other --reason r"), "0 records")
	wantFields(t, keys("resume one --reason fixed"), "state resuming")
	wantFields(t, keys("get one"), "decision resumed by\nnext the operation is being resumed")
	wantText(t, keys("resume --all-tenants --reason r --yes --output json"), `{"resumed":1,"changed":0,"failed":0}`)
}

func TestKeysResumeAfterImport(t *testing.T) {
	t.Parallel()
	s, file := shop{t: t, api: startNode(t, nil).api}, filepath.Join(t.TempDir(), "keys.jsonl")
	operation := s.startNamed("k")
	s.complete(s.step(operation, "stock"))
	s.step(operation, "charge")
	s.succeed("export", file)

	s.api = startNode(t, nil).api
	s.succeed("import", "jsonl", file)
	got := runOK(t, s.api, "keys", "get", "k")
	wantFields(t, got, "state stopped\nstep stock done\nstep charge unknown")
	wantText(t, got, "onced keys resolve --tenant=default k --step=charge")
	runOK(t, s.api, "keys", "resolve", "k", "--step=charge", "--outcome=completed", "--result=null", "--reason=r")
	runOK(t, s.api, "keys", "resume", "k", "--reason=r")
	operation = s.startNamed("k")
	for _, name := range []string{"stock", "charge"} {
		if s.step(operation, name).Response.Body != "null" {
			t.Errorf("the step %s was not replayed", name)
		}
	}
	s.complete(operation)
}

func TestStatusNamed(t *testing.T) {
	now := onced.InstantOf(time.Now())
	for want, keys := range map[string]onced.UnknownKeys{
		"healthy\n": {Resuming: 1, Since: now},
		"healthy, but 1 operation is still being resumed\n": {Resuming: 1, Since: now.Add(-time.Hour)},
		"healthy, but 1 operation waits for a person\n":     {Stopped: 1, StopReason: onced.StoppedByGap, Since: now},
	} {
		keys.Count, keys.Unfinished = 1, 1
		status := onced.ClusterStatus{NodeID: "n1", Role: "leader", Leader: "n1", UnknownKeys: []onced.UnknownKeys{keys}}
		r, _ := newStatusReport(surveyOf(status))
		var out strings.Builder
		err := r.print(&out)
		if got := out.String(); err != nil || !strings.HasPrefix(got, want) || strings.Contains(got, "retr") || !strings.Contains(got, keys.StopReason.Explanation()) {
			t.Errorf("want %sgot %v:\n%s", want, err, got)
		}
	}
}
