//go:build e2e && linux

package frameworks

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"strconv"
	"testing"
	"time"
)

// order sends requests with one key to a service, and checks the results.
type order struct {
	*testing.T
	service *service
	key     string
}

func newOrder(t *testing.T, s *service) order { return order{t, s, "order-" + rand.Text()} }

// at returns the same order for another service.
func (o order) at(s *service) order { return order{o.T, s, o.key} }

// send sends a request once.
func (o order) send(r request) reply { return do(r.build(o.Context(), o.service.addr, o.key)) }

// retry sends a request until the key is no longer in progress.
func (o order) retry(r request) (got reply) {
	o.Helper()
	eventually(o.T, func() error {
		if got = o.send(r); got.fields.Code == "request_in_progress" {
			return errors.New(got.String())
		}
		return nil
	})
	return got
}

// held is a request that waits at a stage.
type held struct {
	*hold
	replies chan reply
	cancel  context.CancelFunc
}

// begin sends a request, and waits until it has reached a stage.
func (o order) begin(r request, s stage) held {
	o.Helper()
	ctx, cancel := context.WithCancel(o.Context())
	h := held{o.service.provider.hold(o.T, s, o.key), make(chan reply, 1), cancel}
	go func() { h.replies <- do(r.build(ctx, o.service.addr, o.key)) }()
	select {
	case <-h.reached:
	case got := <-h.replies:
		o.Fatalf("the request ended before the stage %q: %s", s, got)
	}
	return h
}

// finish lets the request continue, and returns its reply.
func (h held) finish() reply {
	h.release()
	return <-h.replies
}

// leave closes the connection of a request. After a later request, the service has had the chance to notice it.
func (o order) leave(h held) {
	o.Helper()
	h.cancel()
	<-h.replies
	must(o.T, o.service.ready())
}

// await waits until a call arrives at a hold.
func (o order) await(h *hold) {
	o.Helper()
	select {
	case <-h.reached:
	case <-time.After(timeout):
		o.Fatalf("the call did not arrive within %s", timeout)
	}
}

// wantCharges checks how often the handler has run, and returns the ID of the last charge.
func (o order) wantCharges(n int) string {
	o.Helper()
	ids := o.service.provider.chargesOf(o.key)
	if len(ids) != n {
		o.Fatalf("the handler ran %d times, want %d", len(ids), n)
	}
	if n == 0 {
		return ""
	}
	return ids[n-1]
}

func (o order) wantStatus(got reply, status int) {
	o.Helper()
	if got.err != nil || got.status != status {
		o.Fatalf("got %s, want status %d", got, status)
	}
}

// wantResult checks that a reply is the response of the handler, or a replay of it.
func (o order) wantResult(got reply, status int, replayed bool) {
	o.Helper()
	o.wantStatus(got, status)
	if got.header.Get("Idempotency-Replayed") != strconv.FormatBool(replayed) {
		o.Fatalf("got %s, want replayed: %t", got, replayed)
	}
}

// wantReceipt checks that the handler has run n times, and that a reply describes the last charge.
func (o order) wantReceipt(got reply, n int, replayed bool) {
	o.Helper()
	o.wantResult(got, http.StatusCreated, replayed)
	if id := o.wantCharges(n); got.fields.Charge != id || got.header.Get("X-Charge") != id {
		o.Fatalf("got %s with X-Charge %q, want the charge %s", got, got.header.Get("X-Charge"), id)
	}
}

func (o order) wantProblem(got reply, status int, code string) {
	o.Helper()
	if got.err != nil || got.status != status || got.fields.Code != code {
		o.Fatalf("got %s, want %d %s", got, status, code)
	}
}
