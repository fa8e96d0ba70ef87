package gateway

import (
	"context"
	"errors"
	"net/http"
	"time"
)

// errTimeout is the cause of a context that ended because of the route's timeout.
var errTimeout = errors.New("the service did not respond within the route's timeout")

// timeout cancels a context when the upstream has used up its time. It pauses while the gateway writes to
// the client, so that a slow client does not make the outcome unknown.
type timeout struct {
	timer   *time.Timer
	resumed time.Time
	left    time.Duration
	cancel  context.CancelCauseFunc
}

func newTimeout(parent context.Context, d time.Duration) (context.Context, *timeout) {
	ctx, cancel := context.WithCancelCause(parent)
	return ctx, &timeout{timer: time.AfterFunc(d, func() { cancel(errTimeout) }), resumed: time.Now(), left: d, cancel: cancel}
}

// end closes the response, which can be nil, and cancels the context.
func (t *timeout) end(resp *http.Response) {
	if resp != nil {
		resp.Body.Close()
	}
	t.timer.Stop()
	t.cancel(context.Canceled)
}

func (t *timeout) pause() {
	t.timer.Stop()
	t.left -= time.Since(t.resumed)
}

func (t *timeout) resume() {
	t.resumed = time.Now()
	t.timer.Reset(max(t.left, 0))
}

// shorten takes d off a running timeout.
func (t *timeout) shorten(d time.Duration) {
	t.pause()
	t.left -= d
	t.resume()
}
