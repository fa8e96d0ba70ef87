package seat

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// forgetAfter is how long a process is remembered after it was last heard of.
const forgetAfter = 4 * roundInterval

// sighting is what is known about another process. Times are on this process's monotonic clock.
type sighting struct {
	presence
	first, last time.Duration // when its first and its last message arrived
	alive       time.Duration // it was running at this time or later; a message can arrive after its sender has ended
}

// sightings are the processes that were heard of recently, by presence.Process.
type sightings map[string]sighting

// add records a message, and reports whether it says something new about its sender.
func (s sightings) add(p presence, alive, now time.Duration) bool {
	old, known := s[p.Process]
	if !known {
		old.first = now
	}
	s[p.Process] = sighting{presence: p, first: old.first, last: now, alive: max(old.alive, alive)}
	return !known || old.State != p.State
}

func (s sightings) forget(now time.Duration) {
	maps.DeleteFunc(s, func(_ string, p sighting) bool { return now-p.last > forgetAfter })
}

// of returns the processes with a server ID, the oldest first.
func (s sightings) of(id raft.ServerID) []sighting {
	list := slices.DeleteFunc(slices.Collect(maps.Values(s)), func(p sighting) bool { return p.ServerID != id })
	slices.SortFunc(list, func(a, b sighting) int { return cmp.Compare(a.first, b.first) })
	return list
}

// twins returns two processes with a server ID that have run at the same time: each was running after the other had started.
func (s sightings) twins(id raft.ServerID) (a, b presence, ok bool) {
	list := s.of(id)
	for i, a := range list {
		for _, b := range list[i+1:] {
			if a.alive > b.first && b.alive > a.first {
				return a.presence, b.presence, true
			}
		}
	}
	return a, b, false
}
