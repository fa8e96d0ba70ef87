//go:build e2e

package rig

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
)

// Together calls f 48 times concurrently.
func Together(f func(i int)) {
	var calls sync.WaitGroup
	for i := range 48 {
		calls.Go(func() { f(i) })
	}
	calls.Wait()
}

// UntilCombined repeats f until the nodes have counted more reserves and more completes in batches.
func (c *Cluster) UntilCombined(f func()) {
	c.T.Helper()
	count := func() (reserves, completes float64) {
		for _, n := range c.Nodes {
			metrics, err := n.Metrics(c.T.Context())
			c.Must(err)
			reserves += metrics[`onced_batch_operations_total{call="reserve",outcome="reserved"}`]
			completes += metrics[`onced_batch_operations_total{call="complete",outcome="ok"}`]
		}
		return reserves, completes
	}
	reserves, completes := count()
	Eventually(c.T, func() error {
		f()
		if r, c := count(); r == reserves || c == completes {
			return fmt.Errorf("%v reserves and %v completes were in batches", r-reserves, c-completes)
		}
		return nil
	})
}

// RunAndReplay runs an operation whose response is its ID, and repeats it.
func RunAndReplay(t *testing.T, k onced.Keeper, id onced.ID) {
	request, body := onced.ReserveRequest{ID: id, Fingerprint: "f", Lease: time.Hour}, id.Tenant+string(id.Key)
	r, err := k.Reserve(t.Context(), request)
	if err != nil || r.Replayed {
		t.Errorf("reserving %v: %+v, %v", id, r, err)
		return
	}
	rec, err := k.Complete(t.Context(), onced.CompleteRequest{ID: id, Token: r.Record.Token, Response: &onced.Response{Status: 200, Body: []byte(body)}})
	if err != nil || rec.ID != id {
		t.Errorf("completing %v: %+v, %v", id, rec, err)
	}
	if r, err = k.Reserve(t.Context(), request); err != nil || !r.Replayed || string(r.Record.Response.Body) != body {
		t.Errorf("replaying %v: %+v, %v", id, r, err)
	}
}
