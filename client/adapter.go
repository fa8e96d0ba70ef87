package client

import (
	"maps"
	"net/http"
	"reflect"
	"runtime"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/protect"
)

// This file deals with adapters, which turn net/http middleware into that of another router. In net/http, a response is
// complete when its handler returns, and silence means 200. Behind an adapter, silence can also be an error that the
// router sends later, or a response that has gone around the middleware. So silence there proves nothing.

// The import paths by which routers are recognized. Importing them would make every service depend on them.
const (
	ginPackage        = "github.com/gin-gonic/gin"
	ginAdapterPackage = "github.com/gwatts/gin-adapter"
)

// adapter is the way in which a router has added the middleware.
type adapter int

const (
	noAdapter     adapter = iota
	echoAdapter           // echo.WrapMiddleware, or any other call from Echo except echo.WrapHandler
	ginAdapter            // github.com/gwatts/gin-adapter
	blindAdapter          // refused, because the middleware would miss the handler's response
	ownGinAdapter         // refused, because Gin can run the handler although the middleware has responded
)

func (a adapter) isRefused() bool { return a >= blindAdapter }

// adapterOfWrap returns the adapter that is wrapping next at this moment.
func adapterOfWrap(next http.Handler) adapter {
	if packageOfType(next) == ginAdapterPackage {
		return ginAdapter
	}
	return findAdapter(true)
}

// adapterOfRequest returns the adapter through which a request has come. wrap is the result of adapterOfWrap, which
// misses an adapter that wraps its handler at startup.
func adapterOfRequest(wrap adapter, w http.ResponseWriter, next http.Handler) adapter {
	_, isMux := next.(*http.ServeMux)
	switch {
	case isMux: // Its handlers cannot continue those of another router.
		return noAdapter
	case wrap == noAdapter:
		return findAdapter(false)
	case wrap == ginAdapter && packageOfType(findGinWriter(w)) != ginPackage:
		return blindAdapter // WriteString goes around the middleware, and only Gin's own writer reveals that.
	}
	return wrap
}

// findAdapter returns the adapter of the nearest router on the stack. The ResponseWriter cannot tell, because an
// ordinary handler that is mounted in a router gets the same one. wraps means that a handler is being wrapped.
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
		case ginAdapterPackage:
			if c.name == "Wrap" {
				return ginAdapter
			}
		case ginPackage:
			if c.name == "(*Context).Next" {
				found = ownGinAdapter
			}
		case "github.com/labstack/echo", "github.com/labstack/echo/v4", "github.com/labstack/echo/v5":
			found = echoAdapter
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

// packageOfType returns the import path of the type that v points to, or "".
func packageOfType(v any) string {
	if t := reflect.TypeOf(v); t != nil && t.Kind() == reflect.Pointer {
		return t.Elem().PkgPath()
	}
	return ""
}

// ginWriter is the part of gin.ResponseWriter that the middleware needs.
type ginWriter interface{ Size() int }

// findGinWriter returns the gin.ResponseWriter that w is or wraps, or nil.
func findGinWriter(w http.ResponseWriter) ginWriter {
	switch w := w.(type) {
	case ginWriter:
		return w
	case interface{ Unwrap() http.ResponseWriter }:
		return findGinWriter(w.Unwrap())
	}
	return nil
}

// stopGin keeps Gin from running the handler after the middleware has responded in its place. Gin goes on to the next
// handler after middleware that recovers without Abort, so the goroutine of a server ends as well.
func (o *operation) stopGin() {
	if o.adapter != ownGinAdapter {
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
	p := unavailable("the router's adapter hides the handler from onced's middleware; " +
		"wrap the whole router, as in protect(router) or protect(adaptor.FiberApp(app)), " +
		"or mount a net/http handler with gin.WrapH or echo.WrapHandler")
	m.adapterWarning.Do(func() { orDefaultLog(m.Logger).Error("client: " + p.Detail) })
	return p
}

// checkHidden sets r.hidden after the handler has returned. passed is how many bytes the middleware has written to w,
// which is its own ResponseWriter.
func (r *recorder) checkHidden(w http.ResponseWriter, passed int64) {
	bypassed := r.adapter == ginAdapter && int64(findGinWriter(w).Size()) > passed
	silent := r.adapter != noAdapter && r.status == 0
	r.hidden = bypassed || silent
}

// hiddenEnding returns the ending of a handler whose response is hidden.
func (o *operation) hiddenEnding(r *recorder) protect.Ending {
	reason := o.warnOfAdapter().Detail
	if outcome, _ := protect.ReportedOutcome(r.header); outcome == NotExecuted {
		return protect.Ending{Outcome: NotExecuted}
	}
	if o.OnLapse == onced.Retry { // Otherwise, each duplicate of a silent success would run again.
		return protect.Ending{Outcome: Executed, Response: &onced.Response{Status: http.StatusInternalServerError}}
	}
	return protect.Ending{Outcome: Unknown, Reason: reason}
}

// open leaves the response to the router, which can still have h as its ResponseWriter.
func (h *holder) open() {
	delete(h.header, protect.OutcomeHeader)
	maps.Copy(h.o.w.Header(), h.header)
	h.header, h.isOpen = h.o.w.Header(), true
}
