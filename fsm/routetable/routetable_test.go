package routetable_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/routelist"
)

const retention = time.Hour

// world is a table with a clock that only the test moves.
type world struct {
	*testing.T
	*fsmtest.Keeper
	now onced.Instant
}

func newWorld(t *testing.T) *world {
	w := &world{T: t, now: 1_800_000_000_000}
	w.Keeper = fsmtest.NewKeeper(func() onced.Instant { return w.now })
	return w
}

func (w *world) pass(d time.Duration) { w.now = w.now.Add(d) }

func route(service, scope string) routelist.RouteClaim {
	return routelist.RouteClaim{Purpose: routelist.ClaimUse, Route: routelist.Route{
		Service: service, Name: "POST /charge", Match: "POST /charge", Settings: []routelist.RouteSetting{{Name: "scope", Value: scope}},
		Lookup: true, RetentionMs: retention.Milliseconds(), LeaseMs: 5000, TimeoutMs: 10_000, ProbeAfterMs: 20_000,
	}}
}

// claim reports whether the cluster allows the route.
func (w *world) claim(c routelist.RouteClaim) bool {
	w.Helper()
	l, err := w.Routes().ClaimRoutes(w.Context(), []routelist.RouteClaim{c})
	if err != nil {
		w.Fatal(err)
	}
	return l.Allows(c)
}

func (w *world) expectClaim(c routelist.RouteClaim, allowed bool) {
	w.Helper()
	if w.claim(c) != allowed {
		w.Fatalf("the claim of %v of %q: allowed is %t", c.Settings, c.Service, !allowed)
	}
}

func (w *world) list() *routelist.RouteList {
	w.Helper()
	l, err := w.Routes().ListRoutes(w.Context())
	if err != nil {
		w.Fatal(err)
	}
	return &l
}

func (w *world) accept(dryRun bool, claims ...routelist.RouteClaim) routelist.Acceptance {
	w.Helper()
	r := routelist.AcceptRequest{DryRun: dryRun}
	for _, c := range claims {
		r.Digests = append(r.Digests, c.Digest())
	}
	all, err := w.Routes().AcceptRoutes(w.Context(), r)
	if err != nil {
		w.Fatal(err)
	}
	return all[0]
}

// request returns the reserve of a gateway with the route.
func request(c routelist.RouteClaim, key string) onced.ReserveRequest {
	return onced.ReserveRequest{
		ID: onced.ID{Tenant: "t", Scope: c.Setting("scope"), Key: onced.Key(key)}, Fingerprint: "f" + c.Setting("fingerprint"),
		Lease: 5 * time.Second, Retention: retention, Timeout: 10 * time.Second, ProbeAfter: 20 * time.Second,
		Route: c.Match, Request: "POST http://shop/charge", RouteDigest: c.Digest(),
	}
}

func (w *world) reserve(r onced.ReserveRequest) onced.Record {
	w.Helper()
	granted, err := w.Reserve(w.Context(), r)
	if err != nil || granted.Replayed {
		w.Fatalf("reserving %v: %+v, %v", r.ID, granted, err)
	}
	return granted.Record
}

func (w *world) complete(rec onced.Record) {
	w.Helper()
	if _, err := w.Complete(w.Context(), onced.CompleteRequest{ID: rec.ID, Token: rec.Token, Response: &onced.Response{Status: 201}}); err != nil {
		w.Fatal(err)
	}
}

func (w *world) charge(c routelist.RouteClaim, key string) {
	w.Helper()
	w.complete(w.reserve(request(c, key)))
}

func (w *world) expectRefusal(r onced.ReserveRequest, code onced.Code, advice onced.Advice) {
	w.Helper()
	if _, err := w.Reserve(w.Context(), r); onced.CodeOf(err) != code || onced.AsProblem(err).Advice() != advice {
		w.Fatalf("got %v, want %s with the advice %s", err, code, advice)
	}
}

