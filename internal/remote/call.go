package remote

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

const (
	minRetryDelay = 50 * time.Millisecond
	maxRetryDelay = time.Second
	minTryTimeout = 50 * time.Millisecond
	logInterval   = time.Second // between two log lines about failovers
)

// call sends a request to one node after the other until its outcome is known.
type call struct {
	client *Client
	r      *request
	first  int         // the index of the first node
	nodes  []nodeState // one for each node

	// uncertain means that an earlier try may have taken effect, or still can.
	uncertain bool
	failures  int  // of all tries
	hurried   bool // see hurries
	// withholdsWait means that the tries carry no wait until a node says that the key is busy. Without a check that reaches
	// the same node, a frozen one would hold up a new key for its whole wait.
	withholdsWait bool
}

// nodeState is what a call knows about a node.
type nodeState struct {
	tries     int
	refusals  int // with the reason no_leader
	notBefore time.Time
	problem   *onced.Problem // of the last try
	foreign   bool           // the problem names another cluster
}

// do sends r until its outcome is known, or until the deadline. uncertain reports whether r may have taken
// effect in spite of an error.
func (c *Client) do(ctx context.Context, r *request) (uncertain bool, err error) {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.Timeout+max(time.Until(r.waitUntil), 0))
		defer cancel()
	}
	if p := c.bind(ctx); p != nil {
		return false, p
	}
	k := &call{client: c, r: r, first: int(c.current.Load()), nodes: make([]nodeState, len(c.nodes))}
	k.hurried = k.hurries(ctx)
	k.withholdsWait = r.mayWithholdWait && c.checks == nil && c.binding.hasSeveralMembers()
	for ctx.Err() == nil {
		i, delay := k.next()
		if i < 0 || !Sleep(ctx, delay) {
			break
		}
		began := time.Now()
		wait := k.remainingWait()
		if k.withholdsWait {
			wait = 0
		}
		role, f := c.send(ctx, c.nodes[i], r, k.tryTimeout(ctx), wait, k.check(i))
		if k.withholdsWait && f.isBusy() {
			k.withholdsWait = false
			continue
		}
		isRejected := f != nil && f.final && !k.outlasts(ctx, i, f.problem.Refused)
		if f == nil || isRejected {
			c.responded(i)
			if role == wire.RoleFollower {
				c.findLeader(i)
			}
			if f == nil {
				return false, nil
			}
			return k.uncertain || f.earlier, f.problem
		}
		mayHaveApplied := !f.unsent && !f.final
		k.uncertain = k.uncertain || f.earlier || mayHaveApplied
		// Later tries are sent alone, so that a batch that always fails cannot make the call fail. After a timeout,
		// that applies only while the lane is not crowded.
		r.repeated = true
		if !f.timeout {
			r.op = ""
		}
		if f.final && len(k.nodes) == 1 && k.nodes[i].refusals > 0 {
			continue // The other nodes behind a load balancer need no pause.
		}
		changed := false
		if f.refusal != nil {
			var p *onced.Problem
			if changed, p = c.rebind(ctx, c.nodes[i], f.refusal); p != nil {
				return k.uncertain, p
			}
		}
		if changed {
			clear(k.nodes) // The earlier tries were meant for another cluster.
		} else {
			k.failed(ctx, i, f, time.Since(began))
		}
		if r.once && !f.unsent {
			break
		}
	}
	return k.uncertain, k.unavailable(ctx)
}

// next returns the node for the next try, and how long to wait before it. It returns -1 if no node has any tries left.
func (k *call) next() (index int, delay time.Duration) {
	now := time.Now()
	index = -1
	for offset := range k.nodes {
		i := (k.first + offset) % len(k.nodes)
		n := k.nodes[i]
		if k.client.Rounds > 0 && !k.r.unlimited && n.tries >= k.client.Rounds {
			continue
		}
		if k.hurried && (n.tries > 0 || k.client.isSilent(i)) {
			continue
		}
		// The node that has waited longest comes first. Otherwise, two silent nodes would take turns, and hide a third.
		if index < 0 || n.notBefore.Before(k.nodes[index].notBefore) {
			index, delay = i, max(n.notBefore.Sub(now), 0)
		}
	}
	return index, delay
}

