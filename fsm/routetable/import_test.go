package routetable_test

import (
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
)

// importFrom imports the routes of another world twice.
func (w *world) importFrom(source *world) {
	w.Helper()
	for range 2 {
		if _, err := w.Import(w.Context(), admin.ImportRequest{Routes: source.list().Routes}); err != nil {
			w.Fatal(err)
		}
	}
}

// TestImportedSettings changes each kind of setting after an import. The new cluster must judge that as the old one does.
func TestImportedSettings(t *testing.T) {
	for _, service := range []string{"pay", routelist.NodesService} {
		plain := route(service, "account")
		guarded := with(with(plain, routelist.SettingOncePer, "order"), routelist.SettingPays, "order")
		for name, changed := range map[string]routelist.RouteClaim{
			"the name of the guard": with(with(plain, routelist.SettingOncePer, "order, another name"), routelist.SettingPays, "order"),
			"the name of the order": with(with(plain, routelist.SettingOncePer, "order"), routelist.SettingPays, "order, another name"),
			"no guard":              plain,
			"the secret":            with(guarded, routelist.SettingSecret, "other"),
		} {
			t.Run(service+"/"+name, func(t *testing.T) {
				source, start := newWorld(t), as(routelist.ClaimStart, changed)
				source.expectClaim(guarded, true)
				source.complete(source.reserve(payment(guarded, "k", "A")))
				source.expectClaim(start, false)
				source.expectClaim(as(routelist.ClaimWithdraw, changed), false)
				source.pass(2 * routelist.ClaimMemory)
				source.expectClaim(guarded, true) // The refused route is forgotten.

				later := newWorld(t)
				later.importFrom(source)
				later.expectClaim(start, false)
				later.expectClaim(as(routelist.ClaimStart, guarded), true)
				later.accept(false, changed)
				later.importFrom(source)
				later.expectClaim(start, true)
				later.expectClaim(guarded, false)

				earlier := newWorld(t)
				earlier.expectClaim(start, true)
				earlier.importFrom(source)
				earlier.expectRefusal(payment(changed, "new", "A"), onced.CodeRouteChanged, onced.RetrySameKey)
				earlier.expectClaim(changed, false)

				busy := newWorld(t)
				busy.expectClaim(start, true)
				busy.charge(changed, "own")
				busy.importFrom(source)
				busy.expectClaim(changed, true)
				if got := busy.status(); !strings.Contains(got, "runs with other settings than live keys") {
					t.Errorf("the status of a cluster with keys of its own is %s", got)
				}

				same := newWorld(t)
				same.expectClaim(guarded, true)
				same.importFrom(source)
				same.charge(guarded, "new")
				if got := same.status(); got != "healthy" {
					t.Errorf("with the same settings, the status is %s", got)
				}
			})
		}
	}
}
