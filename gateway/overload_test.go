package gateway

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
)

// strainedKeeper decides 200 reserves per second, in order.
type strainedKeeper struct {
	onced.Keeper
	turn  chan struct{}
	reads atomic.Int64
}

func (k *strainedKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	k.turn <- struct{}{}
	time.Sleep(5 * time.Millisecond)
	<-k.turn
	return k.Keeper.Reserve(ctx, r)
}

func (k *strainedKeeper) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	k.reads.Add(1)
	time.Sleep(time.Millisecond)
	return k.Keeper.Get(ctx, r)
}

func TestOverloadedClusterIsLeftAlone(t *testing.T) {
	route := with(plainRoute, func(r *Route) { r.MaxConcurrent = "200" })
	runTill(t, Config{Routes: []Route{route}}, func(s *till) {
		k := &strainedKeeper{Keeper: s.g.Keeper, turn: make(chan struct{}, 1)}
		s.g.Keeper, s.g.gated.Keeper = k, k
		s.pay("paid").want(201)
		paid, _ := s.g.gated.place("paid")

		var flood sync.WaitGroup
		for i := range 1800 {
			key := fmt.Sprint("new-", i)
			if place, _ := s.g.gated.place(onced.Key(key)); place == paid {
				continue
			}
			flood.Go(func() {
				if r := s.pay(key); i > 1200 && r.took > 400*time.Millisecond {
					s.t.Errorf("%s took %v", key, r.took)
				}
			})
			if i == 500 {
				flood.Go(func() { s.pay("paid").want(201) })
			}
			time.Sleep(time.Second / 600)
		}
		flood.Wait()
		s.locked(func() {
			if s.runs < 600 || k.reads.Load() > 5 {
				s.t.Errorf("%d of 600 possible requests ran, and the refusals called the cluster %d times", s.runs, k.reads.Load())
			}
		})
	})
}

func TestFullRouteLimitsItsReads(t *testing.T) {
	runTill(t, Config{Routes: []Route{plainRoute}}, func(s *till) {
		s.pay("paid").want(201)
		k := &strainedKeeper{Keeper: s.g.Keeper}
		s.g.Keeper = k
		s.g.config.Load().limiters[plainRoute.Match].limit.Store(0)
		var refused []<-chan tillReply
		for i := range 100 {
			refused = append(refused, s.begin(func() tillReply { return s.pay(fmt.Sprint("new-", i)) }))
		}
		s.pay("paid").want(201)
		for _, reply := range refused {
			(<-reply).want(503)
		}
		if got := k.reads.Load(); got != 33 {
			s.t.Errorf("the gateway read %d keys, want 32 new ones and the retry", got)
		}
	})
}
