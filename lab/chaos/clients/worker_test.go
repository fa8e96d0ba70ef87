package clients

import (
	"context"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/lab/chaos/check"
	"github.com/onced/onced/lab/chaos/history"
)

// delayingNode refuses the first reserve of the key "delayed", but grants a copy of it.
type delayingNode struct {
	onced.Keeper
	afterGrant func()
}

func (delayingNode) Status(context.Context) admin.ClusterStatus { return admin.ClusterStatus{} }
func (delayingNode) Ready() error                               { return nil }
func (delayingNode) Role() string                               { return "" }

func (n delayingNode) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	result, err := n.Keeper.Reserve(ctx, r)
	if err != nil || r.ID.Key != "delayed" || result.Repeated {
		return result, err
	}
	n.afterGrant()
	return onced.ReserveResult{}, onced.Problemf(onced.CodeRequestInProgress, "another worker has the key")
}

func TestTokenOfDelayedReserveIsNoViolation(t *testing.T) {
	c := &Clients{History: history.New(time.Now())}
	reserve := func(key onced.Key) {
		o := &operation{Clients: c, keeper: c.newKeeper(0), id: onced.ID{Key: key}, owner: string(key)}
		defer o.keeper.Close(t.Context())
		o.reserve(t.Context())
	}
	keeper := fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) })
	node := delayingNode{Keeper: keeper, afterGrant: func() { reserve("other") }}
	server := httptest.NewServer(httpapi.New(httpapi.Config{Keeper: node, Cluster: node, Authenticator: httpapi.NoAuth{}}))
	defer server.Close()
	c.APIs = []string{server.URL}

	reserve("delayed")
	if got := c.History.Reservations; len(got) != 2 || got[1].Token >= got[0].Token {
		t.Fatalf("got the reservations %+v, want two, with the smaller token last", got)
	}
	if found := check.All(c.History, nil, nil); len(found) > 0 {
		t.Errorf("got the violations %v", found)
	}
}
