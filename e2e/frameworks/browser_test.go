//go:build e2e && linux

package frameworks

import (
	"net/http"
	"strings"
)

var browserScenarios = []scenario{
	{"double click", doubleClick},
	{"error pages", errorPages},
}

// navigate sends a request as a browser sends a form.
func (o order) navigate(r request) reply {
	built := r.build(o.Context(), o.service.addr, o.key)
	built.Header.Set("Sec-Fetch-Mode", "navigate")
	return do(built)
}

// doubleClick sends a duplicate while the first request runs. A browser has abandoned the first one by then.
func doubleClick(o order) {
	first := o.begin(request{}, charging)
	o.leave(first)
	second, replies := o.service.provider.hold(o.T, reserving, o.key), make(chan reply, 1)
	go func() { replies <- o.navigate(request{}) }()
	o.await(second)
	second.release()
	o.wantProblem(o.send(request{}), http.StatusConflict, "request_in_progress") // Other clients do not wait.
	first.release()
	o.wantReceipt(<-replies, 1, true)
}

func errorPages(o order) {
	want := func(got reply, status int, title string) {
		o.Helper()
		o.wantStatus(got, status)
		if got.header.Get("Content-Type") != "text/html; charset=utf-8" || got.header.Get("Cache-Control") != "no-store" ||
			!strings.Contains(got.body, "<h1>"+title) {
			o.Errorf("got %s with %v, want a page that says %q", got, got.header, title)
		}
	}
	o.wantReceipt(o.navigate(request{}), 1, false)
	want(o.navigate(request{body: `{"amount":1}`}), http.StatusConflict, "This form was already sent")
	o = newOrder(o.T, o.service)
	want(o.navigate(request{then: "abort-429"}), http.StatusGatewayTimeout, "We could not confirm your request")
	o.key = ""
	want(o.navigate(request{}), http.StatusBadRequest, "We could not accept this request")
}
