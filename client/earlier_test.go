package client_test

import (
	"cmp"
	"context"
	"net/http"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
)

// The recordings in e2e/releases test that the records of the first release match. These tests cover the limits.

// afterGet is a Keeper that calls a function after each Get. Its error replaces that of the call.
type afterGet struct {
	onced.Keeper
	then func() error
}

func (k afterGet) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	rec, err := k.Keeper.Get(ctx, r)
	return rec, cmp.Or(k.then(), err)
}

func forAccount(name string) func(*client.Options) {
	return func(o *client.Options) {
		o.Account, o.Fingerprint = client.SingleAccount(name), func(*http.Request, []byte) string { return "same" }
	}
}

const likeHash = "ann@3fK2mQ9xLp0aZr7TbVc1Yw"

func TestAccountNamedLikeAnotherTenant(t *testing.T) {
	keeper, handler := newKeeper(), respondingWith(http.StatusCreated, "")
	for _, account := range []string{"Zoë", onced.TenantOf("Zoë")} {
		wantStatuses(t, protect(keeper, handler, forAccount(account)), http.StatusCreated, "/charge")
	}
	if runs := handler.runs.Load(); runs != 2 {
		t.Errorf("the handler ran %d times, want once for each account", runs)
	}
}

func TestEarlierTenantCannotBeRead(t *testing.T) {
	for code, want := range map[onced.Code]int{onced.CodeUnavailable: http.StatusServiceUnavailable, onced.CodeForbidden: http.StatusCreated} {
		keeper := afterGet{newKeeper(), func() error { return onced.Problemf(code, "no") }}
		wantStatuses(t, protect(keeper, respondingWith(http.StatusCreated, ""), forAccount(likeHash)), want, "/charge")
	}
}

func TestEarlierRecordIsReleasedMeanwhile(t *testing.T) {
	keeper, handler := newKeeper(), respondingWith(http.StatusCreated, "")
	id := onced.ID{Tenant: likeHash, Key: "k"}
	old, err := keeper.Reserve(t.Context(), onced.ReserveRequest{ID: id, Fingerprint: "same"})
	if err != nil {
		t.Fatal(err)
	}
	duplicate := protect(keeper, handler, forAccount(likeHash))
	overtaken := afterGet{keeper, func() error {
		err := keeper.Release(t.Context(), onced.ReleaseRequest{ID: id, Token: old.Record.Token})
		wantStatuses(t, duplicate, http.StatusCreated, "/charge")
		return err
	}}
	wantStatuses(t, protect(overtaken, handler, forAccount(likeHash)), http.StatusServiceUnavailable, "/charge")
	wantStatuses(t, duplicate, http.StatusCreated, "/charge")
	if runs := handler.runs.Load(); runs != 1 {
		t.Errorf("the handler ran %d times, want 1", runs)
	}
}
