package catchup

import (
	"github.com/hashicorp/raft"
)

// Logs returns a log that keeps the entries that members need. Raft's TrailingLogs cannot do that, because it counts from
// the end of a log that keeps growing.
func (t *Tracker) Logs(logs raft.LogStore) raft.LogStore { return keptLogs{logs, t} }

type keptLogs struct {
	raft.LogStore
	tracker *Tracker
}

// DeleteRange implements raft.LogStore. Raft also uses it to remove conflicting entries, which must never stay. They
// always include the last entry, and a compaction never does.
func (l keptLogs) DeleteRange(first, last uint64) error {
	end, err := l.LastIndex()
	if err != nil {
		return err
	}
	if last < end {
		if last = l.tracker.limitCompaction(last); last < first {
			return nil
		}
	}
	return l.LogStore.DeleteRange(first, last)
}

// limitCompaction returns the last entry up to last that no member needs.
func (t *Tracker) limitCompaction(last uint64) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if first, keeps := t.firstNeeded(); keeps && first <= last {
		return max(first, 1) - 1
	}
	return last
}

// firstNeeded returns the first entry that a member needs, or false if this node keeps nothing. The caller holds mu.
func (t *Tracker) firstNeeded() (first uint64, keeps bool) {
	for _, m := range t.members {
		if m.isKept() && (!keeps || m.index < first) {
			first, keeps = m.index, true
		}
	}
	return first, keeps
}

// Keeps reports whether this node keeps its log for a member.
func (t *Tracker) Keeps() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, keeps := t.firstNeeded()
	return keeps
}
