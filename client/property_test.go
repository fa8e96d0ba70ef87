package client_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/seeds"
	"github.com/onced/onced/lab/testenv"
)

// TestOnce sends many reserves for a few keys, each with its own client, over a network that loses,
// delays, and changes messages. Each key must be granted at most once, and no reservation without a
// holder may remain.
func TestOnce(t *testing.T) {
	for seed := range seeds.All(t, 10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) { once(t, seeds.Shared(seed)) })
		})
	}
}

const (
	onceKeys    = 12
	oncePerKey  = 6
	faultChance = 0.6
)

func once(t *testing.T, random *rand.Rand) {
	faults := []act{refuse, cut, lose, later, hang, shed, garble, gateway502}
	n := newNetwork(func(*http.Request) act { // under the network's lock
		if random.Float64() < faultChance {
			return faults[random.IntN(len(faults))]
		}
		return deliver
	})
	n.elect("n2")
	n.delay = func() time.Duration { return time.Duration(random.Int64N(int64(10 * time.Second))) }
	var clients []*client.Client
	for range 3 {
		clients = append(clients, newClient(t, n))
	}
	var mu sync.Mutex
	grants := map[string]int{}
	var callers sync.WaitGroup
	for i := range onceKeys * oncePerKey {
		key, c := fmt.Sprintf("key-%d", i%onceKeys), clients[i%len(clients)]
		start, patience := time.Duration(random.IntN(3000))*time.Millisecond, time.Duration(random.IntN(6000))*time.Millisecond
		callers.Go(func() {
			time.Sleep(start)
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			r, err := c.Reserve(ctx, reserveOf(key))
			if err != nil || r.Replayed {
				return
			}
			mu.Lock()
			grants[key]++
			mu.Unlock()
			time.Sleep(time.Second)
			ctx, cancel = context.WithTimeout(context.Background(), time.Hour)
			defer cancel()
			if _, err := c.Complete(ctx, onced.CompleteRequest{ID: keyOf(key), Token: r.Record.Token, Response: ok()}); err != nil {
				t.Errorf("%s: complete: %v", key, err)
			}
		})
	}
	callers.Wait()
	n.become(always(deliver))
	for _, c := range clients {
		if err := c.Close(context.Background()); err != nil {
			t.Error(err)
		}
	}
	n.late.Wait()
	for i := range onceKeys {
		key := fmt.Sprintf("key-%d", i)
		rec, _ := n.keeper.Get(context.Background(), onced.GetRequest{ID: keyOf(key)})
		switch {
		case grants[key] > 1:
			t.Errorf("%s was granted %d times", key, grants[key])
		case grants[key] == 1 && rec.State != onced.StateCompleted:
			t.Errorf("%s was granted, but its state is %s", key, rec.State)
		case grants[key] == 0 && rec.State != onced.StateAbsent:
			t.Errorf("%s was not granted to anyone, but its state is %s", key, rec.State)
		}
	}
	if len(grants) == 0 {
		t.Error("no reserve succeeded")
	}
}
