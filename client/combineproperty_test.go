package client_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/testenv"
)

// TestResultsReachTheirCallers lets many callers with short deadlines share a client and a few keys, in several tenants
// and scopes, over a faulty network. Each result must belong to its call, each key must be granted at most once, and no
// reservation without a holder may remain.
func TestResultsReachTheirCallers(t *testing.T) {
	for seed := range uint64(8) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) { shareClient(t, seed) })
		})
	}
}

// newFaultyClient returns a client whose requests take time, and sometimes fail.
func newFaultyClient(t *testing.T, seed uint64) *combining {
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(seed, 0))
	below := func(n int) int {
		mu.Lock()
		defer mu.Unlock()
		return random.IntN(n)
	}
	faults := []act{refuse, cut, lose, later, hang, shed, garble, gateway502}
	n := newNetwork(func(*http.Request) act {
		if below(8) == 0 {
			return faults[below(len(faults))]
		}
		return slow
	})
	n.delay = func() time.Duration { return time.Duration(below(20)) * time.Millisecond }
	c := newCombining(t, n)
	// The delays ignore cancellation, so a probe of the closed client can still be in one.
	t.Cleanup(func() { time.Sleep(time.Second) })
	c.before = func(*http.Request) *http.Response {
		time.Sleep(time.Duration(below(3)) * time.Millisecond)
		return nil
	}
	c.after = func(r *http.Request, response *http.Response) {
		if r.URL.Path != batchPath || below(8) != 0 {
			return
		}
		var b struct {
			Results []json.RawMessage `json:"results"`
		}
		if json.NewDecoder(response.Body).Decode(&b) == nil && len(b.Results) > 0 { // The results no longer have their places.
			b.Results = [][]json.RawMessage{b.Results[1:], slices.Concat(b.Results[:1], b.Results)}[below(2)]
		}
		body, _ := json.Marshal(b)
		response.Body, response.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	}
	return c
}

func shareClient(t *testing.T, seed uint64) {
	c := newFaultyClient(t, seed)
	random := rand.New(rand.NewPCG(seed, 1))
	var mu sync.Mutex
	grants := map[onced.ID]int{}
	var callers sync.WaitGroup
	for i := range 600 {
		id := onced.ID{Tenant: fmt.Sprint("t", random.IntN(3)), Scope: fmt.Sprint("s", random.IntN(2)), Key: onced.Key(fmt.Sprint(random.IntN(40)))}
		mu.Lock()
		grants[id] = 0
		mu.Unlock()
		start := time.Duration(random.IntN(10))*5*time.Second + time.Duration(random.IntN(20))*time.Millisecond
		patience := time.Duration(random.IntN(1<<random.IntN(16))) * time.Millisecond
		callers.Go(func() {
			time.Sleep(time.Second + start)
			ctx, cancel := context.WithCancel(context.Background())
			defer time.AfterFunc(patience, cancel).Stop()
			if runOnce(ctx, t, c, id, fmt.Sprint("/", i, "/")) {
				mu.Lock()
				defer mu.Unlock()
				grants[id]++
			}
		})
	}
	callers.Wait()
	c.n.become(always(deliver))
	c.finish()
	for id, count := range grants {
		rec, _ := c.n.keeper.Get(t.Context(), onced.GetRequest{ID: id})
		if want := []onced.State{onced.StateAbsent, onced.StateCompleted}; count > 1 || rec.State != want[count] {
			t.Errorf("%v was granted %d times, and is %s", id, count, rec.State)
		}
	}
	if n := len(c.sent(batchPath)); n < 20 {
		t.Errorf("only %d batches were sent", n)
	}
}

// runOnce reserves and completes a key, and reports whether it got the reservation. Each result contains the key or the
// caller's name.
func runOnce(ctx context.Context, t *testing.T, c *combining, id onced.ID, name string) bool {
	text := fmt.Sprint(id.Tenant, id.Scope, id.Key)
	r, err := c.Reserve(ctx, onced.ReserveRequest{ID: id, Fingerprint: text, OwnerSuffix: name, Lease: time.Hour})
	switch code := onced.CodeOf(err); {
	case code == onced.CodeUnavailable:
		return false
	case code == onced.CodeRequestInProgress && onced.AsProblem(err).Record.ID == id:
		return false
	case err == nil && r.Replayed && string(r.Record.Response.Body) == text:
		return false
	case err != nil || r.Replayed || !bytes.HasSuffix([]byte(r.Record.Owner), []byte(name)):
		t.Errorf("the reserve of %v by %s: %+v, %v", id, name, r, err)
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Minute)
	defer cancel()
	rec, err := c.Complete(ctx, onced.CompleteRequest{ID: id, Token: r.Record.Token, Response: &onced.Response{Status: 200, Body: []byte(text)}})
	if err != nil || rec.ID != id || rec.Token != r.Record.Token {
		t.Errorf("the complete of %v by %s: %+v, %v", id, name, rec, err)
	}
	return true
}
