package cluster_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/lab/linear"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/seeds"
)

// TestRandom sends random calls for a few keys to three nodes in virtual time, while messages are
// lost and nodes are disconnected or restarted. It then checks that the responses are linearizable.
// ONCED_SEEDS sets the number of runs, and ONCED_SEED the first seed. A seed determines the calls,
// faults, and pauses, but not the order in which goroutines run.
func TestRandom(t *testing.T) {
	for seed := range seeds.All(t, defaultSeeds) {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			inVirtualTime(t, func(c *cluster.Config) { c.ElectionTimeout = 400 * time.Millisecond }, func(c *virtualCluster) {
				runRandom(c, uint64(seed))
			})
		})
	}
}

func runRandom(c *virtualCluster, seed uint64) {
	const callers, duration = 6, 20 * time.Second // callers for records, and as many for values
	h := &history{start: time.Now(), tokens: map[string]uint64{}, values: map[string]string{}}
	rng := rand.New(rand.NewPCG(seed, 0))
	c.net.SetHook(randomFaults(rand.NewPCG(seed, 1)))
	running := &runningNodes{nodes: append([]*cluster.Node(nil), c.nodes...)}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	for i := range 2 * callers {
		call, send := h.randomCall, send
		if i >= callers {
			call, send = h.randomValueCall, sendValue
		}
		wg.Go(func() { h.runCaller(ctx, i, running, rand.New(rand.NewPCG(seed, uint64(i)+2)), call, send) })
	}
	for time.Since(h.start) < duration {
		c.disturb(rng, running)
	}
	cancel()
	wg.Wait()
	c.net.SetHook(nil)
	c.net.Heal()
	c.waitReady()
	h.check(c.t)
	c.waitEqualTables()
}

// randomFaults returns a hook that loses or delays some messages.
func randomFaults(source rand.Source) func(memnet.Message) memnet.Fault {
	var mu sync.Mutex
	rng := rand.New(source)
	return func(m memnet.Message) (f memnet.Fault) {
		mu.Lock()
		defer mu.Unlock()
		roll := rng.IntN(1000)
		switch {
		case roll < 5:
			f.LoseRequests = true
		case m.Path == memnet.Raft: // fewer faults, because a lost message blocks the connection for two seconds
			if roll < 100 {
				f.Delay = time.Duration(rng.IntN(30)) * time.Millisecond
			}
		case roll < 30:
			f.LoseReplies = true
		case roll < 60:
			f.Refuse = true
		case roll < 200:
			f.Delay = time.Duration(rng.IntN(400)) * time.Millisecond
		case roll < 300:
			f.DelayReplies = time.Duration(rng.IntN(400)) * time.Millisecond
		}
		return f
	}
}

// runningNodes are the nodes that callers can use. A stopped node is nil.
type runningNodes struct {
	mu    sync.Mutex
	nodes []*cluster.Node
}

func (r *runningNodes) get(i int) *cluster.Node {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.nodes[i]
}

func (r *runningNodes) set(i int, n *cluster.Node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.nodes[i] = n
}

// disturb disconnects or restarts a node for a while.
func (c *virtualCluster) disturb(rng *rand.Rand, running *runningNodes) {
	i := rng.IntN(3)
	node, next, last := c.peers[i].ID, c.peers[(i+1)%3].ID, c.peers[(i+2)%3].ID
	switch rng.IntN(4) {
	case 0: // from both other nodes
		c.net.Cut(node, next)
		c.net.Cut(node, last)
	case 1: // from one of them
		c.net.Cut(node, next)
	case 2: // in one direction
		c.net.SetFault(node, next, memnet.Fault{LoseRequests: true})
		c.net.SetFault(node, last, memnet.Fault{LoseRequests: true})
	case 3:
		running.set(i, nil)
		c.stop(i)
		time.Sleep(time.Duration(rng.IntN(2000)) * time.Millisecond)
		c.start(i)
		running.set(i, c.nodes[i])
	}
	time.Sleep(time.Duration(500+rng.IntN(3000)) * time.Millisecond)
	c.net.Heal()
	time.Sleep(time.Duration(rng.IntN(2000)) * time.Millisecond)
}

// history records the calls and their responses.
type history struct {
	start time.Time

	mu     sync.Mutex
	last   int64 // the last result of now
	ops    []porcupine.Operation
	tokens map[string]uint64 // the largest token in a response, by key
	owners int
	values map[string]string // the last value that a caller has set or read, by key
	writes int               // the number of the last value
}

// now returns the time since the start. Each call returns a larger value, because virtual time does
// not advance while calls run.
func (h *history) now() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last = max(h.last+1, int64(time.Since(h.start)))
	return h.last
}

// runCaller sends random calls until ctx ends.
func (h *history) runCaller(ctx context.Context, caller int, running *runningNodes, rng *rand.Rand,
	randomCall func(*rand.Rand) linear.Call, send func(context.Context, *cluster.Node, linear.Call) linear.Response,
) {
	for ctx.Err() == nil {
		time.Sleep(time.Duration(1+rng.IntN(200)) * time.Millisecond)
		node := running.get(rng.IntN(3))
		if node == nil {
			continue
		}
		call := randomCall(rng)
		callCtx, cancel := context.WithTimeout(context.Background(), time.Duration(20+rng.IntN(3000))*time.Millisecond)
		call.Begin = h.now()
		r := send(callCtx, node, call)
		call.End = h.now()
		cancel()
		h.add(caller, call, r)
	}
}

