package client

import (
	"net/http"
	"path"
	"runtime"
	"strings"
	"sync"

	"github.com/onced/onced"
)

// This file recognizes adapters, which turn net/http middleware into that of another router, so that the middleware can
// refuse them. In net/http, a response is complete when its handler returns, and silence means 200. Behind an adapter,
// silence can also be an error that the router sends later, or a response that has gone around the middleware.

// adapter is the way in which a router has added the middleware.
type adapter int

const (
	noAdapter    adapter = iota
	blindAdapter         // the middleware would miss the handler's response
	ginAdapter           // Gin can also run the handler although the middleware has responded
)

func (a adapter) isRefused() bool { return a != noAdapter }

// adapterOfRequest returns the adapter through which a request has come. wrap is the one that has wrapped next, which
// is noAdapter if that happened at startup.
func adapterOfRequest(wrap adapter, next http.Handler) adapter {
	_, isMux := next.(*http.ServeMux)
	switch {
	case isMux: // Its handlers cannot continue those of another router.
		return noAdapter
	case wrap == noAdapter:
		return findAdapter(false)
	}
	return wrap
}

// findAdapter returns the adapter of the nearest router on the stack. The ResponseWriter cannot tell, because an
// ordinary handler that is mounted in a router gets the same one. wraps means that a handler is being wrapped.
// Routers are recognized by their import paths, because importing them would make every service depend on them.
func findAdapter(wraps bool) adapter {
	var mountDir string // of a function that is named like those with which routers mount an ordinary handler
	for c := range callers {
		if mountsHandler(c.name) {
			mountDir = c.dir
		}
		found := noAdapter
		switch c.pkg {
		case "net/http":
			if c.name == "(*ServeMux).ServeHTTP" {
				return noAdapter
			}
		case "github.com/gwatts/gin-adapter": // It calls Abort.
			if c.name == "Wrap" {
				return blindAdapter
			}
		case "github.com/gin-gonic/gin":
			if c.name == "(*Context).Next" {
				found = ginAdapter
			}
		case "github.com/labstack/echo", "github.com/labstack/echo/v4", "github.com/labstack/echo/v5":
			found = blindAdapter
		case "github.com/gofiber/fiber/v2", "github.com/gofiber/fiber/v2/middleware/adaptor",
			"github.com/gofiber/fiber/v3", "github.com/gofiber/fiber/v3/middleware/adaptor",
			"github.com/valyala/fasthttp/fasthttpadaptor":
			// adaptor.HTTPMiddleware wraps during each request. Route calls a function that adds routes at startup.
			if wraps && !strings.HasSuffix(c.name, ").Route") {
				return blindAdapter
			}
			return noAdapter
		}
		if found == noAdapter {
			continue
		}
		// The closure of an inlined function is named after the caller's package, so only its directory proves that it
		// is the router's own.
		if mountDir == c.dir {
			return noAdapter
		}
		return found
	}
	return noAdapter
}

// mountsHandler reports whether a function is a closure of WrapH, WrapF, or WrapHandler.
func mountsHandler(name string) bool {
	for part := range strings.SplitSeq(name, ".") {
		if part == "WrapH" || part == "WrapF" || part == "WrapHandler" {
			return true
		}
	}
	return false
}

// stopGin keeps Gin from running the handler after the middleware has responded in its place. Gin goes on to the next
// handler after middleware that recovers without Abort, so the goroutine of a server ends as well.
func (o *operation) stopGin() {
	if o.adapter != ginAdapter {
		return
	}
	o.warnOfAdapter()
	_ = http.NewResponseController(o.w).Flush() // an error means that the client is gone
	defer panic(http.ErrAbortHandler)           // http.TimeoutHandler notices only a panic.
	if isServed(o.r) {
		runtime.Goexit()
	}
}

// isServed reports whether a request comes from a server of net/http.
func isServed(r *http.Request) bool { return r.Context().Value(http.ServerContextKey) != nil }

// warnOfAdapter logs once that the setup does not work, and returns the same as a problem.
func (m *middleware) warnOfAdapter() *onced.Problem {
	p := onced.Problemf(onced.CodeUnavailable, "the router's adapter hides the handler from onced's middleware; "+
		"wrap the whole router, as in protect(router) or protect(adaptor.FiberApp(app)), "+
		"or mount a net/http handler with gin.WrapH or echo.WrapHandler")
	m.adapterWarning.Do(func() { orDefaultLog(m.Logger).Error("client: " + p.Detail) })
	return p
}

// caller is a function on the stack.
type caller struct {
	pkg, name string // the import path, and the rest of the function's name
	dir       string // of the source file
}

// knownCallers has the *caller of each address. Resolving an address takes too long to repeat it for each request.
var knownCallers sync.Map

// callers yields the nearest functions on the stack.
func callers(yield func(*caller) bool) {
	var stack [64]uintptr
	for _, address := range stack[:runtime.Callers(2, stack[:])] {
		if !yield(callerAt(address)) {
			return
		}
	}
}

func callerAt(address uintptr) *caller {
	if known, ok := knownCallers.Load(address); ok {
		return known.(*caller)
	}
	frame, _ := runtime.CallersFrames([]uintptr{address}).Next()
	parent, last := path.Split(frame.Function)
	pkg, name, _ := strings.Cut(last, ".")
	c := &caller{pkg: parent + pkg, name: name, dir: path.Dir(frame.File)}
	knownCallers.Store(address, c)
	return c
}

// panicking reports whether the caller runs in a function that was deferred, and that a panic has started. This
// remains true after the function has called recover.
func panicking() bool {
	for c := range callers {
		if c.pkg == "runtime" && c.name == "gopanic" {
			return true
		}
	}
	return false
}
