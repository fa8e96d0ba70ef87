package catchup

import (
	"fmt"

	"github.com/onced/onced/store"
)

// reserveOf returns the free space that a node leaves untouched while it keeps its log, given the space at the beginning.
// That is a tenth of the disk, and at least four times the minimum. A disk that already has little more can still spare a
// quarter of what is free, because the cluster could otherwise never repair a member.
func reserveOf(s store.Space) uint64 {
	spare := s.Free / 4
	if s.Free > s.Min {
		spare = min(spare, (s.Free-s.Min)/2)
	}
	return min(max(s.Total/10, 4*s.Min), s.Free-spare)
}

// shortage returns why this node has no more room for the members that are catching up, and what to do. It returns "" if
// there is room. The free space also reflects the files that a copy keeps after the table has replaced them.
func (t *Tracker) shortage(s store.Space) string {
	const advice = "give the member a faster link or disk, or let it catch up under less load"
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, keeps := t.firstNeeded(); !keeps {
		t.reserve = 0
		return ""
	}
	if t.reserve == 0 {
		t.reserve = reserveOf(s)
	}
	if s.Total > 0 && s.Free < t.reserve { // The space is zero if it is unknown.
		return fmt.Sprintf("only %d MiB of its own disk were free: enlarge the disks, %s", s.Free>>20, advice)
	}
	if err := t.cfg.Dir.CheckLogLength(); err != nil {
		return fmt.Sprintf("%v: %s", err, advice)
	}
	return ""
}
