//go:build e2e

package keys

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/stored"
)

func TestKeysResume(t *testing.T) {
	t.Parallel()
	s := rig.Shop{T: t, API: rig.StartNode(t, nil).API}
	keys := func(args string) string { return s.Succeed(strings.Fields("keys " + args)...) }
	one := s.StopNamed("one")
	s.StopNamed("two")
	s.StopNamed("erased")
	s.StartNamed("running")
	unknown(t, s.API, "plain")
	keys("erase erased --reason r")

	for _, text := range []string{stored.ProcessEnded, "which waits for a person", "fix what ends the process", "onced keys resume --tenant=default one --reason"} {
		rig.WantText(t, keys("get A-one"), text)
	}
	rig.WantText(t, keys("get erased"), "undo it by hand")
	rig.WantText(t, keys("list --unfinished"), "stopped: its process has")
	for _, key := range []string{"plain", "running", "erased"} {
		s.Fail("only an interrupted named operation", "keys", "resume", key, "--reason=r")
	}
	s.Fail("--reason", "keys", "resume", "one")
	s.Fail("--yes", "keys", "resume", "--reason=r")
	s.Fail("empty", "keys", "resume", "", "--reason=r", "--yes")
	s.Fail("empty", "keys", "resume", "--route=", "--reason=r", "--yes")
	s.Fail("is not released", "keys", "resolve", "one", "--outcome=released", "--reason=r")
	const settleAll = "resolve --outcome completed --status 200 --reason r --yes"
	rig.WantText(t, keys(settleAll), "\n1 settled")
	list := rig.WriteFile(t, fmt.Sprintf(`{"records":[{"tenant":"default","scope":"","key":"one","state":"unknown","token":%d}],"next_cursor":""}`, one.Token))
	rig.WantText(t, keys(settleAll+" --from "+list), "No unknown keys match")

	keys("resume one --dry-run")
	rig.WantText(t, keys("resume --dry-run"), "2 operations")
	rig.WantText(t, keys("resume --route other --reason r"), "0 records")
	rig.WantFields(t, keys("resume one --reason fixed"), "state resuming")
	rig.WantFields(t, keys("get one"), "decision resumed by\nsummary The operation is being resumed")
	rig.WantText(t, keys("resume --all-tenants --reason r --yes --output json"), `{"resumed":1,"changed":0,"failed":0}`)
}

func TestKeysResumeAfterImport(t *testing.T) {
	t.Parallel()
	s, file := rig.Shop{T: t, API: rig.StartNode(t, nil).API}, filepath.Join(t.TempDir(), "keys.jsonl")
	operation := s.StartNamed("k")
	s.CompleteStep(s.Step(operation, "stock"))
	s.Step(operation, "charge")
	s.Succeed("export", file)

	s.API = rig.StartNode(t, nil).API
	s.Succeed("import", "jsonl", file)
	got := rig.RunOK(t, s.API, "keys", "get", "k")
	rig.WantFields(t, got, "state stopped\nstep stock done\nstep charge unknown")
	rig.WantText(t, got, "onced keys resolve --tenant=default k --step=charge")
	rig.RunOK(t, s.API, "keys", "resolve", "k", "--step=charge", "--outcome=completed", "--result=null", "--reason=r")
	rig.RunOK(t, s.API, "keys", "resume", "k", "--reason=r")
	operation = s.StartNamed("k")
	for _, name := range []string{"stock", "charge"} {
		if s.Step(operation, name).Response.Body != "null" {
			t.Errorf("the step %s was not replayed", name)
		}
	}
	s.CompleteStep(operation)
}
