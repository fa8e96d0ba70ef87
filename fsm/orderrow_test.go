package fsm_test

import (
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// If these IDs changed, a payment would not find the records that an earlier release has stored for its order.
func TestOrderKeepsItsIDs(t *testing.T) {
	s := onced.ReserveRequest{Pays: &onced.Payment{Order: []string{"A-1042"}}}.WithDefaults().Subject
	const key = "\ue81b\xf1\x89\x8a\xd9\xe7_luA471bOD9KomTy8ekx91xo"
	for scope, got := range map[string]onced.ID{"\x7forder": fsm.OrderID(s), "\x7fguard": fsm.GuardIDs("t", s)[0]} {
		if want := (onced.ID{Tenant: "*", Scope: scope, Key: key}); got != want {
			t.Errorf("got %#v, want %#v", got, want)
		}
	}
}
