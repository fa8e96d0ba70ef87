package keys_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/lab/testenv"
)

// slowNode decides 100 commands per second. It stores nothing, so every key stays new.
type slowNode struct {
	*directNode
	turn chan struct{}
}

func (n slowNode) Submit(_ context.Context, c *command.Command, _ propose.OwnerSource) (fsm.Result, bool, error) {
	n.turn <- struct{}{}
	time.Sleep(10 * time.Millisecond)
	<-n.turn
	results, err := fsm.Apply(fsmtest.NewTable(), 1, &command.Entry{Version: n.level, StampMs: n.now, Commands: []*command.Command{c}})
	return results[0], false, err
}

func TestOverloadedNodeServesIndividualCallsLate(t *testing.T) {
	node := newDirectNode(t, fsm.Version)
	testenv.InVirtualTime(t, func(t *testing.T) {
		var refused, served atomic.Uint64
		k := keys.New(t.Context(), keys.Config{
			Node: slowNode{node, make(chan struct{}, 1)}, Table: node.table, Overloaded: &refused,
			Log: slog.New(slog.DiscardHandler), Wall: func() int64 { return node.now },
		})
		var calls sync.WaitGroup
		for i := 0; i < 5000 && refused.Load() == 0; i++ {
			calls.Go(func() {
				k.Reserve(t.Context(), onced.ReserveRequest{ID: onced.ID{Tenant: "t", Key: "k"}, Fingerprint: "f"})
			})
			time.Sleep(time.Millisecond / 2)
		}

		api := httpapi.New(httpapi.Config{Cluster: node, Authenticator: httpapi.NoAuth{}, Keeper: &k})
		for range 2100 {
			calls.Go(func() {
				w := httptest.NewRecorder()
				api.ServeHTTP(w, httptest.NewRequest("POST", "http://localhost/v1/keys/k/reserve", strings.NewReader(`{"fingerprint":"f"}`)))
				if w.Code == http.StatusCreated {
					served.Add(1)
				} else if w.Code != http.StatusServiceUnavailable {
					t.Error(w.Body)
				}
			})
		}
		if calls.Wait(); served.Load() != 2048 {
			t.Errorf("%d calls were served, want one for each turn of the line", served.Load())
		}
	})
}
