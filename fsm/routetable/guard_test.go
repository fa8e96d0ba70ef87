package routetable_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
)

// with returns the claim with one more setting.
func with(c routelist.RouteClaim, name, value string) routelist.RouteClaim {
	c.Settings = append(slices.Clone(c.Settings), routelist.RouteSetting{Name: name, Value: value})
	return c
}

func as(purpose routelist.ClaimPurpose, c routelist.RouteClaim) routelist.RouteClaim {
	c.Purpose = purpose
	return c
}

// payment returns the reserve of a gateway with a guarded route.
func payment(c routelist.RouteClaim, key, order string) onced.ReserveRequest {
	r := request(c, key)
	r.Subject = &onced.Subject{Labels: map[string]string{"order": order}, OncePer: onced.Guard{Label: "order", Name: "pay"}}
	return r
}

// withGuard returns a world in which plain has the live key "old", and guarded has been added since.
func withGuard(t *testing.T, service string) (w *world, plain, guarded routelist.RouteClaim) {
	w, plain = newWorld(t), route(service, "account")
	guarded = with(plain, routelist.SettingOncePer, "order")
	w.expectClaim(plain, true)
	w.charge(plain, "old")
	w.expectClaim(as(routelist.ClaimStart, guarded), true)
	return w, plain, guarded
}

// keepClaiming lets gateways run with the routes for a while.
func (w *world) keepClaiming(d time.Duration, claims ...routelist.RouteClaim) {
	w.Helper()
	for range d / routelist.ClaimInterval {
		w.pass(routelist.ClaimInterval)
		for _, c := range claims {
			w.expectClaim(c, true)
		}
	}
}

// status returns the problems and the hints of onced status.
func (w *world) status() string {
	s := admin.ClusterStatus{NodeID: "n1", Leader: "n1", Routes: w.list()}
	s.Assess(w.now.Time())
	return strings.Join(slices.Concat([]string{string(s.Health)}, s.Problems, s.Hints), "\n")
}

func TestAddGuard(t *testing.T) {
	for _, service := range []string{"pay", routelist.NodesService, ""} {
		t.Run(service, func(t *testing.T) {
			w, plain, guarded := withGuard(t, service)
			rec := w.reserve(payment(guarded, "new", "A"))
			if w.complete(rec); rec.GapQuietAt != 0 {
				t.Error("the guard has opened a gap")
			}
			w.keepClaiming(5*time.Minute, plain, guarded)
			w.charge(plain, "meanwhile")
			for _, r := range []onced.ReserveRequest{payment(guarded, "old", "B"), request(plain, "new")} {
				if got, err := w.Reserve(t.Context(), r); err != nil || !got.Replayed {
					t.Errorf("%s: got %+v, %v", r.Key, got, err)
				}
				r.Fingerprint = "other"
				w.expectRefusal(r, onced.CodeConflict, onced.RetryFix)
			}
			if got := w.status(); got != "healthy" {
				t.Errorf("the status during the rollout is %s", got)
			}
			w.expectClaim(as(routelist.ClaimReload, plain), false)
			w.expectClaim(as(routelist.ClaimStart, plain), false)
			w.expectClaim(plain, true)

			w.keepClaiming(4*time.Minute, guarded) // The rollout is over.
			w.expectRefusal(request(plain, "late"), onced.CodeRouteChanged, onced.RetrySameKey)
			w.expectClaim(plain, false)
		})
	}
}

