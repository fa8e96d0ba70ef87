//go:build e2e && slow && linux

package frameworks

import (
	"net/http"
	"testing"
)

// TestBesideRelease runs the released client beside the current one, as a rolling deployment does. Each must replay the
// records of the other.
func TestBesideRelease(t *testing.T) {
	released.require(t)
	for _, f := range frameworks {
		if f.name == "hono" || f.name == "next" { // The released client does not work there.
			continue
		}
		t.Run(f.name, func(t *testing.T) {
			f.require(t)
			t.Parallel()
			p := newProvider(t, sharedNode(t))
			old, current := f.start(t, p, options{clients: released}), f.start(t, p, options{})
			requests := []request{{}, {path: "/charges/json"}, {path: "/late"}, {account: "Zoë <zoe@example.com>"}}
			if f.name != "fastify" { // The released client does not work with its plugin for uploads.
				requests = append(requests, request{path: "/upload", receipt: "a receipt"})
			}
			for _, r := range requests {
				replayAt(newOrder(t, old), current, r)
				replayAt(newOrder(t, current), old, r)
			}

			// The released client can store a compressed response.
			o := newOrder(t, old)
			o.wantReceipt(o.send(request{accept: "gzip"}), 1, false)
			o.wantReceipt(o.at(current).send(request{accept: "identity"}), 1, true)
		})
	}
}

// replayAt sends a request to the order's service, and its retries to another one.
func replayAt(o order, other *service, r request) {
	o.Helper()
	h := o.begin(r, charging)
	o.wantProblem(o.at(other).send(r), http.StatusConflict, "request_in_progress")
	o.wantReceipt(h.finish(), 1, false)
	o.wantReceipt(o.at(other).send(r), 1, true)
}
