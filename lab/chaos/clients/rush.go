package clients

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/history"
)

const (
	rushSize  = 24
	rushPause = 1800 * time.Millisecond // the maximum
)

// rush starts many operations at the same time, again and again, without waiting for the earlier ones. A Go client only
// combines concurrent calls into batches.
func rush(ctx context.Context, random *rand.Rand, operate func(n int, random *rand.Rand)) {
	var running sync.WaitGroup
	defer running.Wait()
	for first := 0; ctx.Err() == nil; first += rushSize {
		for n := first; n < first+rushSize; n++ {
			own := rand.New(rand.NewPCG(random.Uint64(), 0))
			running.Go(func() { operate(n, own) })
		}
		harness.Sleep(ctx, upTo(random, rushPause))
	}
}

// rushOfWorkers is like many workers that share a Go client.
func (c *Clients) rushOfWorkers(ctx context.Context, id int, random *rand.Rand) {
	keeper := c.newKeeper(id)
	defer keeper.Close(context.Background())
	rush(ctx, random, func(n int, random *rand.Rand) { c.work(ctx, keeper, fmt.Sprintf("w%d-%d", id, n), random) })
}

// rushOfBuyers sends orders through the last gateway, which has no node and therefore uses a Go client. The buyers leave
// after an unknown outcome or a broken connection.
func (c *Clients) rushOfBuyers(ctx context.Context, id int, random *rand.Rand) {
	rush(ctx, random, func(n int, random *rand.Rand) {
		key := fmt.Sprintf("%s-order-%d-%d", c.Prefix, id, n)
		c.addCharge(history.Charge{Key: key, Code: "sent"})
		c.order(key, c.Gateways[len(c.Gateways)-1:], random, func() bool { return true })
	})
}