// withKeys returns a world in which the route old has a live key, and next is waiting.
func withKeys(t *testing.T) (w *world, old, next routelist.RouteClaim) {
	w, old, next = newWorld(t), route("pay", "account"), route("pay", "route")
	w.expectClaim(old, true)
	w.charge(old, "k")
	w.expectClaim(next, false)
	return w, old, next
}

func TestChangeWaitsForLiveKeys(t *testing.T) {
	w, old, next := withKeys(t)
	w.expectRefusal(request(next, "k"), onced.CodeRouteChanged, onced.RetrySameKey)
	w.pass(retention - time.Millisecond)
	w.expectClaim(next, false)
	w.pass(retention / 50)
	w.expectClaim(next, true)
	w.expectRefusal(request(old, "k2"), onced.CodeRouteChanged, onced.RetrySameKey)
	if rec := w.reserve(request(next, "k")); rec.GapQuietAt != 0 {
		t.Error("a change that hides nothing has opened a gap")
	}
}

func TestWhatKeepsARouteLive(t *testing.T) {
	for name, c := range map[string]struct {
		end     func(*world, onced.ReserveRequest)
		allowed bool // two retention periods later
	}{
		"a released key": {func(w *world, r onced.ReserveRequest) {
			_ = w.Release(w.Context(), onced.ReleaseRequest{ID: r.ID, Token: w.reserve(r).Token})
		}, true},
		"an unknown key": {func(w *world, r onced.ReserveRequest) { w.reserve(r) }, false},
		"a tombstone":    {func(w *world, r onced.ReserveRequest) { r.Tombstone = 2 * retention; w.complete(w.reserve(r)) }, false},
		"an imported key": {func(w *world, r onced.ReserveRequest) {
			item := admin.Item{ID: r.ID, State: onced.StateCompleted, Response: &onced.Response{Status: 201}, Retention: 3 * retention}
			if _, err := w.Import(w.Context(), admin.ImportRequest{Items: []admin.Item{item}}); err != nil {
				w.Fatal(err)
			}
		}, false},
		"a key of an earlier release": {func(w *world, r onced.ReserveRequest) {
			r.RouteDigest, r.Retention = "", 3*retention
			w.complete(w.reserve(r))
		}, false},
		"a key that was completed late": {func(w *world, r onced.ReserveRequest) {
			rec := w.reserve(r)
			w.pass(3 * retention / 2)
			w.complete(rec)
			w.pass(-3 * retention / 2)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			w, old := newWorld(t), route("pay", "account")
			w.expectClaim(old, true)
			c.end(w, request(old, "k"))
			w.pass(2 * retention)
			w.expectClaim(route("pay", "route"), c.allowed)
		})
	}
}

func TestKeysOfAnEarlierRelease(t *testing.T) {
	w, old, next := newWorld(t), route("pay", "account"), route("pay", "route")
	unnamed := func(key string) onced.ReserveRequest { r := request(old, key); r.RouteDigest = ""; return r }
	w.complete(w.reserve(unnamed("k")))
	w.expectClaim(old, true)
	w.expectClaim(next, false)
	w.reserve(unnamed("k2"))
	if a := w.accept(true, next); a.HiddenKeys != 2 {
		t.Errorf("the change hides %d keys, want 2", a.HiddenKeys)
	}
	w.accept(false, next)
	w.expectRefusal(unnamed("k3"), onced.CodeUnavailable, onced.RetryStop)
	middleware, other := unnamed("k3"), unnamed("k4")
	middleware.Request, other.Route = "POST /charge", "POST /refund"
	w.reserve(middleware)
	w.reserve(other)
}

