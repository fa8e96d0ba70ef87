package slowdisk

import (
	"slices"
	"time"
)

const (
	// muchFaster is the factor by which a disk must be faster to replace a slow one.
	muchFaster = 5
	// maxLag is the number of committed entries that a voter can lack and still count as up to date.
	maxLag = 100
	// syncsPerElection counts the candidate's term, and a voter's term and vote, with two syncs each.
	syncsPerElection = 6
)

// Report is what a voter says about itself.
type Report struct {
	ID        string   `json:"id"`
	Disk      Reading  `json:"disk"`
	Ready     bool     `json:"ready"`
	Term      uint64   `json:"term"`
	Leads     bool     `json:"leads"` // it serves as the leader in Term
	LastIndex uint64   `json:"last_index"`
	Reaches   []Report `json:"reaches,omitempty"` // of the voters that have just responded to it, if it was asked for them
}

// Survey contains what a node knows about the disks of the voters.
type Survey struct {
	Own     Reading
	Limit   time.Duration // of the Meter
	Commit  uint64        // this node's commit index
	Voters  int           // including this node
	Reports []Report      // of the other voters that have responded
}

func (s Survey) isMajority(count int) bool { return 2*count > s.Voters }

// Dispensable reports whether this node is slow, while the others form a majority without it and are much faster.
func (s Survey) Dispensable() bool {
	faster := 0
	for _, r := range s.Reports {
		if r.Ready && r.LastIndex+maxLag >= s.Commit && r.Disk.Worst <= s.Own.Worst/muchFaster {
			faster++
		}
	}
	return s.Own.Slow && s.isMajority(faster)
}

// MaxAge returns how old a measurement of another voter can be to justify a handover. It must have begun after this
// disk became slow, because the cause may affect all disks.
func (r Reading) MaxAge() time.Duration {
	if r.Slow {
		return min(r.SlowFor, time.Second)
	}
	return time.Second
}

// Successor returns the voter to which a leader should hand over now, if there is one. That voter can win an election,
// and commit entries, with fast voters alone. This node need not reach them, and they may have to catch up first.
func (s Survey) Successor() (id string, ok bool) {
	if !s.Own.Slow || s.Own.Current <= s.Limit {
		return "", false
	}
	isFast := func(r Report) bool { return r.Disk.Worst <= s.Own.Current/muchFaster && r.Disk.Age <= s.Own.MaxAge() }
	for _, candidate := range s.Reports {
		votes := 1
		for _, voter := range candidate.Reaches {
			if isFast(voter) && voter.LastIndex <= candidate.LastIndex {
				votes++
			}
		}
		if candidate.Ready && isFast(candidate) && s.isMajority(votes) {
			return candidate.ID, true
		}
	}
	return "", false
}

// Patience returns how much longer than usual a candidate must wait for votes. It is zero unless the election needs a
// slow disk. A candidate that gave up earlier would begin a new term before the votes of the last one are stored.
func (s Survey) Patience() time.Duration {
	needs := []time.Duration{s.Own.delay()}
	for _, r := range s.Reports {
		needs = append(needs, r.Disk.delay())
	}
	if !s.isMajority(len(needs)) {
		return 0
	}
	slices.Sort(needs)
	return syncsPerElection * needs[s.Voters/2]
}

func (r Reading) delay() time.Duration {
	if r.Slow {
		return r.Worst
	}
	return 0
}
