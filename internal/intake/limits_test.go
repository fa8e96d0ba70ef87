package intake

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/lab/testenv"
)

func reserve(k onced.Keeper, tenant, key string) (onced.Token, error) {
	r, err := k.Reserve(context.Background(), onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: onced.Key(key)}, Lease: time.Hour})
	return r.Record.Token, err
}

// TestRateAndBurst checks how many reserves are admitted at once, before and after a pause.
func TestRateAndBurst(t *testing.T) {
	for _, c := range []struct {
		rate         float64
		burst        int
		pause        time.Duration
		first, later int // admitted before and after the pause
	}{
		{rate: 10, first: 10, pause: time.Hour, later: 10},
		{rate: 10, burst: 25, first: 25, pause: time.Second, later: 10},
		{rate: 10, burst: 1, first: 1, pause: 250 * time.Millisecond, later: 1},
		{rate: 0.5, first: 1, pause: 2 * time.Second, later: 1},
		{rate: 0.5, burst: 3, first: 3, pause: 4 * time.Second, later: 2},
		{rate: 2.5, first: 3, pause: time.Hour, later: 3},
	} {
		l := newLimiter(c.rate, c.burst)
		now := time.Now()
		admitted := func() (n int) {
			for l.take("t", now) == 0 {
				n++
			}
			return n
		}
		if n := admitted(); n != c.first {
			t.Errorf("%+v: admitted %d before the pause", c, n)
		}
		now = now.Add(c.pause)
		if n := admitted(); n != c.later {
			t.Errorf("%+v: admitted %d after the pause", c, n)
		}
	}
}

// TestTimesOutOfOrder checks that the whole burst is admitted even if reserves arrive with decreasing times.
func TestTimesOutOfOrder(t *testing.T) {
	l, start := newLimiter(0.01, 3), time.Now()
	for i, want := range []time.Duration{0, 0, 0, 100 * time.Second} {
		if wait := l.take("t", start.Add(-time.Duration(i)*time.Millisecond)); wait != want {
			t.Errorf("reserve %d: got the wait %s, want %s", i+1, wait, want)
		}
	}
}

// TestWaitIsExact checks that a tenant is admitted after the returned time and not before.
func TestWaitIsExact(t *testing.T) {
	l := newLimiter(3, 2)
	now := time.Now()
	for range 2 {
		if l.take("t", now) != 0 {
			t.Fatal("a reserve within the burst was refused")
		}
	}
	for range 5 {
		wait := l.take("t", now)
		if wait <= 0 || wait > time.Second/3+1 {
			t.Fatalf("wait %s", wait)
		}
		if again := l.take("t", now.Add(wait-1)); again != 1 {
			t.Errorf("1 ns too early: got wait %s, want 1ns", again)
		}
		now = now.Add(wait)
		if again := l.take("t", now); again != 0 {
			t.Errorf("after the wait: got another wait of %s", again)
		}
	}
}

// TestTenantsAreIndependent checks that each tenant has its own rate, and that inactive tenants are forgotten.
func TestTenantsAreIndependent(t *testing.T) {
	l := newLimiter(1, 1)
	now := time.Now()
	for i := range 5000 {
		if l.take(fmt.Sprint("tenant", i), now) != 0 {
			t.Fatalf("tenant %d was refused because of other tenants", i)
		}
		now = now.Add(100 * time.Millisecond)
		if n := len(l.usedUntil); n > 1024 {
			t.Fatalf("the limiter has %d tenants, although only 10 are active", n)
		}
	}
}

func TestMemoryIsBounded(t *testing.T) {
	l := newLimiter(0.001, 1)
	l.maxTenants = 2000
	now := time.Now()
	if l.take("greedy", now) != 0 || l.take("greedy", now.Add(time.Second)) == 0 {
		t.Fatal("the rate was not enforced")
	}
	for i := range 20 * l.maxTenants {
		l.take(fmt.Sprint(i), now)
		if len(l.usedUntil) > l.maxTenants {
			t.Fatalf("the limiter has %d tenants", len(l.usedUntil))
		}
	}
}