func TestAccept(t *testing.T) {
	w, old, next := withKeys(t)
	other := route("shop", "other")
	w.expectClaim(other, true)
	w.charge(other, "k")
	w.charge(old, "k2")
	if a := w.accept(true, next); a.HiddenKeys != 2 || !a.Protected || !slices.Equal(a.Changes, []string{"scope"}) {
		t.Errorf("the dry run says %+v", a)
	}
	w.expectClaim(next, false)

	gap := w.accept(false, next).Route.Gap
	// A holder can start until its lease ends.
	if earliest := (protect.AttemptWindow{Timeout: 15 * time.Second, After: 20 * time.Second}).Ends(
		onced.Record{LeaseExpiresAt: w.now.Add(5 * time.Second), Lease: 5 * time.Second}); gap.QuietAt != earliest || gap.Until < earliest.Add(retention) || gap.Until > earliest.Add(retention+retention/50) {
		t.Errorf("got %+v, want it to be quiet at %d", gap, earliest)
	}
	w.pass(time.Second)
	if again := w.accept(false, next).Route.Gap; again != gap {
		t.Errorf("a repetition has changed the gap to %+v", again)
	}
	w.expectRefusal(request(old, "k"), onced.CodeRouteChanged, onced.RetrySameKey)
	w.expectClaim(old, false)
	w.expectClaim(route("pay", "third"), false) // It would hide the same keys.
	w.charge(other, "k2")
	if rec := w.reserve(request(next, "k")); rec.GapQuietAt != gap.QuietAt {
		t.Errorf("the reservation is quiet at %d, want %d", rec.GapQuietAt, gap.QuietAt)
	}
	w.now = gap.Until
	if rec := w.reserve(request(next, "k2")); rec.GapQuietAt != 0 {
		t.Error("the gap has not ended")
	}
	w.expectClaim(old, false)
	w.accept(false, old)
	w.expectRefusal(request(next, "k3"), onced.CodeRouteChanged, onced.RetrySameKey)
	if rec := w.reserve(request(old, "k3")); rec.GapQuietAt <= w.now {
		t.Error("going back has opened no gap")
	}
}

func TestAcceptRefuses(t *testing.T) {
	w, _, next := withKeys(t)
	third := route("pay", "third")
	w.expectClaim(third, false)
	for _, digests := range [][]string{{"nothing"}, {next.Digest(), third.Digest()}} {
		if _, err := w.Routes().AcceptRoutes(t.Context(), routelist.AcceptRequest{Digests: digests}); onced.CodeOf(err) != onced.CodeInvalidRequest {
			t.Errorf("%v: got %v", digests, err)
		}
	}
	w.expectClaim(next, false)
}

func TestNoLookupProtectsAnotherKey(t *testing.T) {
	w, old, next := withKeys(t)
	keyFrom := old
	keyFrom.Settings = append(slices.Clone(old.Settings), routelist.RouteSetting{Name: routelist.SettingKeyFrom, Value: "body:/id"})
	next.Lookup = false
	for _, c := range []routelist.RouteClaim{keyFrom, next} {
		if w.expectClaim(c, false); w.accept(true, c).Protected {
			t.Errorf("the dry run reports %v as protected", c.Route)
		}
	}
}

func TestConflictWithOlderRecord(t *testing.T) {
	w, old, _ := withKeys(t)
	next := old
	next.Settings = append(slices.Clone(old.Settings), routelist.RouteSetting{Name: "fingerprint", Value: "raw"})
	w.expectClaim(next, false)
	w.accept(false, next)
	if err := w.Routes().EndGaps(t.Context(), nil, ""); err != nil {
		t.Fatal(err)
	}
	w.expectRefusal(request(next, "k"), onced.CodeConflict, onced.RetryStop)
	w.charge(next, "new")
	different := request(next, "new")
	different.Fingerprint = "other"
	w.expectRefusal(different, onced.CodeConflict, onced.RetryFix)
}

func TestUnnamedServices(t *testing.T) {
	w, first, second := newWorld(t), route("", "account"), route("", "route")
	w.expectClaim(first, true)
	w.charge(first, "k")
	reload := second
	reload.Purpose, reload.Replaces = routelist.ClaimReload, []string{first.Digest()}
	w.expectClaim(reload, false)
	w.expectClaim(second, true) // It may be another service.
	w.expectClaim(reload, false)
	if l := w.list(); len(l.MayHide(l.Find(second.Digest()))) != 1 {
		t.Error("nothing warns about the second gateway")
	}
	w.charge(first, "k2")
	w.charge(second, "k2")

	named, changed := route("pay", "account"), route("pay", "third")
	w.expectClaim(named, true)
	w.expectClaim(changed, false) // The name has taken over the keys.
	w.accept(false, changed)
	w.expectClaim(first, false)
	w.expectRefusal(request(first, "k3"), onced.CodeRouteChanged, onced.RetrySameKey)
	w.charge(second, "k3")
}

