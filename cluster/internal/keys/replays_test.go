package keys

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

func replayedID(i int) onced.ID { return onced.ID{Tenant: "t", Key: onced.Key(fmt.Sprint(i))} }

// TestReplayCounter verifies that the counts are exact, and that the memory for them is limited.
func TestReplayCounter(t *testing.T) {
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	c, last := NewReplayCounter(1), 5*maxReplayedKeys/2
	for i := range last {
		now := onced.Instant(i + 2)
		c.add(replayedID(i), now)
		c.add(replayedID(-1), now)
		if i == 10 {
			if got, want := c.of(replayedID(-1)), (admin.Replays{Count: 11, LastAt: 12, Since: 1}); got != want {
				t.Errorf("got %+v, want %+v", got, want)
			}
		}
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	if used := int64(after.HeapAlloc) - int64(before.HeapAlloc); used > 5<<20 {
		t.Errorf("the counter uses %d bytes", used)
	} else {
		t.Logf("%d bytes", used)
	}
	got := c.of(replayedID(-1))
	if got.Count != int64(last)+2-int64(got.Since) || got.LastAt != onced.Instant(last+1) {
		t.Errorf("got %+v after %d replays, want all since Since", got, last)
	}
	if got := c.of(replayedID(last - 1)); got.Count != 1 {
		t.Errorf("got %+v for the last key", got)
	}
	if got := c.of(replayedID(0)); got.Count != 0 || got.Since <= 2 {
		t.Errorf("got %+v for a forgotten key", got)
	}
}

func BenchmarkReplayCounter(b *testing.B) {
	c := NewReplayCounter(1)
	ids := make([]onced.ID, 1<<16)
	for i := range ids {
		ids[i] = onced.ID{Tenant: "tenant", Scope: "POST /charge", Key: onced.Key(fmt.Sprintf("0c6b1b0e-3b3f-4c5e-9b1e-%012d", i))}
	}
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for i := 0; pb.Next(); i++ {
			c.add(ids[i%len(ids)], onced.Instant(i))
		}
	})
}
