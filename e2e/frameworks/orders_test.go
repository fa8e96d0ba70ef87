//go:build e2e && linux

package frameworks

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/harness"
)

// testOrders sends each order three times, in random order, while the leader is killed and the service is deployed
// again. Every order must be charged once, and no outcome may be unknown. orders is the number in each round.
func testOrders(t *testing.T, rounds, orders int) {
	cluster, err := startCluster(t.TempDir(), 3)
	if cluster != nil {
		defer cluster.Kill()
	}
	must(t, err)
	for _, f := range frameworks {
		t.Run(f.name, func(t *testing.T) {
			f.require(t)
			s := &shop{T: t, framework: f, cluster: cluster, provider: newProvider(t, cluster.URLs()[0])}
			s.current.Store(s.deploy(0))
			for round := range rounds {
				s.round(round, orders)
			}
			s.wantSettled()
			t.Logf("%d orders, %d charges, %d requests, %d killed leaders, %[4]d deployments",
				rounds*orders, s.charges, s.requests.Load(), rounds)
		})
	}
}

// shop is a service under load.
type shop struct {
	*testing.T
	framework framework
	cluster   *harness.Cluster
	provider  *provider
	current   atomic.Pointer[service] // gets the next request
	requests  atomic.Int64
	charges   int
}

// deploy starts the service for a round. Services for Node.js alternate between the two ways to shut down.
func (s *shop) deploy(round int) *service {
	return s.framework.start(s.T, s.provider, options{nodes: strings.Join(s.cluster.URLs(), ","), lease: 30, close: round%2 == 0})
}

// round sends orders. After a third of the requests, it kills the leader. After half of them, it stops the service
// without waiting for the running requests, and sends the others to a new one.
func (s *shop) round(round, orders int) {
	ctx, cancel := context.WithTimeout(s.Context(), 3*timeout)
	defer cancel()
	leader, err := s.cluster.WaitLeader(ctx)
	must(s.T, err)
	old, next := s.current.Load(), s.deploy(round+1)
	key := func(order int) string { return fmt.Sprintf("%s-%d-%d", s.framework.name, round, order) }
	sent := rand.New(rand.NewPCG(uint64(round), 0)).Perm(3 * orders)
	result := harness.RunLoad(ctx, harness.LoadOptions{Callers: 16, Count: len(sent)}, func(ctx context.Context, _, i int) error {
		switch i {
		case len(sent) / 3:
			leader.Kill()
		case len(sent) / 2:
			if err := old.Signal(syscall.SIGTERM); err != nil {
				return err
			}
			s.current.Store(next)
		}
		return s.pay(ctx, key(sent[i]%orders), i%10 == 0)
	})
	must(s.T, leader.Start())
	must(s.T, errors.Join(s.cluster.WaitReady(ctx), old.ended()))
	if result.Failed() > 0 {
		s.Fatalf("%d payments failed, for example: %v", result.Failed(), result.LastError)
	}
	for order := range orders {
		n := len(s.provider.chargesOf(key(order)))
		if s.charges += n; n != 1 {
			s.Errorf("%s was charged %d times", key(order), n)
		}
	}
}

// pay repeats a payment until it has the receipt. An impatient client abandons its first request after 10 ms.
func (s *shop) pay(ctx context.Context, key string, impatient bool) error {
	send := func(ctx context.Context) reply {
		s.requests.Add(1)
		return do(request{}.build(ctx, s.current.Load().addr, key))
	}
	if impatient {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
		send(ctx)
		cancel()
	}
	for {
		got := send(ctx)
		switch ids := s.provider.chargesOf(key); {
		case got.err == nil && got.status == http.StatusCreated && len(ids) == 1 && got.fields.Charge == ids[0]:
			return nil
		case got.err == nil && got.status != http.StatusServiceUnavailable && got.fields.Code != "request_in_progress":
			return fmt.Errorf("%s has the charges %v, and got %s", key, ids, got)
		}
		if harness.Sleep(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("%s has no result: %s", key, got)
		}
	}
}

// wantSettled checks that all operations of the framework have a known outcome.
func (s *shop) wantSettled() {
	keeper, err := client.New(client.Config{Nodes: s.cluster.URLs()})
	must(s.T, err)
	defer keeper.Close(s.Context())
	for _, state := range []onced.State{onced.StateCompleted, onced.StateUnknown, onced.StateInProgress} {
		page, err := keeper.List(s.Context(), onced.ListRequest{Tenant: "alice", Prefix: s.framework.name, State: state})
		must(s.T, err)
		if found := len(page.Records); (found > 0) != (state == onced.StateCompleted) {
			s.Errorf("%d records are %s", found, state)
		}
	}
}