func TestRenamedServiceIsDoubted(t *testing.T) {
	w, old, _ := withKeys(t)
	renamed := route("payment", "other")
	for _, oldRuns := range []bool{true, false} {
		w.pass(routelist.ClaimMemory)
		if w.expectClaim(renamed, true); oldRuns {
			w.claim(old)
		}
		if l := w.list(); (len(l.MayHide(l.Find(renamed.Digest()))) == 0) != oldRuns {
			t.Errorf("the old service runs: %t, but the warnings are %v", oldRuns, l.Doubtful())
		}
	}
}

func TestSplitRouteSharesTheGap(t *testing.T) {
	w, old, next := withKeys(t)
	part := route("pay", "part")
	part.Name, part.Replaces = "POST /charge/part", []string{old.Digest()}
	w.expectClaim(part, false)
	gap := w.accept(false, next).Route.Gap
	w.expectClaim(part, true)
	if rec := w.reserve(request(part, "k")); rec.GapQuietAt != gap.QuietAt {
		t.Errorf("the reservation is quiet at %d, want %d", rec.GapQuietAt, gap.QuietAt)
	}
}

func TestGapAfterRestore(t *testing.T) {
	w, known, unknown := newWorld(t), route("pay", "account"), route("shop", "other")
	known.TimeoutMs *= 100
	w.expectClaim(known, true)
	restore := w.Save()
	w.charge(known, "k")
	restore()
	w.pass(10 * retention) // The gap begins when the cluster starts.
	began := w.now
	w.expectClaim(route("pay", "account"), true)
	w.pass(time.Second)
	w.expectClaim(unknown, true)
	known.TimeoutMs += known.LeaseMs // A holder with the old timeout may start until its lease ends.
	for _, c := range []routelist.RouteClaim{known, unknown} {
		window := protect.AttemptWindow{Timeout: time.Duration(c.TimeoutMs) * time.Millisecond, After: 20 * time.Second}
		want := window.Ends(onced.Record{LeaseExpiresAt: began.Add(time.Minute), Lease: time.Minute})
		if rec := w.reserve(request(c, "k")); rec.GapQuietAt != want {
			t.Errorf("%s: the reservation is quiet at %d, want %d", c.Service, rec.GapQuietAt, want)
		}
	}
	if g := w.list().Gap; g.Cause != routelist.GapRestore || g.Since != began || g.Until != g.QuietAt.Add(retention) {
		t.Errorf("the cluster has the gap %+v", g)
	}
	if err := w.Routes().EndGaps(t.Context(), []string{unknown.Digest()}, ""); err != nil {
		t.Fatal(err)
	}
	w.expectClaim(unknown, true)
	if w.reserve(request(unknown, "k2")).GapQuietAt != 0 || w.reserve(request(known, "k2")).GapQuietAt == 0 {
		t.Error("the wrong gap has ended")
	}
	if err := w.Routes().EndGaps(t.Context(), nil, ""); err != nil {
		t.Fatal(err)
	}
	late := route("late", "late")
	w.expectClaim(late, true)
	if w.reserve(request(known, "k3")).GapQuietAt != 0 || w.reserve(request(late, "k3")).GapQuietAt != 0 || w.list().Gap != (routelist.Gap{}) {
		t.Error("a gap is left")
	}
}

func TestOperatorReleasesKeyInGap(t *testing.T) {
	w, c := newWorld(t), route("pay", "account")
	w.expectClaim(c, true)
	w.Save()()
	rec := w.reserve(request(c, "k"))
	w.pass(time.Minute)
	if _, err := w.Resolve(t.Context(), onced.ResolveRequest{ID: rec.ID}); err != nil {
		t.Fatal(err)
	}
	restore := w.Save()
	if w.reserve(request(c, "k")).GapQuietAt != 0 {
		t.Error("the service would be asked again")
	}
	restore()
	if w.reserve(request(c, "k")).GapQuietAt == 0 {
		t.Error("the decision also applies to the next gap")
	}
}

