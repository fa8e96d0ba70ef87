package server

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/lab/testenv"
)

// slowCluster needs a second for each reserve.
type slowCluster struct{ onced.Keeper }

func (slowCluster) Reserve(context.Context, onced.ReserveRequest) (onced.ReserveResult, error) {
	time.Sleep(time.Second)
	return onced.ReserveResult{}, nil
}

func (slowCluster) Get(context.Context, onced.GetRequest) (onced.Record, error) {
	return onced.Record{}, nil
}

func TestOverloadedGatewayRefusesOnlyNewKeys(t *testing.T) {
	key := func(i int) onced.ID { return onced.ID{Key: onced.Key(fmt.Sprint(i))} }
	old, unseen := key(-1), key(-2)
	for name, c := range map[string]struct {
		id      onced.ID
		refused bool
	}{
		"a new key":         {unseen, true},
		"a retry":           {old, false},
		"a record of onced": {onced.ID{Scope: onced.InternalScope, Key: "lock"}, false},
	} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			k := &gatedKeeper{Keeper: slowCluster{}, gate: intake.NewGate(0)}
			_, _ = k.Reserve(t.Context(), onced.ReserveRequest{ID: old})
			oldPlace, _ := k.place(old)
			var flood sync.WaitGroup
			defer flood.Wait()
			for i := range 1200 {
				if place, _ := k.place(key(i)); place != oldPlace {
					flood.Go(func() { _, _ = k.Reserve(t.Context(), onced.ReserveRequest{ID: key(i)}) })
				}
				time.Sleep(time.Millisecond)
			}
			_, read := k.Get(t.Context(), onced.GetRequest{ID: c.id, Stale: true})
			_, reserved := k.Reserve(t.Context(), onced.ReserveRequest{ID: c.id})
			if (read != nil) != c.refused || (reserved != nil) != c.refused {
				t.Errorf("%s: the read returned %v, and the reserve %v", name, read, reserved)
			}
		})
	}
}
