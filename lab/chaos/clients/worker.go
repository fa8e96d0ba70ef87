package clients

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/internal/access"
)

const (
	workerLease = 2 * time.Second
	// recentKeys is the number of newest keys that workers reserve again.
	recentKeys = 16
)

// worker protects operations with the Go client, as an application does. Workers share their keys.
func (c *Clients) worker(ctx context.Context, id int, random *rand.Rand) {
	keeper := c.newKeeper(id)
	defer keeper.Close(context.Background())
	for n := 0; ctx.Err() == nil; n++ {
		c.work(ctx, keeper, fmt.Sprintf("w%d-%d", id, n), random)
		harness.Sleep(ctx, upTo(random, 20*time.Millisecond))
	}
}

func (c *Clients) newKeeper(id int) *client.Client {
	first := id % len(c.APIs)
	keeper, err := client.New(client.Config{
		Nodes: slices.Concat(c.APIs[first:], c.APIs[:first]), Token: access.Default, Tenant: "default",
		Timeout: 8 * time.Second, TryTimeout: 1500 * time.Millisecond,
	})
	if err != nil {
		panic(err) // the configuration is valid
	}
	return keeper
}

// work attempts the operation of one key.
func (c *Clients) work(ctx context.Context, keeper *client.Client, owner string, random *rand.Rand) {
	o := &operation{Clients: c, keeper: keeper, random: random, owner: owner}
	o.retry = random.IntN(5) == 0
	o.id.Key = onced.Key(c.nextWorkerKey(o.retry, random))
	if o.reserve(ctx) {
		o.run()
	}
}

func (c *Clients) workerKey(number int, retry bool) string {
	policy := "hold"
	if retry {
		policy = "takeover"
	}
	return fmt.Sprintf("%s-%s-%d", c.Prefix, policy, number)
}

// nextWorkerKey returns a new key or, in 2 of 5 cases, a recent one.
func (c *Clients) nextWorkerKey(retry bool, random *rand.Rand) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if random.IntN(5) < 2 && c.lastKey > 0 {
		return c.workerKey(c.lastKey-random.IntN(min(c.lastKey, recentKeys)), retry)
	}
	c.lastKey++
	return c.workerKey(c.lastKey, retry)
}

// operation is a worker's attempt to run the operation of a key.
type operation struct {
	*Clients
	keeper *client.Client
	random *rand.Rand
	id     onced.ID
	owner  string
	retry  bool // on_lapse is retry instead of hold
	token  onced.Token
}

// reserve reserves the key and reports whether it succeeded. If another worker is running the operation,
// it follows the advice to repeat the call up to three times.
func (o *operation) reserve(ctx context.Context) bool {
	onLapse := onced.Hold
	if o.retry {
		onLapse = onced.Retry
	}
	// The reservation dates from the first try, because a retry can receive the token of a delayed copy of that try.
	begin := o.History.Now()
	for try := 0; ctx.Err() == nil && try < 3; try++ {
		o.History.CountCall()
		r, err := o.keeper.Reserve(context.Background(), onced.ReserveRequest{
			ID: o.id, Fingerprint: "f", Owner: o.owner, Lease: workerLease, OnLapse: onLapse,
		})
		switch code := onced.CodeOf(err); {
		case err == nil && r.Replayed:
			o.addRead(history.Record{Key: string(o.id.Key), State: "completed", Body: string(r.Record.Response.Body)})
			return false
		case err == nil:
			o.token = r.Record.Token
			o.History.AddWrite()
			o.History.Add(func(h *history.History) {
				h.Reservations = append(h.Reservations, history.Reservation{
					Key: string(o.id.Key), Owner: o.owner, Token: uint64(o.token), Retry: o.retry, Begin: begin, End: h.Now(),
				})
			})
			return true
		case code == onced.CodeUnavailable:
			o.settle("cancel", func(ctx context.Context) error {
				return o.keeper.Release(ctx, onced.ReleaseRequest{ID: o.id, Owner: o.owner})
			})
			return false
		case code != onced.CodeRequestInProgress:
			o.noteExpired(string(o.id.Key), code)
			return false
		}
		harness.Sleep(ctx, onced.AsProblem(err).RetryAfter)
	}
	return false
}

// run runs the operation and, in most cases, completes the key. In the other cases, the worker
// fails in some way.
func (o *operation) run() {
	n := o.random.IntN(20)
	if n == 0 { // the operation did not start
		o.settle("release", func(ctx context.Context) error {
			return o.keeper.Release(ctx, onced.ReleaseRequest{ID: o.id, Token: o.token})
		})
		return
	}
	o.History.Add(func(h *history.History) {
		for i := range h.Reservations {
			if r := &h.Reservations[i]; r.Token == uint64(o.token) && r.Owner == o.owner {
				r.Executed = true
			}
		}
	})
	switch {
	case n == 1: // the worker crashes after the operation
		return
	case n == 2: // the worker does not know the outcome
		o.settle("complete(unknown)", func(ctx context.Context) error {
			_, err := o.keeper.Complete(ctx, onced.CompleteRequest{ID: o.id, Token: o.token, Unknown: true})
			return err
		})
		return
	case n == 3: // the operation takes longer than the lease
		time.Sleep(workerLease + upTo(o.random, workerLease/2))
	case n < 8:
		o.settle("renew", func(ctx context.Context) error {
			_, err := o.keeper.Renew(ctx, onced.RenewRequest{ID: o.id, Token: o.token})
			return err
		})
	default:
		time.Sleep(upTo(o.random, 10*time.Millisecond))
	}
	o.complete()
}

func (o *operation) complete() {
	body := fmt.Sprintf("%s by %s with %d", o.id.Key, o.owner, o.token)
	add := func(acknowledged bool) {
		o.History.Add(func(h *history.History) {
			h.Completions = append(h.Completions, history.Completion{
				Key: string(o.id.Key), Token: uint64(o.token), Body: body, Acknowledged: acknowledged, At: h.Now(),
			})
		})
	}
	add(false)
	response := &onced.Response{Status: 200, Body: []byte(body)}
	if o.settle("complete", func(ctx context.Context) error {
		_, err := o.keeper.Complete(ctx, onced.CompleteRequest{ID: o.id, Token: o.token, Response: response})
		return err
	}) {
		add(true)
	}
}

// settle repeats a holder's call until it is decided, and reports whether it succeeded.
func (o *operation) settle(verb string, call func(context.Context) error) bool {
	ctx, cancel := context.WithTimeout(context.Background(), settleTimeout)
	defer cancel()
	for ctx.Err() == nil {
		o.History.CountCall()
		err := call(ctx)
		if err == nil {
			o.History.AddWrite()
			return true
		}
		if code := onced.CodeOf(err); code != onced.CodeUnavailable {
			o.History.Add(func(h *history.History) {
				h.Rejections = append(h.Rejections, history.Rejection{
					Key: string(o.id.Key), Token: uint64(o.token), Verb: verb, Code: string(code), Retry: o.retry, At: h.Now(),
				})
			})
			return false
		}
		harness.Sleep(ctx, max(100*time.Millisecond, onced.AsProblem(err).RetryAfter))
	}
	return false
}
