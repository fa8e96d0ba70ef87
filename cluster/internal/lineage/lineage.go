// Package lineage describes the history of a Raft log by its terms, and compares two histories.
//
// Raft compares logs entry by entry, which is impossible after they are compacted. It also assumes that a term has one
// leader, which is false after a node has returned with an old copy of its disk. [Spans] need a few bytes for each term,
// so a node can keep them after the entries are gone. They identify a term by the time of its first entry.
//
// Spans can be incomplete, but must never be wrong. A comparison then has three results: [Spans.FirstMissing] proves that
// two histories differ, [Spans.Contain] proves that one continues the other, or neither does.
package lineage

import (
	"cmp"
	"slices"
	"sort"

	"github.com/hashicorp/raft"
)

// Span says that the entries from First to Last have the term Term. Adjacent entries may have it too.
type Span struct {
	Term  uint64 `json:"term"`
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	// Began is the time at which the leader appended First, in nanoseconds. It is 0 unless First is known to be the first
	// entry of the term.
	Began int64 `json:"began,omitempty"`
}

// Point returns the span of a single entry.
func Point(index, term uint64) Span { return Span{Term: term, First: index, Last: index} }

// Next returns the span of the entry that follows s.
func (s Span) Next(entry *raft.Log) Span {
	next := Point(entry.Index, entry.Term)
	if s.Last+1 == entry.Index && s.Term != 0 && s.Term < entry.Term && !entry.AppendedAt.IsZero() {
		next.Began = entry.AppendedAt.UnixNano()
	}
	return next
}

// Spans describe one history. They are ordered, with one span for each term. Methods do not modify them.
type Spans []Span

// maxSpans is the number of terms that are remembered.
const maxSpans = 500

// With returns the union with other spans of the same history. It ignores those without a term or an index.
func (s Spans) With(others ...Span) Spans {
	s = slices.Clone(s)
	for _, o := range others {
		i, found := slices.BinarySearchFunc(s, o.Term, func(a Span, term uint64) int { return cmp.Compare(a.Term, term) })
		switch {
		case o.Term == 0 || o.First == 0:
		case found:
			s[i] = Span{o.Term, min(s[i].First, o.First), max(s[i].Last, o.Last), cmp.Or(s[i].Began, o.Began)}
		default:
			s = slices.Insert(s, i, o)
		}
	}
	return s[max(0, len(s)-maxSpans):]
}

// Through returns the history up to and including an index.
func (s Spans) Through(index uint64) (through Spans) {
	for _, a := range s {
		if a.First <= index {
			a.Last = min(a.Last, index)
			through = append(through, a)
		}
	}
	return through
}

// End returns the last span, or the zero value.
func (s Spans) End() Span {
	if len(s) == 0 {
		return Span{}
	}
	return s[len(s)-1]
}

// Has reports whether the entry at index is known to have the term.
func (s Spans) Has(index, term uint64) bool {
	return slices.ContainsFunc(s, func(a Span) bool { return a.Term == term && a.First <= index && index <= a.Last })
}

// FirstMissing returns the first index at which the other history provably does not have the entry of s, or 0. It then
// has none of the later entries of s either.
func (s Spans) FirstMissing(other Spans) uint64 {
	for _, a := range s {
		first := a.Last + 1
		for _, b := range other {
			switch { // Terms never decrease in a log.
			case a.Term < b.Term:
				first = min(first, max(a.First, b.First))
			case a.Term > b.Term && a.First <= b.Last, a.Term == b.Term && differentLeaders(a, b):
				first = a.First
			}
		}
		if first <= a.Last {
			return first
		}
	}
	return 0
}

// differentLeaders reports whether two spans with the same term provably began with different entries.
func differentLeaders(a, b Span) bool {
	return a.Began != 0 && b.Began != 0 && a.Began != b.Began || a.Began != 0 && b.First < a.First || b.Began != 0 && a.First < b.First
}

// Contain reports whether s provably has all entries of the other history.
func (s Spans) Contain(other Spans) bool {
	end := other.End()
	return len(other) == 0 || end.Began != 0 && slices.ContainsFunc(s, func(a Span) bool {
		return a.Term == end.Term && a.First == end.First && a.Began == end.Began && a.Last >= end.Last
	})
}

// Read returns the history of the log from the entry after prev up to the index last. It reads only a few entries of each
// term. If entries are compacted in the meantime, the result ends early.
func Read(logs raft.LogStore, prev Span, last uint64) (s Spans) {
	for prev.Last < last {
		var entry raft.Log
		if logs.GetLog(prev.Last+1, &entry) != nil {
			break
		}
		span := prev.Next(&entry)
		span.Last += uint64(sort.Search(int(last-span.First), func(i int) bool {
			return logs.GetLog(span.First+1+uint64(i), &entry) != nil || entry.Term != span.Term
		}))
		s, prev = s.With(span), span
	}
	return s
}