// TestOnlyReservesAreLimited floods a keeper with reserves. Holders of the same tenant can still make all of their
// calls, and other tenants can still reserve.
func TestOnlyReservesAreLimited(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		k := LimitedKeeper(fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) }), LimitsConfig{Rate: 100, Burst: 100})
		ctx := context.Background()
		var tokens [60]onced.Token
		for i := range tokens {
			var err error
			if tokens[i], err = reserve(k, "noisy", fmt.Sprint("held", i)); err != nil {
				t.Fatal(err)
			}
		}
		var granted, refused atomic.Int64
		var flood sync.WaitGroup
		for i := range 50 {
			flood.Go(func() {
				for j := range 200 {
					switch _, err := reserve(k, "noisy", fmt.Sprint(i, "-", j)); onced.CodeOf(err) {
					case "":
						granted.Add(1)
					case onced.CodeRateLimited:
						refused.Add(1)
					default:
						t.Error(err)
					}
					time.Sleep(time.Millisecond)
				}
			})
		}
		for i, token := range tokens {
			id := onced.ID{Tenant: "noisy", Key: onced.Key(fmt.Sprint("held", i))}
			if _, err := k.Renew(ctx, onced.RenewRequest{ID: id, Token: token}); err != nil {
				t.Errorf("renew: %v", err)
			}
			var err error
			switch i % 3 {
			case 0:
				_, err = k.Complete(ctx, onced.CompleteRequest{ID: id, Token: token, Response: &onced.Response{Status: 200}})
			case 1:
				err = k.Release(ctx, onced.ReleaseRequest{ID: id, Token: token})
			case 2:
				err = k.Release(ctx, onced.ReleaseRequest{ID: id, Owner: "nobody"})
			}
			if err != nil {
				t.Errorf("complete or release: %v", err)
			}
			time.Sleep(time.Millisecond)
		}
		if _, err := reserve(k, "calm", "k"); err != nil {
			t.Errorf("another tenant: %v", err)
		}
		flood.Wait()
		// 200 ms at 100 per second, and the remaining burst of 40.
		if n := granted.Load(); n < 55 || n > 62 || refused.Load() != 10_000-n {
			t.Errorf("%d granted, %d refused", n, refused.Load())
		}
	})
}

func TestQuota(t *testing.T) {
	k := LimitedKeeper(fsmtest.NewKeeper(func() onced.Instant { return 1 }), LimitsConfig{MaxKeys: 2})
	token, err := reserve(k, "a", "1")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := reserve(k, "a", "2"); err != nil {
		t.Fatal(err)
	}
	_, err = reserve(k, "a", "3")
	if p := onced.AsProblem(err); p.Code != onced.CodeQuotaExceeded || p.RetryAfter <= 0 {
		t.Errorf("third reserve: got error %v", err)
	}
	if _, err := reserve(k, "a", "2"); onced.CodeOf(err) != onced.CodeRequestInProgress {
		t.Errorf("key with a record: got error %v", err)
	}
	if _, err := reserve(k, "b", "3"); err != nil {
		t.Errorf("another tenant: %v", err)
	}
	id := onced.ID{Tenant: "a", Key: "1"}
	if _, err := k.Complete(context.Background(), onced.CompleteRequest{ID: id, Token: token, Response: &onced.Response{Status: 200}}); err != nil {
		t.Errorf("complete: %v", err)
	}
	if err := k.Release(context.Background(), onced.ReleaseRequest{ID: onced.ID{Tenant: "a", Key: "2"}, Owner: "x"}); err != nil {
		t.Errorf("release: %v", err)
	}
}

// TestLowerQuotaOfCaller checks that a caller can lower the quota but not raise it.
func TestLowerQuotaOfCaller(t *testing.T) {
	k := LimitedKeeper(fsmtest.NewKeeper(func() onced.Instant { return 1 }), LimitsConfig{MaxKeys: 5})
	for want, quota := range map[int]int64{1: 1, 5: 9} {
		granted := 0
		for i := range 10 {
			r := onced.ReserveRequest{ID: onced.ID{Tenant: fmt.Sprint("t", quota), Key: onced.Key(fmt.Sprint(i))}, MaxKeys: quota}
			if _, err := k.Reserve(context.Background(), r); err == nil {
				granted++
			}
		}
		if granted != want {
			t.Errorf("quota %d: %d granted, want %d", quota, granted, want)
		}
	}
}

func TestNoLimits(t *testing.T) {
	k := fsmtest.NewKeeper(func() onced.Instant { return 1 })
	if LimitedKeeper(k, LimitsConfig{}) != onced.Keeper(k) {
		t.Error("a keeper without limits was wrapped")
	}
}
