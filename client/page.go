package client

import (
	"cmp"
	"strconv"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/errorpage"
	"github.com/onced/onced/internal/wire"
)

// navigationWait is the default of Options.Wait for a browser's navigation. After a double click, the browser shows only
// the response to the second request.
const navigationWait = 10 * time.Second

// wait returns how long the request waits for a running duplicate.
func (o *operation) wait() time.Duration {
	if o.Wait == 0 && errorpage.Wanted(o.r.Header) {
		return navigationWait
	}
	return max(o.Wait, 0)
}

// writeProblem sends a problem as JSON or, to a browser, as a page. A status of 0 means that of the problem's code.
func (o *operation) writeProblem(p *onced.Problem, status int) {
	if !errorpage.Wanted(o.r.Header) {
		wire.WriteProblem(o.w, p, status)
		return
	}
	h := o.w.Header()
	page := errorpage.Render(h, o.r, p, "")
	h.Set("Cache-Control", "no-store")
	if seconds := p.RetryAfterSeconds(); seconds > 0 {
		h.Set("Retry-After", strconv.Itoa(seconds))
	}
	o.send(cmp.Or(status, p.Code.Info().Status), h, page)
}
