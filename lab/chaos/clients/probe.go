package clients

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/history"
)

const (
	// probeInterval is the time between two probes. They go to the nodes in turn.
	probeInterval = 20 * time.Millisecond
	// probeTimeout is longer than the nodes' request timeout.
	probeTimeout = 3 * time.Second
)

// probe reserves new keys to measure progress. The other clients cannot do that: all of them may be waiting for one
// faulty node, and some of their calls succeed without a write.
func (c *Clients) probe(ctx context.Context) {
	var open sync.WaitGroup
	defer open.Wait()
	for n := 0; ctx.Err() == nil; n++ {
		open.Go(func() {
			p := history.Probe{Seat: n % len(c.APIs), Sent: c.History.Now()}
			body := object{"fingerprint": "f", "lease": "1s", "retention": "1s", "on_lapse": "retry"}
			if r := c.call(p.Seat, fmt.Sprintf("%s-probe-%d", c.Prefix, n), "reserve", probeTimeout, body); r.status != http.StatusCreated {
				return
			}
			c.History.AddWrite()
			c.History.Add(func(h *history.History) {
				p.Acked = h.Now() // under the lock, so that the probes are in order
				h.Probes = append(h.Probes, p)
			})
		})
		harness.Sleep(ctx, probeInterval)
	}
}
