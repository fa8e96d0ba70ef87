package protect

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/lab/testenv"
)

// slowKeeper delays the result of each reserve, and the arrival of the first renewal.
type slowKeeper struct {
	onced.Keeper
	delay   time.Duration
	renewed bool
}

func (k *slowKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	defer time.Sleep(k.delay)
	return k.Keeper.Reserve(ctx, r)
}

func (k *slowKeeper) Renew(ctx context.Context, r onced.RenewRequest) (onced.Record, error) {
	if !k.renewed {
		time.Sleep(k.delay)
	}
	k.renewed = true
	return k.Keeper.Renew(ctx, r)
}

// TestExpiredLeaseDoesNotStart verifies that an operation does not start if its lease expired before it
// could be confirmed, even though a late renewal revives the reservation: a lookup may have found in
// the meantime that nothing happened.
func TestExpiredLeaseDoesNotStart(t *testing.T) {
	for _, test := range []struct {
		lease time.Duration
		want  Step
	}{{3 * time.Second, Release}, {5 * time.Second, Run}} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			keeper := fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) })
			o := Operation{
				Keeper: &slowKeeper{Keeper: keeper, delay: 2 * time.Second}, Timeout: 10 * time.Second, Log: slog.New(slog.DiscardHandler),
				Request: onced.ReserveRequest{ID: onced.ID{Tenant: "t", Key: "k"}, Lease: test.lease},
			}
			_, err := o.Reserve(t.Context(), 0)
			if o.State.Step != test.want || (err == nil) != (test.want == Run) {
				t.Errorf("with a lease of %v, the next step is %v (error: %v): expected %v", test.lease, o.State.Step, err, test.want)
			}
		})
	}
}

// repeatingKeeper loses the response to a reserve, and repeats the call after its attempt has ended.
type repeatingKeeper struct{ onced.Keeper }

func (k repeatingKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	r.Owner = "owner"
	if granted, err := k.Keeper.Reserve(ctx, r); err == nil {
		if err := k.Release(ctx, onced.ReleaseRequest{ID: r.ID, Token: granted.Record.Token}); err != nil {
			panic(err)
		}
	}
	return k.Keeper.Reserve(ctx, r)
}

// TestStaleReserve verifies that a stale reserve fails with unavailable, so that the customer retries. Steps and resumes
// still get stale_token.
func TestStaleReserve(t *testing.T) {
	for name, test := range map[string]struct {
		request onced.ReserveRequest
		want    onced.Code
	}{
		"plain":  {onced.ReserveRequest{}, onced.CodeUnavailable},
		"call":   {onced.ReserveRequest{Steps: true, Operation: &onced.Call{Name: "n", Account: "a", Input: "{}"}}, onced.CodeUnavailable},
		"resume": {onced.ReserveRequest{Steps: true, Operation: &onced.Call{Name: "n", Resume: 1}}, onced.CodeStaleToken},
		"step":   {onced.ReserveRequest{Step: &onced.Step{Name: "n", Key: "parent", Token: 1}}, onced.CodeStaleToken},
	} {
		keeper := fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) })
		o := Operation{Keeper: repeatingKeeper{keeper}, Timeout: time.Minute, Log: slog.New(slog.DiscardHandler), Request: test.request}
		o.Request.ID, o.Request.Lease, o.Request.Timeout = onced.ID{Tenant: "t", Key: "k"}, time.Minute, time.Minute
		if o.Request.Step != nil {
			o.Request.Scope = onced.StepScope
		}
		if _, err := o.Reserve(t.Context(), 0); onced.CodeOf(err) != test.want || o.State.Step != Done {
			t.Errorf("%s: the next step is %v, and the error is %v: expected %s", name, o.State.Step, err, test.want)
		}
	}
}

// TestLongDescriptions verifies that the Keeper accepts the description of any request, and any reason.
func TestLongDescriptions(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		long := strings.Repeat("é", 2000) + "\xff"
		keeper := fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) })
		o := Operation{
			Keeper: keeper, Timeout: time.Second, Log: slog.New(slog.DiscardHandler),
			Request: onced.ReserveRequest{ID: onced.ID{Tenant: "t", Key: "k"}, Lease: time.Minute, Route: long, Request: long},
		}
		if _, err := o.Reserve(t.Context(), 0); err != nil {
			t.Fatal(err)
		}
		o.End(Ending{Outcome: Unknown, Reason: long})
		if result, _ := o.Record(t.Context()); !result.Recorded {
			t.Error("the unknown outcome is not recorded")
		}
		rec, err := keeper.Get(t.Context(), onced.GetRequest{ID: o.Request.ID})
		if err != nil || len(rec.Route) < onced.MaxRoute-1 || !strings.HasSuffix(rec.UnknownReason, "é…") {
			t.Errorf("route of %d bytes, reason %q, error %v", len(rec.Route), rec.UnknownReason, err)
		}
	})
}