func TestGuardInheritsKeysAndGap(t *testing.T) {
	w, _, plain := withKeys(t)
	gap := w.accept(false, plain).Route.Gap
	guarded := with(plain, routelist.SettingOncePer, "order")
	w.expectClaim(guarded, true)
	if s := w.list().Find(guarded.Digest()); s.Gap != gap || s.LiveUntil < gap.Until {
		t.Errorf("got %+v, want the gap %+v", s, gap)
	}
	if err := w.Routes().EndGaps(t.Context(), []string{guarded.Digest()}, ""); err != nil {
		t.Fatal(err)
	}
	w.keepClaiming(4*time.Minute, guarded)
	if l := w.list(); l.Find(guarded.Digest()).Gap.OpenAt(w.now) || l.Find(plain.Digest()).Status == routelist.RouteActive {
		t.Errorf("the gap is back, or the old settings are active: %+v", l)
	}
	w.expectClaim(with(guarded, "fingerprint", "raw"), false)

	// The guard has no keys of its own, so it can go. The older keys stay protected.
	other := with(plain, routelist.SettingOncePer, "invoice")
	w.expectClaim(other, true)
	w.expectClaim(with(other, "fingerprint", "raw"), false)
}

func TestOutageDuringRollout(t *testing.T) {
	w, plain, guarded := withGuard(t, "pay")
	w.complete(w.reserve(payment(guarded, "new", "A")))
	w.pass(10 * time.Minute)
	w.keepClaiming(time.Minute/2, guarded)
	w.expectClaim(plain, true)
}

func TestWhatKeepsAGuard(t *testing.T) {
	for name, c := range map[string]struct {
		end     func(*world, onced.ReserveRequest)
		allowed bool // two retention periods later
	}{
		"an expired key": {func(w *world, r onced.ReserveRequest) { w.complete(w.reserve(r)) }, true},
		"an unknown key": {func(w *world, r onced.ReserveRequest) { w.reserve(r) }, false},
		"a tombstone":    {func(w *world, r onced.ReserveRequest) { r.Tombstone = 2 * retention; w.complete(w.reserve(r)) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			w, plain, guarded := withGuard(t, "pay")
			c.end(w, payment(guarded, "new", "A"))
			w.pass(2 * retention)
			w.expectClaim(as(routelist.ClaimStart, plain), c.allowed)
		})
	}
}

func TestGuardSurvivesOtherChanges(t *testing.T) {
	w, plain, guarded := withGuard(t, "pay")
	w.complete(w.reserve(payment(guarded, "new", "A")))
	raw := with(guarded, "fingerprint", "raw")
	w.expectClaim(raw, false)
	if a := w.accept(false, raw); !a.Route.Gap.OpenAt(w.now) {
		t.Errorf("got %+v, want a gap", a)
	}
	w.expectClaim(plain, false)
	both := with(raw, routelist.SettingOneAtATime, "order")
	w.expectClaim(both, true)
	w.keepClaiming(4*time.Minute, both)
	w.expectClaim(with(plain, "fingerprint", "raw"), false)
}

func TestAcceptRemovedGuard(t *testing.T) {
	for _, service := range []string{"pay", ""} {
		w, plain, guarded := withGuard(t, service)
		w.complete(w.reserve(payment(guarded, "new", "A")))
		w.expectClaim(as(routelist.ClaimStart, plain), false)
		if got := w.status(); !strings.HasPrefix(got, "degraded") || !strings.Contains(got, "paid orders could be paid again") {
			t.Errorf("the status is %s", got)
		}
		if a := w.accept(true, plain); a.Protected || a.HiddenKeys != 1 {
			t.Errorf("the dry run says %+v", a)
		}
		if a := w.accept(false, plain); a.Route.Gap != (routelist.Gap{}) {
			t.Errorf("the route has the gap %+v", a.Route.Gap)
		}
		w.expectClaim(guarded, false) // A gateway that still runs with the guard must not undo the decision.
		w.expectClaim(as(routelist.ClaimStart, plain), true)
		w.charge(plain, "again")

		w.expectClaim(as(routelist.ClaimReload, guarded), true)
		w.expectRefusal(payment(guarded, "third", "A"), onced.CodeGuardDone, onced.RetryStop)
		w.expectClaim(plain, true)
		w.expectClaim(as(routelist.ClaimReload, plain), false)
	}
}

