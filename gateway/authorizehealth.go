package gateway

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/onced/onced/gateway/internal/authorize"
	"github.com/onced/onced/internal/admin"
)

// authorizeFailures is how many calls to an endpoint must fail in a row before that is a finding. A single one can be due to its caller.
const authorizeFailures = 3

// authorizeHealth reports the endpoints that neither accept nor refuse callers, because all their routes then respond with 503.
type authorizeHealth struct {
	report  func(admin.FindingKind, string) // nil if only the log has the failures
	failing atomic.Bool                     // failures is not empty

	mu       sync.Mutex
	failures map[string]int    // in a row, by endpoint
	problems map[string]string // of the endpoints with enough of them
}

// note records the result of a call. err is nil if the endpoint has decided.
func (h *authorizeHealth) note(e authorize.Endpoint, err error) {
	if h.report == nil || err == nil && !h.failing.Load() {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if name := e.String(); err == nil {
		delete(h.failures, name)
		delete(h.problems, name)
	} else if h.failures[name]++; h.failures[name] >= authorizeFailures {
		h.problems[name] = fmt.Sprintf("the gateway responds with 503 on the routes with authorize: %s, because %v; see docs/authorize.md", name, err)
	}
	h.failing.Store(len(h.failures) > 0)
	h.report(admin.FindingAuthorize, strings.Join(slices.Sorted(maps.Values(h.problems)), "; "))
}

// reset forgets all failures, which a reload may have corrected. It must be called before the first note.
func (h *authorizeHealth) reset() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.problems) > 0 {
		h.report(admin.FindingAuthorize, "")
	}
	h.failures, h.problems = map[string]int{}, map[string]string{}
}
