//go:build e2e && linux

package frameworks

import (
	"context"
	"errors"
	"net/http"
	"syscall"
	"time"
)

// terminated stops a service during two charges. The client of the one that ends last has left.
func terminated(o order) { terminate(o, options{}) }

// terminatedWithHandler does the same to a service that exits as soon as its server has closed. Only services for
// Node.js have this choice. For the others, the scenario has only the charge whose client has left.
func terminatedWithHandler(o order) { terminate(o, options{close: true}) }

func terminate(o order, settings options) {
	s := o.service.framework.start(o.T, o.service.provider, settings)
	waiting, left := newOrder(o.T, s), newOrder(o.T, s)
	abandoned := left.begin(request{}, charging)
	left.leave(abandoned)
	if settings.close {
		shutDown(left)
	} else {
		running := waiting.begin(request{}, charging)
		shutDown(left)
		waiting.wantReceipt(running.finish(), 1, false)
		waiting.at(o.service).wantReceipt(waiting.at(o.service).send(request{}), 1, true)
	}
	abandoned.release()
	must(o.T, s.ended())
	left.wantReceipt(left.at(o.service).send(request{}), 1, true)
}

// shutDown sends SIGTERM to the service of a running order, and waits until it no longer processes requests.
func shutDown(o order) {
	o.Helper()
	must(o.T, o.service.Signal(syscall.SIGTERM))
	eventually(o.T, func() error {
		ctx, cancel := context.WithTimeout(o.Context(), time.Second) // A server can leave new connections in its backlog.
		defer cancel()
		if got := do(request{}.build(ctx, o.service.addr, o.key)); got.fields.Code == "request_in_progress" {
			return errors.New("the service still processes requests after SIGTERM")
		}
		return nil
	})
}

// killed ends a service during a charge. No other service repeats it.
func killed(o order) {
	s := o.service.framework.start(o.T, o.service.provider, options{lease: 3})
	h := o.at(s).begin(request{}, charging)
	s.crash()
	if got := h.finish(); got.err == nil {
		o.Fatalf("the killed service responded with %s", got)
	}
	o.wantProblem(o.retry(request{}), http.StatusConflict, "outcome_unknown")
	o.wantCharges(1)
}
