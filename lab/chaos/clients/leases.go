package clients

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/check"
	"github.com/onced/onced/lab/chaos/history"
)

const (
	// heldLease is the length of each lease. It is longer than a restart of all nodes takes.
	heldLease = 6 * time.Second
	// leaseInterval is the time between two leases, so that many are active at any time.
	leaseInterval = 200 * time.Millisecond
	// readMargin leaves time for the response to arrive before the lease can end.
	readMargin = 100 * time.Millisecond
)

// holdLeases reserves new keys, does not renew them, and reads each one shortly before its lease
// can end.
func (c *Clients) holdLeases(ctx context.Context, id int, random *rand.Rand) {
	var holders sync.WaitGroup
	defer holders.Wait()
	for n := 0; ctx.Err() == nil; n++ {
		key, seat := fmt.Sprintf("%s-lease-%d-%d", c.Prefix, id, n), random.IntN(len(c.APIs))
		holders.Go(func() { c.holdLease(ctx, key, seat) })
		harness.Sleep(ctx, leaseInterval)
	}
}

func (c *Clients) holdLease(ctx context.Context, key string, seat int) {
	lease := history.Lease{Key: key, Length: heldLease, Sent: c.History.Now()}
	if c.call(seat, key, "reserve", 10*time.Second, object{"fingerprint": "f", "lease": heldLease.String()}).Token == 0 {
		return
	}
	harness.Sleep(ctx, time.Duration(check.EarliestLeaseEnd(lease)-c.History.Now())-readMargin)
	r := c.get(seat, key, "", 10*time.Second)
	if lease.At, lease.State = c.History.Now(), r.State; r.err == nil && r.status == http.StatusOK {
		c.History.Add(func(h *history.History) { h.Leases = append(h.Leases, lease) })
	}
}
