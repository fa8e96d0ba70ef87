package httpapi

import (
	"io"
	"log/slog"
	"net/http"
	"runtime/pprof"
	"runtime/trace"
	"strconv"
	"time"

	"github.com/gorilla/mux"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/tokens"
)

// maxProfileSeconds limits a recording. The write timeout of NewServer allows a call to wait this long.
const maxProfileSeconds = int(onced.MaxWait / time.Second)

// profileEndpoint serves the profiles of the Go runtime. They contain function names, counts, and times, but no
// contents of the memory, so they reveal nothing about a tenant.
//
// It does not use net/http/pprof, which registers on the default mux of every program that imports this package, and
// which also serves the command line and the arguments of running functions.
var profileEndpoint = endpoint{name: "profile", right: tokens.MayDiagnose, params: []string{"seconds"}, serve: (*call).profile}

// recorder records a profile over a period. A process can run each recorder only once at a time.
type recorder struct {
	start          func(io.Writer) error
	stop           func()
	defaultSeconds int
}

func (c *call) profile() error {
	if c.r.Method == http.MethodHead {
		return onced.Problemf(onced.CodeInvalidRequest, "a profile does not support HEAD; use GET")
	}
	name := mux.Vars(c.r)["name"]
	c.w.Header().Set("Content-Type", "application/octet-stream")
	c.w.Header().Set("Cache-Control", "no-store")
	var err error
	switch name {
	case "profile":
		err = c.recordProfile(recorder{pprof.StartCPUProfile, pprof.StopCPUProfile, 30})
	case "trace":
		err = c.recordProfile(recorder{trace.Start, trace.Stop, 1})
	case "heap", "allocs", "goroutine":
		if _, ok := c.params["seconds"]; ok {
			return onced.Problemf(onced.CodeInvalidRequest, "the profile %s is a snapshot; remove seconds", name)
		}
		_ = pprof.Lookup(name).WriteTo(c.w, 0) // an error means that the client is gone
	default:
		return onced.Problemf(onced.CodeInvalidRequest, "the profile %.40q is unknown; expected profile, trace, heap, allocs, or goroutine", name)
	}
	c.audit("profile", err, slog.String("profile", name))
	c.info.outcome = "ok"
	return err
}

// recordProfile sends a recording. It ends early if the client disconnects or the server shuts down.
func (c *call) recordProfile(r recorder) error {
	seconds := r.defaultSeconds
	if text, ok := c.params["seconds"]; ok {
		var err error
		if seconds, err = strconv.Atoi(text); err != nil || seconds < 1 || seconds > maxProfileSeconds {
			return onced.Problemf(onced.CodeInvalidRequest, "seconds is %.40q; expected an integer from 1 to %d", text, maxProfileSeconds)
		}
	}
	if err := r.start(c.w); err != nil {
		return onced.Problemf(onced.CodeUnavailable, "this node is already recording such a profile; try again when it has ended")
	}
	defer r.stop() // waits for the last write
	select {
	case <-time.After(time.Duration(seconds) * time.Second):
	case <-c.r.Context().Done():
	case <-shutdownOf(c.r):
	}
	return nil
}
