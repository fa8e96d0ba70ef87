//go:build long

package explore

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// bug is a change to the production code that the search must detect.
type bug struct {
	name     string
	file     string // from the root of the repository
	old, new string
	scenario string
	broken   string // what the search reports
}

const (
	twoCharges  = "The service charges twice for one key."
	noHolder    = "Nobody holds the reservation"
	attemptSeen = "although its outcome is open"
	twoKeys     = "The provider charges two keys for one order."
	overlap     = "Two keys for one order run at the same time."
)

var bugs = []bug{{
	name: "a release under retry forgets that an earlier attempt may have charged",
	file: "fsm/holder.go", old: "if row.EarlierMayHaveRun {", new: "if false {",
	scenario: "retry", broken: attemptSeen,
}, {
	name: "a lookup counts as soon as the gateway has given up on the attempt",
	file: "internal/protect/timing.go", old: "return rec.ReportedUnknownAt.Add(withClockError(w.After))", new: "return rec.ReportedUnknownAt",
	scenario: "lookup", broken: twoCharges,
}, {
	name: "a lookup counts before the attempt of a crashed gateway has ended",
	file: "internal/protect/timing.go", old: "+ withClockError(min(rec.Lease, SendWithin)+w.Timeout+w.After)", new: "",
	scenario: "lookup", broken: twoCharges,
}, {
	name: "a lookup does not allow for the error of the cluster's clock",
	file: "internal/protect/timing.go", old: "return d + d/100 + 100*time.Millisecond", new: "return d",
	scenario: "lookup", broken: twoCharges,
}, {
	name: "a late reserve takes a key whose retention has ended",
	file: "fsm/executor.go", old: "if old != nil && (row == nil || row.Owner != old.Owner) {", new: "if false {",
	scenario: "hold", broken: noHolder,
}, {
	name: "an operation that has happened runs again because its reservation was lost",
	file: "internal/protect/state.go", old: "		case happened:\n			s.Step = Complete", new: "		case happened:\n			s.Step = Run",
	scenario: "hold", broken: "sends the same request to the service twice",
}, {
	name: "every error means that the reservation is lost",
	file: "internal/protect/state.go", old: "return code == onced.CodeStaleToken ||", new: "return code != \"\" ||",
	scenario: "hold", broken: noHolder,
}, {
	name: "a completion needs no token",
	file: "fsm/holder.go", old: "case row == nil || row.Token != c.Token:\n		return row, OutcomeStaleToken, nil\n	}", new: "case row == nil:\n		return row, OutcomeStaleToken, nil\n	}",
	scenario: "retry", broken: "belongs to another payload",
}, {
	name: "a release needs no token",
	file: "fsm/holder.go", old: "case row.Token != c.Token:", new: "case false:",
	scenario: "hold", broken: twoCharges,
}, {
	name: "a canceled owner gets a reservation",
	file: "fsm/grant.go", old: "if x.now < until {", new: "if until < 0 {",
	scenario: "hold", broken: noHolder,
}, {
	name: "an unknown outcome is treated as not executed",
	file: "internal/protect/state.go", old: "Unknown: Report,", new: "Unknown: Release,",
	scenario: "hold", broken: twoCharges,
}, {
	name: "an operation starts although its lease has expired",
	file: "internal/protect/state.go", old: `case e.Code != "" || e.Expired:`, new: `case e.Code != "":`,
	scenario: "short lease", broken: twoCharges,
}, {
	name: "an operator settles another attempt than the one that was checked",
	file: "fsm/operator.go", old: "case row.Token != token:", new: "case false:",
	scenario: "lookup", broken: twoCharges,
}, {
	name: "a background lookup releases the key although another attempt has taken over",
	file: "internal/protect/record.go", old: "return k.Release(ctx, onced.ReleaseRequest{ID: id, Token: token})",
	new:      "rec, _ := k.Get(ctx, onced.GetRequest{ID: id})\n		return k.Release(ctx, onced.ReleaseRequest{ID: id, Token: rec.Token})",
	scenario: "lookup", broken: twoCharges,
}, {
	name: "a lookup counts before the gap is quiet",
	file: "internal/protect/state.go", old: "e.Outcome == NotExecuted && !e.Early", new: "e.Outcome == NotExecuted",
	scenario: "restore", broken: twoCharges,
}, {
	name: "a takeover during a gap is not marked",
	file: "fsm/grant.go", old: "	next.Attempt++\n", new: "	if next.Attempt++; r.Takeover != 0 {\n		next.GapQuietAt = 0\n	}\n",
	scenario: "restore", broken: twoCharges,
}, {
	name: "an accepted change does not wait for the attempts of the old route",
	file: "fsm/routes.go", old: "e.Now+holderTime(&old.Route), ", new: "",
	scenario: "change", broken: twoCharges,
}, {
	name: "a shared lookup settles an attempt that has not asked the service",
	file: "internal/protect/gap.go", old: "return !shared || rec.GapQuietAt == 0", new: "return !shared || rec.ReportedUnknownAt == 0",
	scenario: "shared lookup", broken: "belongs to another account",
}, {
	name: "the answer of a slow lookup counts, although its question came too early",
	file: "fsm/lookup.go", old: "counts != 0 && asked.At >= counts", new: "counts != 0 && x.now >= counts",
	scenario: "client lookup", broken: "says that it was not executed",
}, {
	name: "an attempt that was taken over starts another step",
	file: "fsm/steps.go", old: " || op.Token != r.Step.Token", new: "",
	scenario: "steps", broken: "an attempt that was taken over",
}, {
	name: "a guard ignores an unknown record",
	file: "fsm/guard.go", old: "return OutcomeGuardUnknown\n", new: "return 0\n",
	scenario: "order", broken: overlap,
}, {
	name: "a decline frees the guard although a step has charged",
	file: "fsm/decline.go", old: "step != nil && !step.Extra.declined()", new: "step.IsOpen()",
	scenario: "order steps", broken: twoKeys,
}, {
	name: "an idle operation can continue after it has lost its guard",
	file: "fsm/guard.go", old: "if !m.idle {", new: "if !m.idle || !m.row.hasSteps() {",
	scenario: "order steps", broken: overlap,
}, {
	name: "a payment asks before it has taken the order",
	file: "fsm/order.go", old: "	if q := order.question; q.isOpen(x.now) && q.token == r.Pays.Token && q.key == r.id {",
	new:      "	if q := (orderQuestion{askedAt: x.now}); answer != \"\" {",
	scenario: "pays", broken: paidTwice,
}, {
	name: "the answer about an order counts although a late holder has ended since its question",
	file: "fsm/order.go", old: "if order.question.isOpen(x.now) {", new: "if false {",
	scenario: "pays", broken: paidTwice,
}, {
	name: "the shop's own table frees an order",
	file: "fsm/order.go", old: "p.proof && r.subject().Pays.Proof", new: "true",
	scenario: "pays without proof", broken: paidTwice,
}, {
	name: "an order counts as unpaid before the gap is quiet",
	file: "fsm/order.go", old: "case p.askedAt < p.quietAt:", new: "case false:",
	scenario: "pays restore", broken: paidTwice,
}, {
	name: "a frozen attempt continues beside its resume",
	file: "fsm/steps.go", old: "op.Token != r.Step.Token || ", new: "",
	scenario: "pays race", broken: notFenced,
}, {
	name: "a resume pays without asking about the order",
	file: "fsm/named.go", old: "case !n.Resumed && !op.LeaseExpired(x.now):", new: "case true:",
	scenario: "pays resume", broken: paidTwice,
}, {
	name: "a payment is canceled before its interrupted step is looked up",
	file: "fsm/steps.go", old: "	steps := slices.Clone(r.parent.row.Extra.Steps)",
	new:      "	if r.Pays != nil && r.parent.row.named().Replaced {\n		return nil, OutcomeCanceledForKey, nil\n	}\n	steps := slices.Clone(r.parent.row.Extra.Steps)",
	scenario: "pays resume", broken: notFinished,
}, {
	name: "only the sweeper writes the memory",
	file: "fsm/reserve.go", old: "err := x.loadRetired(r)", new: "err := x.load(r)",
	scenario: "late retry", broken: wrongDecision(runs, keyExpired),
}, {
	name: "the memory has declines",
	file: "fsm/remember.go", old: "!standing.Declined && ", new: "",
	scenario: "late retry", broken: wrongDecision(keyExpired, runs),
}, {
	name: "the memory has the declines of an earlier release",
	file: "fsm/remember.go", old: "r.CompletedAt <= m.Memory.Since", new: "false",
	scenario: "late upgrade", broken: wrongDecision(keyExpired, runs),
}, {
	name: "the memory ends a day early",
	file: "fsm/memory.go", old: "dayOf(now)-stored.RememberedDays,", new: "dayOf(now)-stored.RememberedDays+1,",
	scenario: "late retry", broken: "although it has room for it",
}, {
	name: "the memory refuses a caller with its own tombstone",
	file: "fsm/remember.go", old: "if r.TombstoneMs != 0 {", new: "if false {",
	scenario: "late periods", broken: wrongDecision(keyExpired, runs),
}, {
	name: "the memory misses an ended member of a guard",
	file: "fsm/remember.go", old: "ids = append(ids, g.members...)", new: "_ = g",
	scenario: "late order", broken: wrongDecision(runs, alreadyDone),
}, {
	name: "the memory of a guard stays in its account",
	file: "fsm/remember.go", old: "[]onced.ID{own, guard}", new: "[]onced.ID{own}",
	scenario: "late accounts", broken: wrongDecision(runs, alreadyDone),
}, {
	name: "the memory exceeds its limit",
	file: "fsm/memory.go", old: "m.Total() > m.Limit", new: "m.Total() > m.Limit+1",
	scenario: "late limit", broken: "more than its limit",
}}

