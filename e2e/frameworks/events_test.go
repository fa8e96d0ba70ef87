//go:build e2e && linux

package frameworks

import (
	"bufio"
	"io"
	"net/http"
	"strings"

	"github.com/onced/onced/internal/reports"
)

var eventScenarios = []scenario{
	{"event stream", eventStream},
	{"event stream, disconnect", eventStreamLeft},
	{"event stream that fails", eventStreamFails},
	{"event stream above the limit", eventStreamLarge},
}

// listener has received the first event of a stream, whose handler now waits.
type listener struct {
	*hold
	request  request
	response *http.Response
	rest     io.Reader
}

func (o order) listen(then string) listener {
	o.Helper()
	l := listener{hold: o.service.provider.hold(o.T, stepping, o.key), request: request{then: then, accept: "identity"}}
	var err error
	l.response, err = browser.Do(l.request.build(o.Context(), o.service.addr, o.key))
	must(o.T, err)
	o.Cleanup(func() { l.response.Body.Close() })
	reader := bufio.NewReader(l.response.Body)
	line, err := reader.ReadString('\n')
	must(o.T, err)
	if want := "data: " + o.wantCharges(1) + "\n"; line != want {
		o.Fatalf("the stream begins with %q, want %q", line, want)
	}
	o.await(l.hold)
	l.rest = reader
	return l
}

// finish lets the handler continue, and returns the rest of the stream.
func (l listener) finish() (string, error) {
	l.release()
	rest, err := io.ReadAll(l.rest)
	return string(rest), err
}

func (o order) wantEvents(got reply) {
	o.Helper()
	o.wantResult(got, http.StatusCreated, true)
	want := "data: " + o.wantCharges(1) + "\n\ndata: end\n\n"
	if got.body != want || !strings.HasPrefix(got.header.Get("Content-Type"), "text/event-stream") {
		o.Fatalf("got %s with %v, want %q", got, got.header, want)
	}
}

func eventStream(o order) {
	l := o.listen("events")
	o.wantProblem(o.send(l.request), http.StatusConflict, "request_in_progress")
	rest, err := l.finish()
	if must(o.T, err); rest != "\ndata: end\n\n" || l.response.Header.Get("Idempotency-Replayed") != "false" {
		o.Fatalf("the stream ends with %q, and has the headers %v", rest, l.response.Header)
	}
	o.wantEvents(o.send(l.request)) // After a clean end, the stream is stored.
}

func eventStreamLeft(o order) {
	for _, then := range []string{"events", "events-large"} {
		o := newOrder(o.T, o.service)
		l := o.listen(then)
		must(o.T, l.response.Body.Close())
		must(o.T, o.service.ready())
		l.release()
		if got := o.retry(l.request); then == "events" {
			o.wantEvents(got)
		} else {
			o.wantProblem(got, http.StatusConflict, "response_not_kept")
		}
	}
}

func eventStreamFails(o order) {
	l := o.listen("events-fail")
	if rest, err := l.finish(); err == nil {
		o.Errorf("the stream ends cleanly, with %q", rest)
	}
	o.wantProblem(o.retry(l.request), http.StatusConflict, "outcome_unknown")
	o.wantCharges(1)
}

func eventStreamLarge(o order) {
	l := o.listen("events-large")
	rest, err := l.finish()
	if must(o.T, err); len(rest) < 24<<16 || !strings.HasSuffix(rest, "data: end\n\n") {
		o.Fatalf("the rest of the stream has only %d bytes", len(rest))
	}
	o.wantProblem(o.send(l.request), http.StatusConflict, "response_not_kept")
	o.wantCharges(1)
}

func observedEvents(o observed, protected order) {
	l := o.listen("events")
	_, err := l.finish()
	must(o.T, err)
	o.awaitState("completed")
	o.wantEvents(protected.send(l.request))

	o.order = newOrder(o.T, o.service)
	_, _ = o.listen("events-fail").finish() // How it ends is up to the framework.
	o.awaitState("unknown")
	o.reports.want[reports.ObservedFirst] += 2
}
