package lineage

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// extend returns the log with up to three more terms. Logs that extend the same one can use the same terms.
func extend(r *rand.Rand, log []*raft.Log) []*raft.Log {
	log = slices.Clone(log)
	for range r.IntN(4) {
		term := log[len(log)-1].Term + 1 + r.Uint64N(2)
		for range 1 + r.IntN(5) {
			log = append(log, &raft.Log{Index: uint64(len(log) + 1), Term: term, AppendedAt: time.Unix(0, 1+r.Int64N(1<<60))})
		}
	}
	return log
}

// spansOf returns the history of a log after the entry at the index from.
func spansOf(t *testing.T, log []*raft.Log, from int) Spans {
	logs := raft.NewInmemStore()
	if err := logs.StoreLogs(log[from:]); err != nil {
		t.Fatal(err)
	}
	prev := Point(uint64(from), log[from-1].Term)
	return Read(logs, prev, uint64(len(log))).With(prev)
}

// TestComparison compares random logs entry by entry and by their spans. Complete spans must find each difference.
// Incomplete ones may find less, but must never be wrong.
func TestComparison(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	differences, continuations := 0, 0
	for range 5000 {
		common := extend(r, []*raft.Log{{Index: 1, Term: 1}})
		a, b := extend(r, common[:1+r.IntN(len(common))]), extend(r, common)
		same := 0
		for same < min(len(a), len(b)) && a[same] == b[same] {
			same++
		}
		want := uint64(same + 1)
		if same == min(len(a), len(b)) {
			want = 0
		}
		own, other := spansOf(t, a, 1), spansOf(t, b, 1)
		if got := own.FirstMissing(other); got != want {
			t.Fatalf("%v and %v differ from entry %d, want %d", own, other, got, want)
		}
		if got := other.Contain(own); len(a) > 1 && got != (same == len(a)) {
			t.Fatalf("%v contains %v: got %t", other, own, got)
		}
		own, other = spansOf(t, a, 1+r.IntN(len(a))), spansOf(t, b, 1+r.IntN(len(b)))
		if got := own.FirstMissing(other); got != 0 {
			if differences++; got <= uint64(same) || want == 0 {
				t.Fatalf("%v and %v differ from entry %d, but have %d in common", own, other, got, same)
			}
		}
		if other.Contain(own) {
			if continuations++; same != len(a) {
				t.Fatalf("%v does not contain %v", other, own)
			}
		}
	}
	if differences == 0 || continuations == 0 {
		t.Errorf("incomplete spans prove %d differences and %d continuations", differences, continuations)
	}
}