// randomCall returns a call for one of four keys, which are replaced every two seconds. Each of the
// four has its own policies.
func (h *history) randomCall(rng *rand.Rand) linear.Call {
	h.mu.Lock()
	defer h.mu.Unlock()
	period, kind := int(time.Since(h.start)/(2*time.Second)), rng.IntN(4)
	c := linear.Call{Key: fmt.Sprintf("k%d-%d", period, kind), Retry: kind == 1}
	if kind == 1 || kind == 2 {
		c.Lease = 700 * time.Millisecond
	}
	if kind == 3 {
		c.Retention = time.Second
	}
	token := h.tokens[c.Key]
	switch roll := rng.IntN(100); {
	case token == 0 || roll < 40:
		h.owners++
		c.Verb, c.Owner = linear.Reserve, fmt.Sprintf("o%d", h.owners-rng.IntN(3)) // sometimes an earlier owner
		if roll%8 == 0 {
			c.Verb = linear.Cancel
		}
		return c
	case roll < 60:
		c.Verb = linear.Get
		return c
	case roll < 68:
		c.Verb, c.Body = linear.Complete, fmt.Sprintf("body %d", rng.IntN(2))
	case roll < 72:
		c.Verb = linear.Unknown
	case roll < 86:
		c.Verb = linear.Release
	default:
		c.Verb = linear.Renew
	}
	c.Token = token
	return c
}

func (h *history) add(caller int, c linear.Call, r linear.Response) {
	if r == (linear.Response{}) {
		return // it had no effect
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tokens[c.Key] = max(h.tokens[c.Key], r.Token)
	if body := cmp.Or(r.Body, c.Body); r.Outcome == linear.Applied && body != "" {
		h.values[c.Key] = body
	}
	h.ops = append(h.ops, linear.Operation(caller, c, r))
}

// send sends a call to a node. The response is the zero value if the call is known to have had no effect.
func send(ctx context.Context, n *cluster.Node, c linear.Call) linear.Response {
	key, token := id(c.Key), onced.Token(c.Token)
	var record onced.Record
	var err error
	r := linear.Response{Outcome: "ok"}
	switch c.Verb {
	case linear.Reserve:
		request := onced.ReserveRequest{ID: key, Fingerprint: "f", Owner: c.Owner, Lease: c.Lease, Retention: c.Retention}
		if request.Lease == 0 {
			request.Lease = time.Hour
		}
		if c.Retry {
			request.OnLapse = onced.Retry
		}
		var result onced.ReserveResult
		result, err = n.Reserve(ctx, request)
		record, r.Repeated, r.Outcome = result.Record, result.Repeated, "reserved"
		if result.Replayed {
			r.Outcome = "replayed"
		}
	case linear.Complete:
		record, err = n.Complete(ctx, onced.CompleteRequest{ID: key, Token: token, Response: response(c.Body)})
	case linear.Unknown:
		record, err = n.Complete(ctx, onced.CompleteRequest{ID: key, Token: token, Unknown: true})
	case linear.Release:
		err = n.Release(ctx, onced.ReleaseRequest{ID: key, Token: token})
	case linear.Cancel:
		err = n.Release(ctx, onced.ReleaseRequest{ID: key, Owner: c.Owner})
	case linear.Renew:
		record, err = n.Renew(ctx, onced.RenewRequest{ID: key, Token: token})
	case linear.Get:
		record, err = n.Get(ctx, onced.GetRequest{ID: key})
	}
	if code := codeOf(err); code == onced.CodeUnavailable {
		return linear.Response{Lost: c.Verb != linear.Get}
	} else if err != nil {
		return linear.Response{Outcome: string(code)}
	}
	r.State, r.Token, r.Owner, r.Attempt = record.State.String(), uint64(record.Token), record.Owner, int(record.Attempt)
	if record.Response != nil {
		r.Body = string(record.Response.Body)
	}
	return r
}

// check checks that the history is linearizable.
func (h *history) check(t testing.TB) {
	t.Helper()
	lost := 0
	for _, op := range h.ops {
		if op.Output.(linear.Response).Lost {
			lost++
		}
	}
	t.Logf("%d calls, %d without a response", len(h.ops), lost)
	if len(h.ops) < 50 || lost > len(h.ops)/2 {
		t.Errorf("the history shows too little: %d calls, %d without a response", len(h.ops), lost)
	}
	illegal, undecided := linear.Check(h.ops, time.Hour)
	for _, ops := range illegal {
		t.Errorf("the history of %s is not linearizable:\n%s", ops[0].Input.(linear.Call).Key, linear.Format(ops))
	}
	if len(undecided) > 0 {
		t.Errorf("checking the histories of %d keys takes too long", len(undecided))
	}
}
