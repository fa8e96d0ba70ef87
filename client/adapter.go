package client

import (
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"runtime"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/protect"
)

// This file deals with adapters, which turn net/http middleware into that of another router. In net/http, a response is
// complete when its handler returns, and silence means 200. Behind an adapter, silence can also be an error that the router
// sends later, or a response that has gone around the middleware. So silence there proves nothing.

// adapter is the way in which a router has added the middleware.
type adapter int

const (
	noAdapter     adapter = iota
	echoAdapter           // echo.WrapMiddleware, or a handwritten adapter for Echo or Fiber
	fiberAdapter          // adaptor.HTTPMiddleware, which runs the handler after the middleware has returned
	ginAdapter            // github.com/gwatts/gin-adapter
	ownGinAdapter         // any other adapter for Gin, which may run the handler although the middleware has responded
)

// findAdapter returns the adapter that is wrapping next at this moment. It looks at next, and then at the stack. The
// ResponseWriter cannot tell, because an ordinary handler that is mounted in a router gets the same one.
func findAdapter(next http.Handler) adapter {
	var own uintptr
	switch fmt.Sprintf("%T", next) {
	case "*http.ServeMux":
		return noAdapter
	case "*adapter.connectHandler":
		return ginAdapter
	case "http.HandlerFunc":
		own = reflect.ValueOf(next).Pointer() + 1 // like a return address
	}
	for frame := range callers(own) {
		// A closure of an inlined function loses the name of its package, but not its file.
		has := func(name, file string) bool {
			return strings.Contains(frame.Function, name) && strings.Contains(frame.File, file)
		}
		switch {
		case has("HTTPMiddleware", "gofiber"):
			return fiberAdapter
		case has("", "labstack"), has("(*App).next", "gofiber"):
			return echoAdapter
		case has("gwatts/gin-adapter", ""):
			return ginAdapter
		case has("gin.(*Context).Next", ""):
			return ownGinAdapter
		case has(".ServeHTTP", ""), has("WrapF", "gin-gonic"): // ordinary code of net/http, even if a router is further out
			return noAdapter
		}
	}
	return noAdapter
}

// isGin reports whether a status is only noted until the body begins, as it is in Gin.
func (a adapter) isGin() bool { return a >= ginAdapter }

// stopGin keeps Gin from running the handler after the middleware has responded in its place. If it does not find Gin's
// context, only a panic can do that. Like httputil.ReverseProxy, it spares tests that have no server.
func (o *operation) stopGin() {
	if o.adapter == ownGinAdapter && !skipGinHandlers(reflect.ValueOf(o.w)) && isServed(o.r) {
		o.warnOfAdapter()
		_ = http.NewResponseController(o.w).Flush() // an error means that the client is gone
		panic(http.ErrAbortHandler)
	}
}

// ginContext has the layout of the first fields of gin.Context. An adapter passes on only Gin's ResponseWriter, but that is
// the first field, so it has the address of the context. This package does not import Gin, which all services would then need.
type ginContext struct {
	_        [10]uintptr // writermem, Request, Writer, and Params
	handlers []func()
	index    int8 // of the running handler
}

// skipGinHandlers leaves the context of w as its method Next would, without running a handler. It reports whether it has
// done so. The context changes only if its running handler is the adapter. That check reads through ginContext, so a
// version of Gin with another layout can crash the program. The tests in e2e/routers would show that.
func skipGinHandlers(w reflect.Value) bool {
	switch w.Kind() {
	case reflect.Struct: // Other middleware has wrapped the writer.
		return skipGinHandlers(w.FieldByName("ResponseWriter"))
	case reflect.Interface, reflect.Pointer:
		if w.Type().String() != "*gin.responseWriter" {
			return skipGinHandlers(w.Elem())
		}
	default:
		return false
	}
	c := (*ginContext)(w.UnsafePointer())
	if uint(c.index) >= uint(len(c.handlers)) || len(c.handlers) > 63 { // Gin's limit
		return false
	}
	var nearest string // the innermost function on the stack that Gin has called
	for frame := range callers(0) {
		if strings.HasSuffix(frame.Function, "gin.(*Context).Next") {
			break
		}
		nearest = frame.Function
	}
	running := runtime.FuncForPC(reflect.ValueOf(c.handlers[c.index]).Pointer()).Name()
	if strings.TrimSuffix(running, "-fm") != nearest { // A method value has this suffix.
		return false
	}
	c.index = int8(len(c.handlers))
	return true
}

// isServed reports whether a request comes from a server of net/http.
func isServed(r *http.Request) bool { return r.Context().Value(http.ServerContextKey) != nil }

// warnOfAdapter logs once that the setup does not work, and returns the same as a problem.
func (m *middleware) warnOfAdapter() *onced.Problem {
	p := unavailable("the router's adapter hides the handler from onced's middleware; " +
		"wrap the whole router, as in protect(router) or protect(adaptor.FiberApp(app))")
	m.adapterWarning.Do(func() { orDefaultLog(m.Logger).Error("client: " + p.Detail) })
	return p
}

// checkHidden sets r.hidden after the handler has returned. w is the middleware's own ResponseWriter.
func (r *recorder) checkHidden(w http.ResponseWriter) {
	gin, ok := w.(interface{ Size() int })
	bypassed := ok && r.adapter.isGin() && r.size == 0 && gin.Size() > 0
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
