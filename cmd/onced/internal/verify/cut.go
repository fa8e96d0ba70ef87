package verify

import (
	"context"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced/internal/protect"
)

// cutter is a connection that ends after its request. It closes only its sending side: the service sees a client that
// has disconnected, but if it still responds, that shows whether the operation happened.
type cutter struct {
	*net.TCPConn
	delay time.Duration // between the request and the cut

	written atomic.Bool // net/http has the whole request, but may not have flushed it
	once    sync.Once
	at      chan time.Time // receives the time of the cut
}

// flushTime is how long net/http gets to write the end of a request, if it has buffered any.
const flushTime = 250 * time.Millisecond

func (c *cutter) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: 10 * time.Second}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	c.TCPConn = conn.(*net.TCPConn)
	return c, nil
}

// trace returns the hooks that tell the cutter about the request.
func (c *cutter) trace() *httptrace.ClientTrace {
	flush := flushTime
	return &httptrace.ClientTrace{
		WroteHeaderField: func(name string, _ []string) {
			if name == ":method" { // HTTP/2 flushes before it calls WroteRequest.
				flush = 0
			}
		},
		WroteRequest: func(httptrace.WroteRequestInfo) {
			c.written.Store(true)
			time.AfterFunc(c.delay+flush, c.cut)
		},
	}
}

// Write implements net.Conn.
func (c *cutter) Write(p []byte) (int, error) {
	last := c.written.Load()
	n, err := c.TCPConn.Write(p)
	if last && c.delay == 0 {
		c.cut()
	} else if last {
		time.AfterFunc(c.delay, c.cut)
	}
	return n, err
}

func (c *cutter) cut() {
	c.once.Do(func() {
		c.CloseWrite() // fails only if the connection has already ended
		c.at <- time.Now()
	})
}

// cutDelay returns how long to wait before cutting the connection, given how long an operation took through the gateway.
// The cut should come early, while the service is still working, but a proxy needs some time to forward the request.
func cutDelay(took time.Duration, proxied bool) time.Duration {
	const overhead = 50 * time.Millisecond // of the gateway and the cluster
	const longest = 50 * time.Millisecond
	if proxied {
		return longest // nginx drops a request whose client has already left.
	}
	return min(max(took-overhead, 0)/4, longest)
}

// checkCut sends an operation directly to the service, cuts the connection, and follows the lookup.
func (r *run) checkCut(ctx context.Context) Check {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c := &cutter{delay: cutDelay(r.response.took, r.proxied), at: make(chan time.Time, 1)}
	t := *r.cut
	t.Dial = c.dial
	var y reply
	var err error
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		y, err = receive(func() (*http.Response, error) { return t.Send(httptrace.WithClientTrace(ctx, c.trace())) })
	}()
	var since time.Time
	select {
	case since = <-c.at:
	case <-ended:
		if err != nil && !c.written.Load() {
			return result(Skipped, "the operation could not be sent: %v", err)
		}
		since = time.Now()
	case <-time.After(r.policy.Timeout + time.Second):
		return result(Skipped, "the service did not read the request within the route's timeout")
	}
	var byKey, byOrder watched
	if r.policy.CanProbe() {
		byKey = r.watch(ctx, lookUp, r.cut, since)
	}
	if r.pays() {
		byOrder = r.watch(ctx, lookUpOrder, r.cut, since)
	}
	cancel()
	<-ended
	var verdicts []Check
	if r.policy.CanProbe() {
		verdicts = append(verdicts, r.judgeCut(byKey, y))
	}
	if r.pays() {
		verdicts = append(verdicts, r.judgeCutPayment(byOrder, y))
	}
	verdict := combine(verdicts, "")
	if verdict.Level == OK && c.delay > 0 && y.status != 0 && y.took < c.delay {
		return result(Note, "the service responded before the cut, and the lookup agrees with it")
	}
	return verdict
}

// judgeCut compares the lookups after a cut with the service's response, whose status is 0 if there was none.
func (r *run) judgeCut(w watched, y reply) Check {
	switch {
	case w.found != nil || r.repeatsSuccess(y):
		return r.judgeExecuted(w)
	case w.err != nil:
		return result(Warning, "the lookup has not settled the operation after %s: %v", w.elapsed.Round(time.Second), w.err).
			fix("let the service finish or undo an operation whose client has disconnected; otherwise, its key needs an operator")
	case r.gaveUp(y):
		return result(OK, "the service gave up, and the lookup says not-executed")
	case y.status >= 400 && y.status < 499:
		return result(Skipped, "the service rejected the operation with %s", y).fix("use a sample that can run more than once; {key} and {number} are new for each operation")
	}
	return result(Warning, "the lookup says not-executed, and the service did not say whether that is true").
		fix("look for the key %s at your payment provider; if it ran, record operations even if the client has disconnected, or raise lookup_after", r.cut.Key)
}

// repeatsSuccess reports whether y is like the first response. A handler that gives up without a response can result in an
// empty 200.
func (r *run) repeatsSuccess(y reply) bool {
	return y.status == r.response.status && (len(y.body) > 0) == (len(r.response.body) > 0)
}

// gaveUp reports whether the service says that nothing has happened.
func (r *run) gaveUp(y reply) bool {
	outcome, _ := r.policy.Outcome(y.status, y.header)
	return outcome == protect.NotExecuted && y.header.Get(protect.OutcomeHeader) != ""
}
