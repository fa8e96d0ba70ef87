package clients

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/linear"
)

// policy describes a group of keys that are checked for linearizability.
type policy struct {
	name      string
	weight    int           // how often the group is chosen
	keys      int           // number of keys in use at the same time
	period    time.Duration // after which the clients switch to new keys
	lease     time.Duration // 0 if it does not end within the round
	retention time.Duration // 0 if it does not end within the round
	retry     bool
}

var policies = []policy{
	{name: "long", weight: 6, keys: 3, period: 250 * time.Millisecond},
	{name: "short", weight: 2, keys: 2, period: 2500 * time.Millisecond, lease: 300 * time.Millisecond, retention: time.Second},
	{name: "retry", weight: 2, keys: 2, period: 2500 * time.Millisecond, lease: 300 * time.Millisecond, retry: true},
}

// linearClient makes random calls to a few keys that it shares with the other linear clients. It
// sends each call once.
func (c *Clients) linearClient(ctx context.Context, id int, random *rand.Rand) {
	for ctx.Err() == nil {
		call := c.randomCall(random)
		r := c.sendLinear(&call, random.IntN(len(c.APIs)), 50*time.Millisecond+upTo(random, time.Second))
		c.addLinear(id, call, r)
		pause := upTo(random, 20*time.Millisecond)
		if r.Lost {
			pause += 100 * time.Millisecond // lost calls make the check much more expensive
		}
		harness.Sleep(ctx, pause)
	}
}

func choosePolicy(random *rand.Rand) policy {
	total := 0
	for _, p := range policies {
		total += p.weight
	}
	n := random.IntN(total)
	for _, p := range policies {
		if n -= p.weight; n < 0 {
			return p
		}
	}
	panic("unreachable")
}

// randomCall returns a call. It sometimes reuses an owner, and it uses tokens that any client has
// received.
func (c *Clients) randomCall(random *rand.Rand) linear.Call {
	p := choosePolicy(random)
	call := linear.Call{Lease: p.lease, Retention: p.retention, Retry: p.retry}
	call.Key = fmt.Sprintf("%s-%s-%d-%d", c.Prefix, p.name, c.History.Now()/int64(p.period), random.IntN(p.keys))
	c.mu.Lock()
	defer c.mu.Unlock()
	tokens := c.tokens[call.Key]
	switch n := random.IntN(100); {
	case len(tokens) == 0 || n < 35:
		if c.owners++; random.IntN(3) == 0 {
			c.owners -= min(c.owners-1, random.IntN(4))
		}
		call.Verb, call.Owner = linear.Reserve, fmt.Sprintf("o%d", c.owners)
		if random.IntN(8) == 0 {
			call.Verb = linear.Cancel
		}
		return call
	case n < 60:
		call.Verb = linear.Get
		return call
	}
	call.Token = tokens[len(tokens)-1]
	if random.IntN(5) == 0 {
		call.Token = tokens[random.IntN(len(tokens))]
	}
	switch n := random.IntN(16); {
	case n < 3:
		call.Verb, call.Body = linear.Complete, fmt.Sprintf("response %d", random.IntN(2))
	case n == 3:
		call.Verb = linear.Unknown
	case n < 9:
		call.Verb = linear.Release
	default:
		call.Verb = linear.Renew
	}
	return call
}

// sendLinear sends the call to a node and sets its times.
func (c *Clients) sendLinear(call *linear.Call, seat int, timeout time.Duration) linear.Response {
	verb, body := string(call.Verb), object{"token": call.Token}
	switch call.Verb {
	case linear.Reserve:
		body = object{"fingerprint": "f", "owner": call.Owner, "lease": cmp.Or(call.Lease, 24*time.Hour).String(),
			"retention": cmp.Or(call.Retention, 24*time.Hour).String()}
		if call.Retry {
			body["on_lapse"] = "retry"
		}
	case linear.Complete:
		body["response"] = object{"status": 200, "body": call.Body}
	case linear.Unknown:
		verb, body["outcome"] = "complete", "unknown"
	case linear.Cancel:
		verb, body = "release", object{"owner": call.Owner}
	}
	var r response
	call.Begin = c.History.Now()
	if call.Verb == linear.Get {
		r = c.get(seat, call.Key, "", timeout)
	} else {
		r = c.call(seat, call.Key, verb, timeout, body)
	}
	call.End = c.History.Now()
	if r.undecided() {
		return linear.Response{Lost: true}
	}
	return linear.Response{Outcome: cmp.Or(r.Code, r.Outcome, "ok"), State: r.State, Token: r.Token, Owner: r.Owner,
		Attempt: r.Attempt, Repeated: r.Repeated, Body: r.Response.Body}
}

func (c *Clients) addLinear(id int, call linear.Call, r linear.Response) {
	if r.Lost && call.Verb == linear.Get {
		return // a lost read has no effect
	}
	if call.Verb != linear.Get && (r.Outcome == "ok" || r.Outcome == "reserved") {
		c.History.AddWrite()
	}
	c.History.Add(func(h *history.History) { h.Calls = append(h.Calls, linear.Operation(id, call, r)) })
	c.mu.Lock()
	defer c.mu.Unlock()
	if tokens := c.tokens[call.Key]; r.Token != 0 && (len(tokens) == 0 || r.Token > tokens[len(tokens)-1]) {
		c.tokens[call.Key] = append(tokens, r.Token)
	}
}
