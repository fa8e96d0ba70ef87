package issuers

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/lab/testenv"
)

const lifetime = 24 * time.Hour

func newKeeper() onced.Keeper {
	return fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) })
}

func use(issuer string) Use {
	return Use{ID: onced.ID{Tenant: "alice@" + issuer, Key: "k"}, Issuer: issuer, Account: "alice", Lifetime: lifetime}
}

// places returns where a gateway looks for the key of an issuer.
func places(t *testing.T, r *Registry, k onced.Keeper, issuer string) []string {
	t.Helper()
	if r.Alone(use(issuer)) {
		return []string{issuer}
	}
	issuers, tenants, err := r.Others(t.Context(), k, use(issuer))
	if err != nil {
		t.Fatal(err)
	}
	return slices.Sorted(slices.Values(slices.Concat(issuers, tenants)))
}

func TestOneIssuerNeitherWaitsNorCallsTheCluster(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		r, start := New("pay", "sub"), time.Now()
		places(t, r, newKeeper(), "a")
		if !r.Alone(use("a")) || time.Since(start) > 0 {
			t.Errorf("the issuer is alone: %t, after %s", r.Alone(use("a")), time.Since(start))
		}
	})
}

func TestNewIssuerWaitsUntilAllGatewaysKnowIt(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		k, first, second := newKeeper(), New("pay", "sub"), New("pay", "sub")
		for n := range maxNamed + 1 {
			places(t, first, k, "0")
			before := len(places(t, first, k, "0"))
			places(t, second, k, fmt.Sprint(n+1))
			if got := places(t, first, k, "0"); len(got) <= before {
				t.Errorf("after the issuer %d has run the key, another gateway looks only at %q", n+1, got)
			}
			time.Sleep(maxAge)
		}
	})
}

func TestNotesOutliveTheirKeysAndThenExpire(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		for days := range 6 {
			k, r := newKeeper(), New("pay", "sub")
			for range 24*days + 1 {
				time.Sleep(time.Hour)
				places(t, r, k, "old")
			}
			if page, _ := k.List(t.Context(), onced.ListRequest{Tenant: stored.IssuerTenant}); len(page.Records) > 3 {
				t.Errorf("after %d days, an issuer has %d notes", days, len(page.Records))
			}
			time.Sleep(lifetime)
			if got := places(t, r, k, "new"); !slices.Contains(got, "old") {
				t.Errorf("after %d days, the last key is not found in %q", days, got)
			}
			time.Sleep(2 * lifetime)
			if got := places(t, r, k, "new"); slices.Contains(got, "old") {
				t.Errorf("after %d days, an issuer without keys is still in %q", days, got)
			}
		}
	})
}

func TestManyIssuersHaveFewNotes(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		k, r := newKeeper(), New("pay", "sub")
		for n := range 50 {
			u := use(fmt.Sprint(n))
			u.Account = u.Issuer
			if issuers, tenants, err := r.Others(t.Context(), k, u); err != nil || len(issuers) > maxNamed || len(tenants) > 1 {
				t.Fatalf("the issuer %d looks at %q and %q (error: %v)", n, issuers, tenants, err)
			}
		}
	})
}
