package routetable_test

import (
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
)

// addService reports whether the cluster has the private service afterward.
func (w *world) addService(name string) bool {
	w.Helper()
	before := len(w.APITokens().PrivateServices())
	if _, err := w.APITokens().ChangeAPITokens(w.Context(), admin.APITokenChange{AddService: name}); err != nil {
		w.Fatal(err)
	}
	return len(w.APITokens().PrivateServices()) > before
}

func privately(service string, c routelist.RouteClaim) routelist.RouteClaim {
	c.Private = service
	return c
}

// useRoute leaves a running key of a route.
func (w *world) useRoute(c routelist.RouteClaim) {
	w.Helper()
	w.expectClaim(c, true)
	id := onced.ID{Tenant: onced.FullTenant(c.Private, "ann"), Key: "k"}
	if _, err := w.Reserve(w.Context(), onced.ReserveRequest{ID: id, RouteDigest: c.Digest()}); err != nil {
		w.Fatal(err)
	}
}

// asksFirst reports whether a library has to look a new key up.
func (w *world) asksFirst(tenant string, key onced.Key) bool {
	w.Helper()
	r, err := w.Reserve(w.Context(), onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: key}, Lookup: &onced.Lookup{}, Timeout: time.Second})
	if err != nil {
		w.Fatal(err)
	}
	return r.Question != nil
}

func TestGapEndsForOneService(t *testing.T) {
	w := newWorld(t)
	w.addService("billing")
	shop, billing := route("shop", "a"), privately("billing", route("billing", "b"))
	w.useRoute(shop)
	w.useRoute(billing)
	w.Save()()
	w.list()
	w.pass(time.Minute)

	if err := w.Routes().EndGaps(t.Context(), nil, "billing"); err != nil {
		t.Fatal(err)
	}
	late := privately("billing", route("reminders", "c"))
	w.expectClaim(late, true)
	l := w.list()
	if inGap := l.InGap(); len(inGap) != 1 || inGap[0].ID != shop.Digest() || l.Of("billing").Gap.Cause != "" || l.Of("default").Gap.Cause == "" {
		t.Errorf("after the end of billing's gap, the list is %+v", l)
	}
	if w.asksFirst("billing/ann", "1") || !w.asksFirst("ann", "1") {
		t.Error("only the default service should look new keys up")
	}

	w.Save()()
	w.list()
	w.pass(time.Minute)
	if !w.asksFirst("billing/ann", "2") {
		t.Error("the next restore has given billing no gap")
	}
	for _, service := range []string{"billing", "billing", "default"} {
		if w.list().Gap.Cause == "" {
			t.Fatal("the gap has ended too early")
		}
		if err := w.Routes().EndGaps(t.Context(), nil, service); err != nil {
			t.Fatal(err)
		}
	}
	if l := w.list(); l.Gap.Cause != "" || l.GapEnded != nil || l.InGap() != nil || w.asksFirst("ann", "3") {
		t.Errorf("after the end of both gaps, the list is %+v", l)
	}
}

func TestGatewayCannotMove(t *testing.T) {
	for name, c := range map[string]struct {
		running, next routelist.RouteClaim
		refused       bool
	}{
		"to a private service":      {route("shop", "a"), privately("billing", route("shop", "b")), true},
		"to the default service":    {privately("billing", route("shop", "a")), route("shop", "a"), true},
		"without a name":            {route("", "a"), privately("billing", route("", "a")), true},
		"another name":              {route("shop", "a"), privately("billing", route("billing", "a")), false},
		"no name, and other routes": {route("", "a"), privately("billing", route("", "b")), false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.useRoute(c.running)
			_, err := w.Routes().ClaimRoutes(t.Context(), []routelist.RouteClaim{c.next})
			if refused := onced.CodeOf(err) == onced.CodeForbidden; refused != c.refused {
				t.Errorf("got the error %v", err)
			}
			w.expectClaim(c.running, true)
			if doubtful := w.list().Doubtful(); doubtful != nil {
				t.Errorf("%s seems to hide the keys of another service", doubtful[0].Title())
			}
		})
	}
}

func TestServiceCannotTakeANameInUse(t *testing.T) {
	w := newWorld(t)
	w.useRoute(route("shop", "a"))
	token := &admin.APIToken{Name: "t", Tenant: "jobs", Roles: []string{"gateway"}}
	if _, err := w.APITokens().ChangeAPITokens(t.Context(), admin.APITokenChange{Create: token}); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"shop": false, "ann": false, "jobs": false, "billing": true} {
		if w.addService(name) != want {
			t.Errorf("adding %s: want %t", name, want)
		}
	}
	if w.Save()(); w.addService("billing") || len(w.APITokens().PrivateServices()) != 1 {
		t.Errorf("after a restore, the services are %q", w.APITokens().PrivateServices())
	}
}