// tryTimeout returns how long the next try can take. It leaves half of the remaining time for nodes that
// have not been tried yet.
func (k *call) tryTimeout(ctx context.Context) time.Duration {
	deadline, _ := ctx.Deadline()
	left := time.Until(deadline) - k.remainingWait()
	if k.r.once {
		return left
	}
	untried := 0
	for _, n := range k.nodes {
		if n.tries == 0 {
			untried++
		}
	}
	timeout := k.client.TryTimeout
	if untried > 1 {
		timeout = min(timeout, left/2)
	}
	return max(timeout, minTryTimeout)
}

// check returns the check that can end a try before its time limit, or nil. A request that must not be repeated
// has no use for it.
func (k *call) check(i int) *nodeCheck {
	if k.r.once || k.client.checks == nil {
		return nil
	}
	return k.client.checks[i]
}

// remainingWait returns how much longer the call asks a node to wait.
func (k *call) remainingWait() time.Duration {
	return max(time.Until(k.r.waitUntil), 0).Truncate(time.Millisecond)
}

// failed records a try whose outcome is not known, and switches to the next node.
func (k *call) failed(ctx context.Context, i int, f *failure, took time.Duration) {
	n := &k.nodes[i]
	delay := min(minRetryDelay<<min(n.tries, 8), maxRetryDelay)
	delay = delay/2 + rand.N(delay/2+1)
	n.tries++
	n.notBefore = time.Now().Add(max(delay, f.problem.RetryAfter))
	// The end of the call says less than the problem of an earlier try. So do the other nodes behind a load balancer.
	if n.problem == nil || ctx.Err() == nil && (!n.foreign || f.refusal != nil) {
		n.problem, n.foreign = f.problem, f.refusal.namesTwoClusters()
	}
	// The node is not at fault if the caller cancels, or if a short try times out while the node answers other calls.
	impatient := (f.timeout || ctx.Err() != nil) && took < checkDelay &&
		time.Since(time.Unix(0, k.client.respondedAt[i].Load())).Abs() < checkDelay
	if !impatient && !errors.Is(ctx.Err(), context.Canceled) {
		k.client.switchFrom(i, f.problem)
	}
	k.failures++
	// Several nodes may be down. A node that refuses the cluster's ID is up, so it needs no probe.
	// Behind a load balancer, probes could use up the turns of the right cluster.
	if k.failures > 1 && f.refusal == nil {
		for j := range k.nodes {
			k.client.watch(j)
		}
	}
}

// unavailable returns the problem for a call whose outcome is not known.
func (k *call) unavailable(ctx context.Context) *onced.Problem {
	detail := "no node processed the call in time"
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		detail = "the caller canceled the call"
	case k.r.once && k.uncertain:
		detail = "the call may have taken effect; read the record to find out"
	case ctx.Err() == nil:
		detail = "no node can process the call"
	}
	var reasons []string
	retryAfter := time.Second
	for offset := range k.nodes {
		if p := k.nodes[(k.first+offset)%len(k.nodes)].problem; p != nil {
			reasons = append(reasons, p.Detail)
			retryAfter = max(retryAfter, p.RetryAfter)
		}
	}
	if len(reasons) > 0 {
		detail += ": " + strings.Join(reasons, "; ")
	}
	p := &onced.Problem{Code: onced.CodeUnavailable, Detail: detail, RetryAfter: retryAfter}
	if k.hurried && !k.uncertain {
		p.Refused = onced.RefusedNoLeader
	}
	return p
}

// Sleep waits for d. It returns false immediately if ctx ends earlier.
func Sleep(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return true
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= d {
		return false
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// switchFrom makes later calls start with the next node that is not down, unless another call has already switched nodes.
func (c *Client) switchFrom(i int, p *onced.Problem) {
	next := (i + 1) % len(c.nodes)
	for next != i && c.downWatch(next) != nil {
		next = (next + 1) % len(c.nodes)
	}
	if next == i || !c.current.CompareAndSwap(int64(i), int64(next)) {
		return
	}
	now := time.Now().UnixNano()
	if last := c.loggedAt.Load(); now-last >= int64(logInterval) && c.loggedAt.CompareAndSwap(last, now) {
		c.Logger.Warn("client: a node failed; switching to the next", "node", c.nodes[i], "next", c.nodes[next], "reason", p.Detail)
	}
}
