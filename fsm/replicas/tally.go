package replicas

import (
	"maps"
	"slices"

	"github.com/onced/onced"
)

// Mark is a node's checksum of all writes before the log entry at Index. A checksum that is wrong stays wrong at all
// later marks.
type Mark struct{ Index, Checksum uint64 }

// maxMarks is about an hour of marks. A node that is further behind is compared once it is closer.
const maxMarks = 3600

// Tally compares the voters' marks with those of a leader. The zero value is ready to use.
type Tally struct {
	own       []timedMark          // the oldest first
	agreed    map[string]timedMark // by voter, its last mark that was equal to the leader's
	confirmed uint64               // the index of the last mark at which the leader was in the majority
}

// timedMark is a mark that covers all writes before a time.
type timedMark struct {
	Mark
	at onced.Instant
}

// Result says whether the voters agree, and which of them differ.
type Result struct {
	Majority  *Mark         // what a majority has at the leader's last mark, or nil
	Outvoted  []string      // the voters that differ from a majority, sorted
	Undecided bool          // voters differ, and no majority agrees
	Since     onced.Instant // when those that differ last agreed; 0 if this leader has not seen that
}

// Add records the leader's last mark, which was written after the given time.
func (t *Tally) Add(m Mark, at onced.Instant) {
	if m.Index != t.Last() {
		t.own = append(t.own[max(0, len(t.own)-maxMarks):], timedMark{m, at})
	}
}

// Last returns the index of the leader's last mark, or 0.
func (t *Tally) Last() uint64 {
	if len(t.own) == 0 {
		return 0
	}
	return t.own[len(t.own)-1].Index
}

// HasAgreed reports whether a voter has agreed with the leader at its last mark.
func (t *Tally) HasAgreed(voter string) bool { return t.agreed[voter].Index == t.Last() }

// Count compares the last marks of the voters that have responded, including the leader. voters also counts those that
// have not.
func (t *Tally) Count(reports map[string]Mark, voters int) (r Result) {
	if t.agreed == nil {
		t.agreed = map[string]timedMark{}
	}
	votes := map[Mark]int{}
	var differing []string
	for name, m := range reports {
		i := slices.IndexFunc(t.own, func(own timedMark) bool { return own.Index == m.Index })
		switch {
		case i < 0:
			continue
		case t.own[i].Mark == m:
			t.agreed[name] = t.own[i]
		default:
			differing = append(differing, name)
			r.Since = max(r.Since, t.agreed[name].at)
		}
		votes[m]++
		if m.Index == t.Last() && 2*votes[m] > voters {
			r.Majority = &m
		}
	}
	if r.Majority != nil && *r.Majority != t.own[len(t.own)-1].Mark {
		// The leader is wrong. That says nothing about the voters at earlier marks, which the verdict checks.
		for _, name := range slices.Sorted(maps.Keys(reports)) {
			if m := reports[name]; m.Index == t.Last() && m != *r.Majority {
				r.Outvoted = append(r.Outvoted, name)
			}
		}
		return r
	}
	if r.Majority != nil {
		t.confirmed = t.Last()
	}
	for _, name := range slices.Sorted(slices.Values(differing)) {
		if reports[name].Index <= t.confirmed {
			r.Outvoted = append(r.Outvoted, name)
		} else {
			r.Undecided = true
		}
	}
	return r
}
