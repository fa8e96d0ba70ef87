package gateway

import (
	"testing"

	"github.com/onced/onced"
)

// TestErasedWebhook verifies that a repeated delivery of an erased event gets 200 and does not run.
func TestErasedWebhook(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{}, webhookRoute("retry"))
	gw.send(charge("k", "x")).expect(t, 201, "")
	if err := gw.keeper.EraseAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	if again := gw.send(charge("k", "x")).expect(t, 200, ""); len(again.body) > 0 {
		t.Errorf("the second delivery got\n%v", again)
	}
	gw.expectRuns(1)
}

// TestErasedRecordOfAnotherIssuer covers the comparisons that the gateway makes itself, because the record is in another tenant.
func TestErasedRecordOfAnotherIssuer(t *testing.T) {
	p := newProvider(t)
	start := func(issuers ...string) *testGateway {
		c := p.config(issuers...)
		c.Routes = []Route{payOnce}
		return startGatewayWith(t, p.up, c, Deps{Keeper: p.keeper})
	}
	start(customDomain).send(post("/orders/7/pay", "a", "x", p.token(customDomain, "alice"))).expect(t, 201, "")
	if err := p.keeper.EraseAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	gw, token := start(domain, customDomain), p.token(domain, "alice")
	gw.send(post("/orders/7/pay", "b", "x", token)).expect(t, 409, onced.CodeGuardDone)
	gw.send(post("/orders/7/pay", "a", "x", token)).expect(t, 409, onced.CodeResponseNotKept)
	gw.send(post("/orders/7/pay", "a", "y", token)).expect(t, 409, onced.CodeConflict)
	gw.expectRuns(1)
}
