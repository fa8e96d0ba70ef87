package intake

import (
	"errors"
	"net"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/testenv"
)

const megabyte = 1 << 20

func newBudget(shared bool) *Budget {
	b := new(Budget)
	b.SetLimit(32*megabyte, shared)
	return b
}

// holding returns a Hold that has n bytes.
func holding(b *Budget, tenant string, n int) *Hold {
	h := &Hold{Budget: b, Tenant: tenant}
	h.Set(n)
	return h
}

// awaiting starts to wait for n bytes. The channel receives the result.
func awaiting(t *testing.T, h *Hold, n int64) <-chan error {
	result := make(chan error, 1)
	go func() { result <- h.Await(t.Context(), time.Minute, n) }()
	synctest.Wait()
	return result
}

func TestWhatFitsInABudget(t *testing.T) {
	for name, c := range map[string]struct {
		shared      bool
		own, others int // of the same tenant, and of another
		n           int64
		want        bool
	}{
		"within the share":        {own: 15 * megabyte, n: megabyte, want: true},
		"past the share":          {own: 16 * megabyte, n: megabyte},
		"past a shared share":     {shared: true, own: 16 * megabyte, n: megabyte, want: true},
		"alone past the share":    {n: 20 * megabyte, want: true},
		"beside another tenant":   {others: 16 * megabyte, n: megabyte, want: true},
		"past the limit":          {others: 32 * megabyte, n: megabyte},
		"ordinary past the limit": {own: 16 * megabyte, others: 16 * megabyte, n: 50_000, want: true},
		"ordinary past its room":  {others: 40 * megabyte, n: 50_000},
		"small past everything":   {own: 99 * megabyte, n: Small, want: true},
	} {
		b := newBudget(c.shared)
		holding(b, "a", c.own)
		holding(b, "b", c.others)
		if got := holding(b, "a", 0).TryAdd(c.n); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestCallersGetMemoryInOrder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		b := newBudget(false)
		first, huge, last := holding(b, "a", 16*megabyte), holding(b, "a", 0), holding(b, "a", 0)
		hugeResult, lastResult := awaiting(t, huge, 100*megabyte), awaiting(t, last, megabyte)
		first.Add(-megabyte)
		synctest.Wait()
		if len(hugeResult) != 1 || len(lastResult) != 0 {
			t.Fatal("the first caller must get the room, however much it wants")
		}
		other := holding(b, "b", 0)
		if err := <-awaiting(t, other, megabyte); err != nil {
			t.Errorf("another tenant: %v", err)
		}
		huge.Release()
		if err := <-lastResult; err != nil {
			t.Error(err)
		}
		for _, h := range []*Hold{first, last, other} {
			h.Release()
		}
		if b.Used() != 0 || len(b.byTenant) != 0 {
			t.Errorf("%d bytes remain: %v", b.Used(), b.byTenant)
		}
	})
}

func TestOnlyTakeWaitsWithoutLimits(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		b := newBudget(true)
		full := holding(b, "", 32*megabyte)
		var refused int
		for range 1100 {
			refused += len(awaiting(t, holding(b, "", 0), megabyte))
		}
		if refused != 75 {
			t.Errorf("%d callers were refused at once", refused)
		}
		running := holding(b, "", 0)
		go running.Take(megabyte)
		err := holding(b, "", 0).Await(t.Context(), time.Second, megabyte)
		if onced.AsProblem(err).Advice() != onced.RetrySameKey {
			t.Errorf("got %v", err)
		}
		time.Sleep(time.Hour)
		full.Release()
		if b.Used() != megabyte {
			t.Errorf("%d bytes count, want only those of Take", b.Used())
		}
	})
}

func TestLoadReadsAKnownKeyOnlyWithRoom(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		b := newBudget(true)
		full := holding(b, "", 32*megabyte)
		loads := make(chan bool, 9)
		load := func(key onced.Key, size int) {
			got, err := holding(b, "", 0).Load(t.Context(), time.Minute, onced.ID{Key: key}, func() (int, int, error) {
				loads <- true
				return size, size, nil
			})
			if got != size || err != nil {
				t.Errorf("got %d, %v", got, err)
			}
		}
		load("small", 100)
		for range 2 {
			go load("large", megabyte)
			synctest.Wait()
		}
		if len(loads) != 2 {
			t.Errorf("%d loads without room, want one for each key", len(loads))
		}
		full.Release()
		synctest.Wait()
		if len(loads) != 4 || b.Used() != 2*megabyte {
			t.Errorf("%d loads, and %d bytes count", len(loads), b.Used())
		}
	})
}

