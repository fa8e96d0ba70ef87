package check

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/chaos/history"
)

const msec = int64(time.Millisecond)

// probes returns a probe for every 20 ms between two times. All values are milliseconds.
func probes(from, to, latency int64) (all []history.Probe) {
	for at := from; at <= to; at += 20 {
		all = append(all, history.Probe{Sent: (at - latency) * msec, Acked: at * msec})
	}
	return all
}

// gap returns fast probes from 0 to 30 s, except between two times.
func gap(from, to int64) []history.Probe { return append(probes(0, from, 5), probes(to, 30_000, 5)...) }

func stall(from, to int64) []history.Stall {
	return []history.Stall{{Begin: from * msec, End: to * msec}}
}

func TestPauses(t *testing.T) {
	// Each period lasts from 10 s to 20 s.
	for name, tc := range map[string]struct {
		situation, second history.Situation
		delay             int64
		elections         int
		probes            []history.Probe
		stalls            []history.Stall

		pause     int64
		excused   bool
		violation string
	}{
		"at the limit":             {probes: gap(11_000, 13_000), pause: 2000},
		"above the limit":          {probes: gap(11_000, 13_020), pause: 2020, violation: "no fault, at 11.0 s"},
		"no write at all":          {pause: 10_000, violation: "for 10.00 s; the limit is 2.00 s"},
		"until the end":            {probes: gap(17_000, 25_000), pause: 3000, violation: "for 3.00 s"},
		"mostly before the period": {probes: gap(1000, 11_000), pause: 1000},
		"a failed leader":          {situation: history.LeaderFails, probes: gap(10_000, 12_500), pause: 2500},
		"two faults":               {situation: history.LeaderFails, second: history.LeaderSlow, probes: gap(10_000, 15_000), pause: 5000},
		"two faults, too long": {
			situation: history.LeaderFails, second: history.LeaderSlow, probes: gap(10_000, 15_100), pause: 5100, violation: "the limit is 5.00 s",
		},

		"a slow leader steps aside": {
			situation: history.LeaderSlow, delay: 500, probes: append(probes(10_500, 11_000, 500), probes(11_500, 20_000, 5)...), pause: 1500,
		},
		"a slow leader stays": {
			situation: history.LeaderSlow, delay: 500, probes: append(probes(10_500, 15_000, 500), probes(15_020, 20_000, 5)...),
			pause: 5020, violation: "no write was faster than the slow sync of 0.50 s",
		},
		"a needed slow leader writes": {situation: history.SlowNeeded, delay: 500, probes: probes(14_600, 20_000, 1500), pause: 4600},
		"a needed slow leader stops": {
			situation: history.SlowNeeded, delay: 300, probes: probes(14_000, 20_000, 900), pause: 4000, violation: "the limit is 3.00 s",
		},

		"leadership stays":   {situation: history.AllSlow, delay: 2000, elections: 2, pause: 10_000},
		"leadership circles": {situation: history.AllSlow, delay: 2000, elections: 3, pause: 10_000, violation: "3 elections"},
		"a stall causes an election": {
			situation: history.AllSlow, delay: 2000, elections: 3, stalls: stall(12_000, 12_500), pause: 10_000, excused: true,
		},
		"a short stall causes no election": {
			situation: history.AllSlow, delay: 2000, elections: 3, stalls: stall(12_000, 12_100), pause: 10_000, violation: "3 elections",
		},

		"the machine stalls": {probes: gap(11_000, 15_000), stalls: stall(11_500, 14_000), pause: 4000, excused: true},
		"a stall explains too little": {
			probes: gap(11_000, 15_000), stalls: stall(9000, 12_000), pause: 4000, violation: "the machine stalled for 1.00 s",
		},
		"a stall explains only the longer pause": {
			probes: slices.Concat(probes(0, 11_000, 5), probes(15_000, 16_000, 5), probes(19_000, 20_000, 5)),
			stalls: stall(11_000, 15_000), pause: 4000, violation: "at 16.0 s",
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := history.Period{
				Situations: []history.Situation{cmp.Or(tc.situation, history.NoFault)}, SyncDelay: time.Duration(tc.delay * msec),
				Elections: tc.elections, Begin: 10_000 * msec, End: 20_000 * msec,
			}
			if tc.second != "" {
				p.Situations = append(p.Situations, tc.second)
			}
			verdicts, found := Pauses(&history.History{Periods: []history.Period{p}, Probes: tc.probes, Stalls: tc.stalls})
			if v := verdicts[0]; v.Pause != time.Duration(tc.pause*msec) || v.Excused != tc.excused {
				t.Errorf("pause %s, excused %v; want %d ms, %v", v.Pause, v.Excused, tc.pause, tc.excused)
			}
			if tc.violation == "" && len(found) > 0 ||
				tc.violation != "" && (len(found) != 1 || found[0].Check != Progress || !strings.Contains(found[0].Text, tc.violation)) {
				t.Errorf("violations %v, want %q", found, tc.violation)
			}
		})
	}
}