// TestAcceptedGuardStays has a gateway that still runs the old settings, before any key has the new guard.
func TestAcceptedGuardStays(t *testing.T) {
	w, plain := newWorld(t), route("pay", "account")
	guarded, changed := with(plain, routelist.SettingOncePer, "order"), with(plain, routelist.SettingOncePer, "order as an integer")
	w.expectClaim(guarded, true)
	w.complete(w.reserve(payment(guarded, "paid", "Z")))
	w.expectClaim(as(routelist.ClaimWait, changed), false)
	w.accept(false, changed)
	w.expectClaim(guarded, false)
	w.expectClaim(as(routelist.ClaimReload, changed), true)
}

// TestRetryAfterChangedGuard repeats a request from which the new guard reads another value. With the advice fix, the client
// would use a new key and pay twice.
func TestRetryAfterChangedGuard(t *testing.T) {
	w, plain, guarded := withGuard(t, "pay")
	w.complete(w.reserve(payment(guarded, "new", "A")))
	other := with(plain, routelist.SettingOncePer, "invoice")
	w.expectClaim(other, false)
	w.accept(false, other)
	w.expectRefusal(payment(other, "new", "invoice-1"), onced.CodeConflict, onced.RetryStop)
	w.expectRefusal(payment(guarded, "later", "B"), onced.CodeRouteChanged, onced.RetrySameKey)
}

func TestOtherTenantsEscapeGuard(t *testing.T) {
	for value, protected := range map[string]bool{"order": false, "order" + routelist.AcrossAccountsSuffix: true} {
		w, guarded := newWorld(t), with(route("pay", "account"), routelist.SettingOncePer, value)
		w.expectClaim(guarded, true)
		w.complete(w.reserve(payment(guarded, "k", "A")))
		next := with(guarded, "tenant", "single")
		if w.expectClaim(next, false); w.accept(true, next).Protected != protected {
			t.Errorf("%s: protected is %t", value, !protected)
		}
	}
}

func TestForgottenGateway(t *testing.T) {
	w, plain, guarded := withGuard(t, "pay")
	w.complete(w.reserve(payment(guarded, "new", "A")))
	w.keepClaiming(routelist.RolloutTime, plain, guarded)
	if got := w.status(); !strings.HasPrefix(got, "degraded") || !strings.Contains(got, "runs without its guard") {
		t.Errorf("the status is %s", got)
	}
	routes := &fsm.Routes{List: w.list().Routes}
	if got, err := fsm.DecodeRoutes(routes.Append(nil)); err != nil || !reflect.DeepEqual(got, routes) {
		t.Errorf("the routes were decoded as %+v, %v", got, err)
	}
	w.keepClaiming(routelist.ClaimMemory, guarded)
	if got := w.status(); got != "healthy" {
		t.Errorf("the status afterward is %s", got)
	}
}

// TestGuardIsAnyChangeBelowItsLevel keeps the nodes of two releases identical.
func TestGuardIsAnyChangeBelowItsLevel(t *testing.T) {
	plain := route("pay", "account")
	guarded := with(plain, routelist.SettingOncePer, "order")
	for level, want := range map[uint32]routelist.RouteStatus{fsm.GuardLevel - 1: routelist.RouteWaiting, fsm.GuardLevel: routelist.RouteActive} {
		m := fsm.Meta{Clock: 1_000_000, RaisedLevel: level}
		first := fsm.ClaimChange([]routelist.RouteClaim{plain})
		first.Claims[0].HasOlderKeys = true
		m.Routes, _ = m.ChangeRoutes(first)
		m.Routes, _ = m.ChangeRoutes(fsm.ClaimChange([]routelist.RouteClaim{guarded}))
		l := m.RouteList()
		if got, version := l.Find(guarded.Digest()).Status, m.Routes.Append(nil)[0]; got != want || (version == 1) != (level < fsm.GuardLevel) {
			t.Errorf("level %d: the route is %s, and the encoding has version %d", level, got, version)
		}
	}
}
