package fsm_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/fsmtest"
)

// If these IDs changed, a payment would not find the records that an earlier release has stored for its order.
func TestOrderKeepsItsIDs(t *testing.T) {
	s := onced.ReserveRequest{Pays: &onced.Payment{Order: []string{"A-1042"}}}.WithDefaults().Subject
	const key = "\ue81b\xf1\x89\x8a\xd9\xe7_luA471bOD9KomTy8ekx91xo"
	for scope, got := range map[string]onced.ID{"\x7forder": fsm.OrderID("t", s), "\x7fguard": fsm.GuardIDs("t", s)[0]} {
		if want := (onced.ID{Tenant: "*", Scope: scope, Key: key}); got != want {
			t.Errorf("got %#v, want %#v", got, want)
		}
	}
}

// The row of an order remembers the last refused payment, which can be that of another account.
func TestQuestionAboutAnOrderHasNothingOfAnotherAccount(t *testing.T) {
	k := fsmtest.NewKeeper(func() onced.Instant { return 1000 })
	reserve := func(id onced.ID, owner string, answer onced.OrderAnswer) (onced.ReserveResult, error) {
		return k.Reserve(t.Context(), onced.ReserveRequest{
			ID: id, Owner: owner, Timeout: time.Second, Pays: &onced.Payment{Order: []string{"7"}, Answer: answer},
		})
	}
	ann := onced.ID{Tenant: "ann", Key: "a"}
	asked, err := reserve(ann, "first", onced.OrderAnswer{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = reserve(ann, "second", onced.OrderAnswer{Token: asked.Question.Token, Status: onced.OrderPending})
	if onced.CodeOf(err) != onced.CodeGuardInProgress {
		t.Fatalf("the pending payment got %v", err)
	}

	bob := onced.ID{Tenant: "bob", Key: "b"}
	asked, err = reserve(bob, "third", onced.OrderAnswer{})
	if err != nil {
		t.Fatal(err)
	}
	want := onced.Question{ID: bob, Token: asked.Question.Token, Within: time.Second, Order: true}
	if !reflect.DeepEqual(*asked.Question, want) {
		t.Errorf("the question is %+v", *asked.Question)
	}
	_, err = reserve(onced.ID{Tenant: "cy", Key: "c"}, "fourth", onced.OrderAnswer{})
	if p := onced.AsProblem(err); p.Code != onced.CodeGuardInProgress || p.Record != nil || strings.Contains(p.Detail, "ann") {
		t.Errorf("the refusal is %+v", p)
	}
}
