//go:build e2e && linux

package frameworks

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/wire"
)

// TestObserve sends requests to a service that observes, and their retries to one that protects.
func TestObserve(t *testing.T) {
	for _, f := range frameworks {
		t.Run(f.name, func(t *testing.T) {
			f.require(t)
			t.Parallel()
			p := newProvider(t, sharedNode(t))
			reports := newReportProxy(t, p)
			observing, protecting := f.start(t, p, options{observe: true, nodes: reports.URL}), f.start(t, p, options{})
			for _, s := range []struct {
				name string
				run  func(observed, order)
			}{
				{"duplicates", observedDuplicates},
				{"refusals", observedRefusals},
				{"streams", observedStreams},
				{"thrown errors", observedErrors},
				{"released key", observedRelease},
				{"duplicate that would release", observedRejectedDuplicate},
				{"first request that releases", observedRejectedFirst},
				{"disconnect", observedDisconnect},
				{"key from a function", observedID},
				{"event streams", observedEvents},
				{"hanging cluster", observedHang},
			} {
				t.Run(s.name, func(t *testing.T) {
					o := observed{newOrder(t, observing), reports}
					s.run(o, o.at(protecting))
				})
			}
			t.Run("counts", func(t *testing.T) { observed{newOrder(t, observing), reports}.checkCounts() })
			t.Run("shared keys", func(t *testing.T) { sharesKeys(newOrder(t, protecting)) })
		})
	}
}

// reportProxy forwards the calls of a service, and adds up the reports that the node accepts.
type reportProxy struct {
	*httptest.Server
	down atomic.Bool // Reserves and reports fail.

	mu     sync.Mutex
	counts map[reports.ObservedResult]int
	want   map[reports.ObservedResult]int
}

func newReportProxy(t *testing.T, p *provider) *reportProxy {
	x := &reportProxy{counts: map[reports.ObservedResult]int{}, want: map[reports.ObservedResult]int{}}
	x.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch isReport := r.URL.Path == "/v1/reports"; {
		case x.down.Load() && isReport:
			w.WriteHeader(http.StatusBadGateway)
		case x.down.Load() && hasReserve(r): // a refusal, because an outage takes 10 seconds
			wire.WriteProblem(w, onced.Problemf(onced.CodeRateLimited, "too many requests"), 0)
		case isReport:
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			response := httptest.NewRecorder()
			p.Config.Handler.ServeHTTP(response, r.WithContext(context.WithoutCancel(r.Context())))
			var report reports.Report
			if response.Code == http.StatusNoContent && json.Unmarshal(body, &report) == nil {
				x.add(report)
			}
			maps.Copy(w.Header(), response.Header())
			w.WriteHeader(response.Code)
			_, _ = response.Body.WriteTo(w)
		default:
			p.Config.Handler.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(x.Close)
	return x
}

func hasReserve(r *http.Request) bool {
	isReserve := func(c call) bool { return c.stage == reserving }
	return strings.HasSuffix(r.URL.Path, "/reserve") || slices.ContainsFunc(callsInBatch(r), isReserve)
}

func (x *reportProxy) add(report reports.Report) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, c := range report.Observed {
		x.counts[c.Result] += int(c.Count)
	}
}

// observed is an order for a service that observes.
type observed struct {
	order
	reports *reportProxy
}

// pass sends a request, which must get the handler's response and be counted with a result.
func (o observed) pass(r request, status int, result reports.ObservedResult) reply {
	o.Helper()
	return o.passed(o.send(r), status, result)
}

func (o observed) passed(got reply, status int, result reports.ObservedResult) reply {
	o.Helper()
	o.reports.want[result]++
	o.wantStatus(got, status)
	for name := range got.header {
		if strings.HasPrefix(name, "Idempotency-") {
			o.Errorf("the response has the header %s", name)
		}
	}
	return got
}

// awaitState waits until Alice's key has a state. An observed request does not wait for a slow cluster.
func (o observed) awaitState(want string) {
	o.Helper()
	o.awaitStateIn("", want)
}

func (o order) awaitStateIn(scope, want string) {
	o.Helper()
	eventually(o.T, func() error {
		r, _ := http.NewRequestWithContext(o.Context(), http.MethodGet, o.service.provider.node+"/v1/keys/"+o.key+"?scope="+scope, nil)
		r.Header.Set("Onced-Tenant", "alice")
		if got := do(r); !strings.Contains(got.body, `"`+want+`"`) {
			return fmt.Errorf("the record is %s, want %s", got, want)
		}
		return nil
	})
}

func observedDuplicates(o observed, protected order) {
	first := o.pass(request{}, http.StatusCreated, reports.ObservedFirst)
	o.awaitState("completed")
	o.pass(request{}, http.StatusCreated, reports.ObservedReplayed)
	o.pass(request{body: `{"amount":1}`}, http.StatusCreated, reports.ObservedRefused)
	o.pass(request{then: "return-429"}, http.StatusTooManyRequests, reports.ObservedRefused)
	replay := protected.send(request{accept: "gzip"})
	if replay.fields.Code == "response_not_kept" { // Python cannot decompress Brotli.
		replay = protected.send(request{})
	}
	o.wantResult(replay, http.StatusCreated, true)
	if replay.body != first.body || replay.header.Get("X-Charge") != first.fields.Charge || replay.header.Get("Set-Cookie") != "" {
		o.Errorf("the replay is %s with %v, want %s", replay, replay.header, first)
	}
	o.wantCharges(4)
}

