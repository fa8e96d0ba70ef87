package httpapi

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime/trace"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/testenv"
)

func profiled() Config {
	cfg := config(&scripted{})
	cfg.Admin = &fakeAdmin{}
	return cfg
}

func TestProfileRejectsBadRequests(t *testing.T) {
	for path, want := range map[string]string{
		"cmdline":            "is unknown; expected profile, trace",
		"goroutine?debug=2":  "is unknown; allowed: seconds",
		"heap?seconds=1":     "remove seconds",
		"profile?seconds=61": "expected an integer from 1 to 60",
		"profile?seconds=0":  "expected an integer from 1 to 60",
		"trace?seconds=1s":   "expected an integer from 1 to 60",
	} {
		checkProblem(t, do(profiled(), "GET", "/debug/pprof/"+path, ""), 400, onced.CodeInvalidRequest, want)
	}
	if _, pattern := http.DefaultServeMux.Handler(httptest.NewRequest("GET", "/debug/pprof/cmdline", nil)); pattern != "" {
		t.Errorf("the default mux serves %s", pattern)
	}
}

func TestSecondRecordingIsRefused(t *testing.T) {
	if trace.Start(io.Discard) == nil { // it fails if go test records a trace
		defer trace.Stop()
	}
	checkProblem(t, do(profiled(), "GET", "/debug/pprof/trace", ""), 503, onced.CodeUnavailable, "already recording")
}

// TestRecordingEndsEarly verifies that a recording neither outlives its client nor delays a shutdown.
func TestRecordingEndsEarly(t *testing.T) {
	for _, name := range []string{"client", "shutdown"} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			if name == "shutdown" {
				ctx = context.WithValue(t.Context(), shutdownKey{}, ctx.Done())
			}
			c := &call{r: httptest.NewRequestWithContext(ctx, "GET", "/", nil)}
			start, stopped := time.Now(), false
			err := c.recordProfile(recorder{func(io.Writer) error { return nil }, func() { stopped = true }, 30})
			if err != nil || !stopped || time.Since(start) > 0 {
				t.Errorf("%s: error %v, stopped %t after %s", name, err, stopped, time.Since(start))
			}
		})
	}
}