func TestStalledClientLosesOnlyMemoryThatIsNeeded(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		b := newBudget(false)
		stalled := holding(b, "a", 16*megabyte)
		conn, _ := net.Pipe()
		written := make(chan error, 1)
		go func() { written <- stalled.Write(conn, make([]byte, megabyte), conn.SetWriteDeadline) }()
		time.Sleep(time.Minute)
		if len(written) != 0 {
			t.Fatal("the client was cut off although nobody waits")
		}
		waiter := awaiting(t, holding(b, "a", 0), megabyte)
		if err := <-written; !errors.Is(err, ErrNoMemory) {
			t.Errorf("got %v", err)
		}
		stalled.Release()
		if err := <-waiter; err != nil {
			t.Error(err)
		}
	})
}

// bufferedLink takes 4 MiB at once, and then more only after 2 MiB have left at 500 KB per second, like a socket of Linux.
type bufferedLink struct{ written int }

func (l *bufferedLink) Write(p []byte) (int, error) {
	if l.written >= 4*megabyte && l.written%(2*megabyte) == 0 {
		time.Sleep(4 * time.Second)
	}
	l.written += len(p)
	return len(p), nil
}

func TestSteadyClientKeepsItsConnection(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		b := newBudget(false)
		steady := holding(b, "a", 16*megabyte)
		defer steady.Release()
		go holding(b, "a", 0).Take(megabyte)
		if err := steady.Write(new(bufferedLink), make([]byte, 8*megabyte), func(time.Time) error { return nil }); err != nil {
			t.Error(err)
		}
	})
}

func TestOnlyFewDuplicatesWaitInTheTable(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		b := new(Budget)
		var leave func()
		for range 32 {
			_, leave = b.Join(t.Context(), onced.ID{Key: "k"}, time.Minute)
		}
		if left, _ := b.Join(t.Context(), onced.ID{Key: "other"}, time.Second); left != time.Second {
			t.Errorf("another key has %s left", left)
		}
		if left, _ := b.Join(t.Context(), onced.ID{Key: "k"}, time.Second); left != 0 {
			t.Errorf("the excess has %s left", left)
		}
		time.AfterFunc(time.Second, leave)
		if left, _ := b.Join(t.Context(), onced.ID{Key: "k"}, time.Minute); left.Round(time.Second) != 59*time.Second {
			t.Errorf("the next one has %s left", left)
		}
	})
}

func TestWaitersLeaveConnectionsForHolders(t *testing.T) {
	var n Node
	n.SetMemory(8 * ConnectionBytes)
	var leave func()
	for i, want := range []time.Duration{time.Minute, time.Minute, time.Minute, time.Minute, 0, 0} {
		left, done := n.Replies.Join(t.Context(), onced.ID{Key: "k"}, time.Minute)
		if left != want {
			t.Fatalf("call %d has %s left, want %s", i, left, want)
		}
		if left > 0 {
			leave = done
		}
	}
	leave()
	if left, _ := n.Replies.Join(t.Context(), onced.ID{Key: "k"}, time.Minute); left != time.Minute {
		t.Errorf("after one has left, the next call has %s left", left)
	}
}

func TestWatchDoesNotKeepItsCaller(t *testing.T) {
	type caller struct{ hold Hold }
	var callers []weak.Pointer[caller]
	for range 100 {
		for range 10 { // Go removes stopped timers only if they are a large share of all.
			defer time.AfterFunc(time.Minute, func() {}).Stop()
		}
		c := &caller{Hold{Budget: new(Budget), credit: time.Hour}}
		c.hold.Set(1 << 20)
		if err := c.hold.Watch(func() error { return nil }, nil); err != nil {
			t.Fatal(err)
		}
		callers = append(callers, weak.Make(c))
	}
	runtime.GC()
	if i := slices.IndexFunc(callers, func(c weak.Pointer[caller]) bool { return c.Value() != nil }); i >= 0 {
		t.Errorf("caller %d is still in memory", i)
	}
}