func observedRefusals(o observed, _ order) {
	receipt := strings.Repeat("x", 3<<19)
	if o.service.framework.runtime != "node" { // In these services, a parser reads the upload first.
		if got := o.pass(request{path: "/upload", receipt: receipt}, http.StatusCreated, reports.ObservedRefused); got.fields.Size != len(receipt) {
			o.Errorf("the handler got %d bytes, want %d", got.fields.Size, len(receipt))
		}
	}
	o.key = "not," + o.key
	o.pass(request{}, http.StatusCreated, reports.ObservedRefused)
	o.wantCharges(1)
}

func observedStreams(o observed, protected order) {
	r := request{then: "large", accept: "identity"}
	h := o.service.provider.hold(o.T, stepping, o.key)
	response, err := browser.Do(r.build(o.Context(), o.service.addr, o.key))
	must(o.T, err)
	defer response.Body.Close()
	_, err = io.CopyN(io.Discard, response.Body, 64<<10) // while the handler cannot end
	must(o.T, err)
	h.release()
	rest, err := io.Copy(io.Discard, response.Body)
	o.passed(reply{err: err, status: response.StatusCode, header: response.Header}, http.StatusCreated, reports.ObservedFirst)
	if rest != 47*64<<10 {
		o.Errorf("the rest of the response has %d bytes", rest)
	}
	o.awaitState("completed")
	o.wantProblem(protected.send(r), http.StatusConflict, "response_not_kept")
	o.wantCharges(1)
}

func observedErrors(o observed, protected order) {
	r := request{then: "stripe-429"}
	o.pass(r, http.StatusTooManyRequests, reports.ObservedFirst)
	o.awaitState("unknown")
	o.pass(r, http.StatusTooManyRequests, reports.ObservedUnknown)
	o.wantProblem(protected.send(r), http.StatusConflict, "outcome_unknown")
	o.wantCharges(2)
}

// observedRelease checks that a key is not blocked after the switch if nothing has happened.
func observedRelease(o observed, protected order) {
	h := o.begin(request{then: "decline"}, charging)
	o.awaitState("in_progress")
	if got := o.passed(h.finish(), http.StatusPaymentRequired, reports.ObservedFirst); got.header.Get("Onced-Outcome") == "" {
		o.Error("the handler's header is missing")
	}
	o.awaitState("key_not_found")
	o.wantReceipt(protected.send(request{}), 2, false)
}

func observedRejectedDuplicate(o observed, protected order) {
	h := o.begin(request{}, charging)
	o.awaitState("in_progress")
	o.pass(request{then: "return-429"}, http.StatusTooManyRequests, reports.ObservedRefused)
	o.wantProblem(protected.send(request{}), http.StatusConflict, "request_in_progress")
	o.passed(h.finish(), http.StatusCreated, reports.ObservedFirst)
	o.wantResult(protected.retry(request{}), http.StatusCreated, true)
	o.wantCharges(2)
}

func observedRejectedFirst(o observed, protected order) {
	h := o.begin(request{then: "return-429"}, charging)
	o.awaitState("in_progress")
	reserved := o.service.provider.hold(o.T, reserving, o.key)
	replies := make(chan reply, 1)
	go func() { replies <- o.send(request{}) }()
	o.await(reserved)
	following := o.service.provider.hold(o.T, reserving, o.key)
	reserved.release()
	o.await(following)
	following.release()
	o.passed(<-replies, http.StatusCreated, reports.ObservedRefused)
	o.passed(h.finish(), http.StatusTooManyRequests, reports.ObservedFirst)
	o.awaitState("completed")
	o.wantReceipt(protected.send(request{}), 2, true)
}

// observedDisconnect checks that a retry does not run after the switch, whatever the framework does with the handler.
func observedDisconnect(o observed, protected order) {
	h := o.begin(request{}, charging)
	o.awaitState("in_progress")
	o.leave(h)
	h.release()
	o.reports.want[reports.ObservedFirst]++
	if got := protected.retry(request{}); got.fields.Code != "outcome_unknown" {
		o.wantReceipt(got, 1, true)
	}
	o.wantCharges(1)
}

func observedHang(o observed, protected order) {
	h := o.service.provider.hold(o.T, reserving, o.key)
	o.pass(request{}, http.StatusCreated, reports.ObservedFirst)
	o.await(h)
	h.release()
	o.awaitState("completed")
	o.wantReceipt(protected.send(request{}), 1, true)
}

// checkCounts sends a request that cannot be recorded, ends the service, and compares its reports with all requests.
func (o observed) checkCounts() {
	x := o.reports
	x.down.Store(true)
	o.pass(request{}, http.StatusCreated, reports.ObservedUnrecorded)
	eventually(o.T, func() error {
		if !strings.Contains(o.log(), "keys are not recorded") {
			return errors.New("the log has no warning")
		}
		return nil
	})
	x.down.Store(false)
	must(o.T, o.service.Signal(syscall.SIGTERM))
	must(o.T, o.service.ended())
	eventually(o.T, func() error {
		x.mu.Lock()
		defer x.mu.Unlock()
		if !maps.Equal(x.counts, x.want) {
			return fmt.Errorf("the service has reported %v, want %v", x.counts, x.want)
		}
		return nil
	})
}

func (o order) log() string {
	text, err := os.ReadFile(o.service.Log)
	must(o.T, err)
	return string(text)
}

// sharesKeys checks the route whose callers all have one account.
func sharesKeys(o order) {
	o.wantStatus(o.send(request{path: "/late", account: nobody}), http.StatusUnauthorized)
	o.wantReceipt(o.send(request{path: "/late"}), 1, false)
	o.wantReceipt(o.send(request{path: "/late", account: "bob"}), 1, true)
}
