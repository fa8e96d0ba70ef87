package remote

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// checkDelay is how long a try waits for a response before the Client checks the node. It is also the
	// time between two checks.
	checkDelay = 300 * time.Millisecond
	// checkTimeout limits a check. It exceeds the second after which TCP repeats the first packet of a new
	// connection, so that the loss of this packet does not look like a failure of the node.
	checkTimeout = 1200 * time.Millisecond
)

var (
	errTryTimeout   = errors.New("timeout")
	errCheckTimeout = errors.New("a health check timed out")
)

// try is a request that was sent to a node. It ends after its time limit, or when the node fails a check.
type try struct {
	ctx       context.Context
	cancel    context.CancelCauseFunc
	connected atomic.Bool
	check     *nodeCheck // nil = the node is not checked

	mu    sync.Mutex
	timer *time.Timer
	rest  time.Duration // the time limit that remains when the timer fires
}

// limit ends the try after timeout, plus the time for transferring a body. It replaces the previous limit. The
// node is not checked during the transfer, which can delay the check.
func (t *try) limit(timeout time.Duration, bodyBytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rest = 0
	if t.check != nil {
		t.rest = max(timeout-checkDelay, 0)
	}
	d := transferTime(bodyBytes) + timeout - t.rest
	if t.timer == nil {
		t.timer = time.AfterFunc(d, t.expire)
	} else {
		t.timer.Reset(d)
	}
}

// expire is called when the timer fires.
func (t *try) expire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.rest == 0 {
		t.cancel(errTryTimeout)
		return
	}
	t.timer.Reset(t.rest)
	t.rest = 0
	t.check.add(t)
}

// nodeCheck checks whether a node still responds while tries wait for it. If a machine loses power or its
// network, its connections stay open, so the tries would otherwise wait until their time limit.
type nodeCheck struct {
	client *Client
	node   string

	mu      sync.Mutex
	running bool
	tries   []*try // those that wait for the node, and some that have ended
}

// add checks the node repeatedly until t ends.
func (n *nodeCheck) add(t *try) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.running {
		n.running = n.client.background.Run(n.run)
	}
	if n.running {
		n.tries = append(n.tries, t)
	}
}

func (n *nodeCheck) run() {
	for n.needed() {
		if !n.responds() {
			n.endTries()
		}
		Sleep(n.client.background.ctx, checkDelay)
	}
}

// needed reports whether any try still waits for the node.
func (n *nodeCheck) needed() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.tries = slices.DeleteFunc(n.tries, func(t *try) bool { return t.ctx.Err() != nil })
	n.running = len(n.tries) > 0 && n.client.background.ctx.Err() == nil
	return n.running
}

// responds returns false if a check of the node times out. All other errors count as a response. For example, a
// node that is shutting down refuses new connections, but still responds to the calls that it has received.
func (n *nodeCheck) responds() bool {
	_, f := n.client.exchange(n.client.background.ctx, n.node, &request{method: http.MethodGet, path: "/readyz"}, checkTimeout, 0, nil)
	return f == nil || !f.timeout
}

func (n *nodeCheck) endTries() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, t := range n.tries {
		t.cancel(errCheckTimeout)
	}
}
