//go:build linux

package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/chaos/check"
	"github.com/onced/onced/lab/chaos/history"
)

func TestReport(t *testing.T) {
	const ms = int64(time.Millisecond)
	r := report{Seed: 7, Rounds: 1, Effects: map[string][]interruption{}}
	h := &history.History{Sent: 1234, Writes: []int64{400 * ms, 0, 100 * ms, 1000 * ms}, Faults: []history.Fault{
		{Names: []string{"kill-all"}, Begin: 50 * ms, End: 450 * ms},
		{Names: []string{"cut-all", "kill-all"}, Begin: 50 * ms, End: 450 * ms},
		{Names: []string{"kill-all"}, Begin: 900 * ms, End: 1100 * ms},
	}, Stalls: []history.Stall{{Begin: 0, End: 800 * ms}, {Begin: 900 * ms, End: 1000 * ms}}}
	h.Payments = []history.Payment{{Last: true}, {Pays: true}, {Pays: true}, {Pays: true, Last: true}}
	r.add(h, time.Second, []check.Violation{{Check: check.Records, Key: "k", Text: "lost"}})
	verdict := func(s history.Situation, pause int64, faults ...string) check.Verdict {
		return check.Verdict{Pause: time.Duration(pause), Period: history.Period{Faults: faults, Situations: []history.Situation{s}, End: 900 * ms}}
	}
	excused := verdict(history.NoFault, 2500*ms)
	excused.Excused = true
	r.addVerdicts([]check.Verdict{
		verdict(history.Repaired, 600*ms, "kill-all"), verdict(history.Repaired, 700*ms, "cut-all", "kill-all"),
		verdict(history.Repaired, 100*ms, "kill-all"), excused,
	})
	dir := filepath.Join(t.TempDir(), "new")
	if err := r.write(dir); err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(filepath.Join(dir, "campaign.json"))
	if err != nil {
		t.Fatal(err)
	}
	var decoded report
	if err := json.Unmarshal(raw, &decoded); err != nil {
		t.Fatal(err)
	}
	if got := decoded.Effects["kill-all"]; len(got) != 2 || got[0] != (interruption{Duration: 0.9, Pause: 0.6, Limit: "10 s", Repaired: true}) {
		t.Errorf("effects %v", got)
	}
	page, err := os.ReadFile(filepath.Join(dir, "campaign.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"1,234 calls, 4 acknowledged writes", "3 faults, 1 of them combined", "- records: k: lost",
		"| kill-all            |     2 |       0.10 s |        0.60 s | 10 s after repair |",
		"| (two faults)        |     1 |       0.70 s |        0.70 s | 10 s after repair |",
		"| (between faults)    |     1 |       2.50 s |        2.50 s |               2 s |",
		"2 stalls, 0.90 s in total, the longest 0.80 s", "excused 1 periods",
		"1 keys with guards", "with pays: 1 orders, with 3 keys",
	} {
		if !strings.Contains(string(page), want) {
			t.Errorf("missing %q in\n%s", want, page)
		}
	}
}

func TestEndsCampaign(t *testing.T) {
	for _, tc := range []struct {
		bug, check string
		want       bool
	}{
		{"", check.Records, true}, {"", check.Progress, false}, {"", check.Findings, false},
		{"ghost", check.Progress, false}, {"keep-slow-leader", check.Progress, true},
	} {
		c := &campaign{options: options{Bug: tc.bug}}
		if c.endsCampaign(check.Violation{Check: tc.check}) != tc.want {
			t.Errorf("%+v: got %v", tc, !tc.want)
		}
	}
}
