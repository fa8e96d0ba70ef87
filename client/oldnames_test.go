package client_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/onced/onced/client"
)

// TestOldNamesFindTheSameKeys verifies that a service can switch to the new names while it has live keys.
func TestOldNamesFindTheSameKeys(t *testing.T) {
	keeper, handler := newKeeper(), respondingWith(http.StatusCreated, "")
	for i, o := range []client.Options{
		{Tenant: client.HeaderTenant("X-Account")}, {Account: client.HeaderAccount("X-Account")},
		{Tenant: client.SingleTenant("acme")}, {Account: client.SingleAccount("acme")},
	} {
		w := do(client.Middleware(keeper, o)(handler), chargeRequest(t.Context(), "order-1", "{}"))
		if runs := handler.runs.Load(); w.Code != http.StatusCreated || runs != 1 {
			t.Errorf("options %d: status %d after %d runs", i, w.Code, runs)
		}
	}
}

func TestBothNamesOfAccount(t *testing.T) {
	defer func() { wantText(t, fmt.Sprint(recover()), "Options.Tenant is the old name of Options.Account") }()
	client.Middleware(newKeeper(), client.Options{Account: client.SingleAccount("a"), Tenant: client.SingleTenant("b")})
}