func TestOnlyRecentClaimsCount(t *testing.T) {
	w, old, next := withKeys(t)
	for range 50 {
		w.pass(routelist.ClaimInterval)
		if l := w.list(); !l.Running(l.Find(old.Digest())) || !l.Requested(l.Find(next.Digest())) {
			t.Fatal("a repeated claim was forgotten")
		}
		w.claim(old)
		w.claim(next)
	}
	w.pass(routelist.ClaimMemory)
	if l := w.list(); l.Running(l.Find(old.Digest())) || l.Requested(l.Find(next.Digest())) {
		t.Error("old claims still count")
	}
}

// TestNoKeyIsHidden sends random calls. While a key of a service is live, another of its settings is granted only with a gap.
func TestNoKeyIsHidden(t *testing.T) {
	for seed := range uint64(100) {
		w, random := newWorld(t), rand.New(rand.NewPCG(seed, 0))
		var written []onced.ID
		for step := range 150 {
			c := route("pay", fmt.Sprint("scope", random.IntN(3)))
			switch random.IntN(8) {
			case 0:
				w.pass(time.Duration(random.Int64N(int64(retention))))
			case 1:
				_, _ = w.Routes().AcceptRoutes(t.Context(), routelist.AcceptRequest{Digests: []string{c.Digest()}})
			case 2, 3, 4:
				c.Purpose = []routelist.ClaimPurpose{routelist.ClaimUse, routelist.ClaimReload, routelist.ClaimWait}[random.IntN(3)]
				w.claim(c)
			default:
				granted, err := w.Reserve(t.Context(), request(c, fmt.Sprint("k", step)))
				if err != nil {
					continue
				}
				w.complete(granted.Record)
				for _, id := range written {
					if _, err := w.Get(t.Context(), onced.GetRequest{ID: id}); err == nil && id.Scope != granted.Record.Scope && granted.Record.GapQuietAt == 0 {
						t.Fatalf("seed %d, step %d: %v is live, but hidden from %s without a gap", seed, step, id, granted.Record.Scope)
					}
				}
				written = append(written, granted.Record.ID)
			}
		}
	}
}

// TestRefusedRouteWaitsForAnOperator asks once, as onced install does.
func TestRefusedRouteWaitsForAnOperator(t *testing.T) {
	w := newWorld(t)
	old, next := route("shop", "account"), route("shop", "route")
	next.Purpose = routelist.ClaimWait
	w.expectClaim(old, true)
	w.charge(old, "k")
	w.expectClaim(next, false)
	for _, want := range []bool{true, false} {
		w.pass(50 * time.Minute)
		w.expectClaim(old, true)
		if kept := w.list().Find(next.Digest()) != nil; kept != want {
			t.Fatalf("the refused route is kept: %t", kept)
		}
	}
}

// TestComparingRoutesAllocatesNothing matters because each claim of a starting gateway is compared with all routes.
func TestComparingRoutesAllocatesNothing(t *testing.T) {
	claim := with(route("", "account"), routelist.SettingOncePer, "order")
	other := with(route("", "account"), routelist.SettingOncePer, "invoice")
	allocations := func(count int) float64 {
		l := routelist.RouteList{Routes: slices.Repeat([]routelist.RouteState{{Route: other.Route}}, count)}
		return testing.AllocsPerRun(10, func() {
			if err := l.CheckMove(claim.Route); err != nil {
				t.Fatal(err)
			}
			for i := range l.Routes {
				claim.OnlyAddsGuards(&l.Routes[i].Route)
			}
		})
	}
	if one, many := allocations(1), allocations(100); many > 2*one {
		t.Errorf("100 routes take %v allocations, and one takes %v", many, one)
	}
}
