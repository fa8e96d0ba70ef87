package gateway

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"
)

// This file keeps a response that arrives after the route's timeout, on routes where only an operator could settle the key
// otherwise. For the cluster, the attempt simply runs longer: it was reserved with that time, its lease is renewed, and its
// outcome becomes unknown only when the gateway disconnects from the service.

// arrival is the head of the upstream's response, or the error of forward.
type arrival struct {
	resp *http.Response
	err  error
}

// awaitResponse forwards the request, and concludes the operation. If no headers have arrived at the route's timeout, it responds
// with 504 instead, and listens on in the background. timeout includes the time for that.
func (o *operation) awaitResponse(ctx context.Context, out *http.Request, timeout *timeout) {
	var sent atomic.Bool
	arrived := make(chan arrival, 1)
	go func() { arrived <- o.forward(out, &sent) }()
	select {
	case a := <-arrived:
		timeout.shorten(o.policy.Listens)
		o.conclude(ctx, a, timeout)
		return
	case <-time.After(o.policy.Timeout):
	}

	listeners := &o.cfg.limiters[o.policy.Match].listeners
	if !sent.Load() || o.g.closing.Err() != nil || !listeners.acquire("") {
		timeout.cancel(errTimeout)
		o.conclude(ctx, <-arrived, timeout)
		return
	}
	o.freeSlot() // After a hang, listeners must not keep new keys from a service that is back.
	o.continueAlone(func(late *operation) {
		defer listeners.release("")
		stop := context.AfterFunc(o.g.closing, func() { timeout.cancel(errTimeout) })
		defer stop()
		late.conclude(ctx, <-arrived, timeout)
	})
	o.reason = errTimeout.Error()
	o.sendTimeout(Late, true)
}

// continueAlone calls work in the background, with a copy of the operation that has no client. The copy takes over the
// reservation, and all that release frees.
func (o *operation) continueAlone(work func(*operation)) {
	alone := *o
	alone.client = newResponder(nil, o.req, o.cfg, o.policy.Contract)
	alone.client.detached, alone.client.err = true, errDetached
	o.admitted, o.circuit, o.lock, o.bodyBytes = false, nil, nil, 0
	o.settled = true
	o.g.running.add()
	go func() {
		defer o.g.running.done()
		defer alone.release()
		defer func() { alone.logPanic(recover()) }()
		work(&alone)
	}()
}