// TestSearchFindsBugs plants each bug in the real source and expects the search to find it.
func TestSearchFindsBugs(t *testing.T) {
	testenv.Processes(t)
	for _, b := range bugs {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			search := "^TestSearch$/^" + strings.ReplaceAll(b.scenario, " ", "_") + "$"
			cmd := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-tags=exhaustive", "-count=1", "-overlay", b.plant(t), "-run", search, ".")
			out, err := cmd.CombinedOutput()
			if err == nil || !strings.Contains(string(out), b.broken) || !strings.Contains(string(out), "--- FAIL: TestSearch") {
				t.Errorf("expected the search to report %q: %v\n%s", b.broken, err, out)
			}
		})
	}
}

// plant writes the changed file and returns the name of an overlay for the go command.
func (b bug) plant(t *testing.T) string {
	original, err := filepath.Abs(filepath.Join("../..", b.file))
	if err != nil {
		t.Fatal(err)
	}
	source, err := os.ReadFile(original)
	if err != nil {
		t.Fatal(err)
	}
	if strings.Count(string(source), b.old) != 1 {
		t.Fatalf("%s contains the following text %d times, expected 1; update the planted bug:\n%s", b.file, strings.Count(string(source), b.old), b.old)
	}
	changed, overlay := filepath.Join(t.TempDir(), "changed.go"), filepath.Join(t.TempDir(), "overlay.json")
	if err := os.WriteFile(changed, []byte(strings.Replace(string(source), b.old, b.new, 1)), 0o644); err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(map[string]map[string]string{"Replace": {original: changed}})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(overlay, text, 0o644); err != nil {
		t.Fatal(err)
	}
	return overlay
}
