package check

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/lab/chaos/history"
)

// Limit is what the cluster must achieve in a situation. A zero value is not checked.
type Limit struct {
	Situation history.Situation
	Pause     time.Duration // the longest pause
	Syncs     int           // the longest pause, as a multiple of the delay of a sync
	Elections int           // the most elections
}

// Limits has the limit of each situation. If two faults leave a healthy majority, their limits are added.
var Limits = []Limit{
	{Situation: history.NoFault, Pause: 2 * time.Second},
	{Situation: history.LeaderWorks, Pause: 2 * time.Second},
	{Situation: history.LeaderSlow, Pause: 2 * time.Second},
	// An election takes about a second, and each split vote adds up to 0.8 s.
	{Situation: history.LeaderFails, Pause: 3 * time.Second},
	// A leader that loses many packets can keep its role, while TCP doubles the wait after each loss.
	{Situation: history.BadLinks, Pause: 10 * time.Second},
	// A write waits for up to three syncs, and for three more if a purge starts a new log segment. If it then times out,
	// the next write needs another three. The tenth sync is a margin for work other than syncing.
	{Situation: history.SlowNeeded, Syncs: 10},
	// The disks do not become slow at the same instant, so the first leader may step aside. Its successor may need a
	// second vote.
	{Situation: history.AllSlow, Elections: 2},
	// Nodes must start, and connections that were cut must time out.
	{Situation: history.Repaired, Pause: 10 * time.Second},
}

func (l Limit) String() string {
	switch {
	case l.Syncs > 0:
		return fmt.Sprintf("%d syncs", l.Syncs)
	case l.Elections > 0:
		return fmt.Sprintf("%d elections", l.Elections)
	}
	return fmt.Sprintf("%g s", l.Pause.Seconds())
}

// LimitOf returns the sum of the limits of the situations.
func LimitOf(situations ...history.Situation) (sum Limit) {
	for _, s := range situations {
		l := Limits[slices.IndexFunc(Limits, func(l Limit) bool { return l.Situation == s })]
		sum.Pause, sum.Syncs, sum.Elections = sum.Pause+l.Pause, sum.Syncs+l.Syncs, sum.Elections+l.Elections
	}
	return sum
}

// electionStall is the shortest stall of the machine that can cause an election: the election timeout, less the time
// between two heartbeats.
const electionStall = 300 * time.Millisecond

// Verdict is the progress of the cluster in one period.
type Verdict struct {
	history.Period
	Pause   time.Duration // the longest one, as clients saw it
	Excused bool          // the period is within its limit only because the machine stalled
}

// Pauses judges the progress in each period of the history.
//
// A pause is the time between two acknowledged probes, or between one and the edge of the period. The time in which the
// machine stalled is subtracted before a pause is compared with its limit.
//
// If a healthy majority could do without a slow disk, a probe counts only if it took less time than one slow sync.
// Otherwise, a leader could keep its role and delay every write, as long as each sync is shorter than the limit.
func Pauses(h *history.History) (verdicts []Verdict, found []Violation) {
	for _, p := range h.Periods {
		limit, v := LimitOf(p.Situations...), Verdict{Period: p}
		violate := func(at int64, format string, args ...any) {
			name := strings.Join(p.Faults, " and ")
			if name == "" {
				name = string(history.NoFault)
			}
			found = append(found, Violation{Check: Progress, Text: fmt.Sprintf("%s, at %.1f s (%s): %s", name,
				time.Duration(at).Seconds(), h.Time(at).Format("15:04:05.000"), fmt.Sprintf(format, args...))})
		}
		var within time.Duration
		if limit.Pause > 0 {
			within = p.SyncDelay
		}
		var worst pause
		for _, next := range pausesIn(h, p, within) {
			if v.Pause = max(v.Pause, next.length); next.net() > worst.net() {
				worst = next
			}
		}
		switch allowed := limit.Pause + time.Duration(limit.Syncs)*p.SyncDelay; {
		case allowed == 0 || v.Pause <= allowed:
		case worst.net() <= allowed:
			v.Excused = true
		default:
			what := "no write was acknowledged"
			if within > 0 {
				what = fmt.Sprintf("no write was faster than the slow sync of %.2f s", within.Seconds())
			}
			violate(worst.begin, "%s for %.2f s; the limit is %.2f s, and the machine stalled for %.2f s",
				what, worst.length.Seconds(), allowed.Seconds(), worst.stalled.Seconds())
		}
		switch {
		case limit.Elections == 0 || p.Elections <= limit.Elections:
		case p.Elections <= limit.Elections+longStalls(h, p):
			v.Excused = true
		default:
			violate(p.Begin, "%d elections; the limit is %d", p.Elections, limit.Elections)
		}
		verdicts = append(verdicts, v)
	}
	return verdicts, found
}

type pause struct {
	begin   int64
	length  time.Duration
	stalled time.Duration // the part in which the machine stalled
}

func (p pause) net() time.Duration { return p.length - p.stalled }

// pausesIn returns all pauses of a period. Unless within is 0, it ignores the probes that took that long.
func pausesIn(h *history.History, p history.Period, within time.Duration) (all []pause) {
	last := p.Begin
	add := func(end int64) {
		next := pause{begin: last, length: time.Duration(end - last)}
		for _, s := range h.Stalls {
			next.stalled += overlap(s, last, end)
		}
		all, last = append(all, next), end
	}
	for _, probe := range h.Probes {
		if probe.Acked > p.Begin && probe.Acked < p.End && (within == 0 || probe.Acked-probe.Sent < int64(within)) {
			add(probe.Acked)
		}
	}
	add(p.End)
	return all
}

func overlap(s history.Stall, begin, end int64) time.Duration {
	return time.Duration(max(0, min(s.End, end)-max(s.Begin, begin)))
}

// longStalls returns the number of stalls in the period that can have caused an election.
func longStalls(h *history.History, p history.Period) (n int) {
	for _, s := range h.Stalls {
		if overlap(s, p.Begin, p.End) >= electionStall {
			n++
		}
	}
	return n
}
