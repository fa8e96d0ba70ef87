package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/lab/testenv"
)

func observing(o *client.Options) { o.Mode = client.Observe }

func TestMistypedOptions(t *testing.T) {
	refusal := func(tune func(*client.Options)) (text string) {
		defer func() { text = fmt.Sprint(recover()) }()
		protect(newKeeper(), nil, tune)
		return
	}
	for method, want := range map[string]string{
		"PSOT": "did you mean POST?", "post": "did you mean POST?", "DELTE": "did you mean DELETE?", "Purge": "did you mean PURGE?",
		"POST /charge": "one entry for each", "POST,PUT": "one entry for each", "*": "one entry for each", "ANY": "one entry for each", "": "one entry for each",
		"PUT": "<nil>", "GET": "<nil>", "PURGE": "<nil>", "COPY": "<nil>", "ACL": "<nil>", "VERSION-CONTROL": "<nil>", "CHARGE": "<nil>",
	} {
		if got := refusal(func(o *client.Options) { o.Methods = []string{method} }); !strings.Contains(got, want) {
			t.Errorf("the method %q: got %s, want %s", method, got, want)
		}
	}
	if got := refusal(func(o *client.Options) { o.Mode = "obsrve" }); !strings.Contains(got, `expected "protect", "observe", or "emergency"`) {
		t.Errorf("got %s for a mistyped mode", got)
	}
}

// TestObservedRequestsDoNotChange compares the responses of a real server with and without the middleware.
func TestObservedRequestsDoNotChange(t *testing.T) {
	echo := &charge{then: func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		w.Header().Set("Trailer", "X-Sum")
		w.Header().Set("Date", "today")
		w.Header().Set("Onced-Outcome", "executed")
		_, _ = fmt.Fprint(w, r.Header["Idempotency-Key"], r.ContentLength, string(body), err, http.NewResponseController(w).SetWriteDeadline(time.Time{}))
		w.Header().Set("X-Sum", "7")
	}}
	plain := httptest.NewServer(echo)
	defer plain.Close()
	observed := httptest.NewServer(protect(newKeeper(), echo, observing, func(o *client.Options) {
		o.MaxRequest = 10
		o.Account = func(r *http.Request) (string, error) { return r.Header["X-Account"][0], nil }
	}))
	defer observed.Close()
	for _, c := range []struct {
		key, body string
		accounts  []string
	}{
		{`"k"`, "a", []string{"acme"}}, {`"k"`, "a", []string{"acme"}}, {"k", "b", []string{"acme"}}, {"a b", "a", []string{"acme"}},
		{"", "a", []string{"acme"}}, {"l", strings.Repeat("long", 9), []string{"acme"}}, {"m", "a", []string{""}}, {"n", "panics", nil},
	} {
		var got [2]string
		for i, server := range []*httptest.Server{plain, observed} {
			r, _ := http.NewRequest(http.MethodPost, server.URL, iotest.OneByteReader(strings.NewReader(c.body)))
			r.Header = http.Header{"Idempotency-Key": strings.Split(c.key, "\n")[:min(len(c.key), 1)], "X-Account": c.accounts}
			response, err := server.Client().Do(r)
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(response.Body)
			response.Body.Close()
			got[i] = fmt.Sprint(response.Status, response.Header, string(body), response.Trailer, err)
		}
		if got[0] != got[1] {
			t.Errorf("%v: got %s, want %s", c, got[1], got[0])
		}
	}
}

func TestObservedBodyKeepsItsError(t *testing.T) {
	broken := errors.New("broken")
	r := chargeRequest(t.Context(), "k", "")
	r.Body = io.NopCloser(io.MultiReader(strings.NewReader("half"), iotest.ErrReader(broken)))
	c := &charge{then: func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		_, _ = fmt.Fprint(w, string(body), " ", err)
	}}
	if got := do(protect(newKeeper(), c, observing), r).Body.String(); got != "half broken" {
		t.Errorf("the handler read %q", got)
	}
}

// reported adds up the reports that reach the nodes of a network.
type reported struct {
	mu     sync.Mutex
	counts map[string]uint64 // by route and result
}

func receiveReports(n *network) *reported {
	got, api := &reported{counts: map[string]uint64{}}, n.handler
	n.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var report reports.Report
		if r.URL.Path != "/v1/reports" || json.NewDecoder(r.Body).Decode(&report) != nil || len(report.Observed) > 100 {
			api.ServeHTTP(w, r)
			return
		}
		got.mu.Lock()
		defer got.mu.Unlock()
		for _, c := range report.Observed {
			got.counts[c.Route+" "+string(c.Result)] += c.Count
		}
		w.WriteHeader(http.StatusNoContent)
	})
	return got
}

func (r *reported) want(t *testing.T, want map[string]uint64) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !maps.Equal(r.counts, want) {
		t.Errorf("the nodes have counted %v, want %v", r.counts, want)
	}
}

func TestObserveDuringOutage(t *testing.T) {
	for name, fate := range map[string]act{"refused": refuse, "hanging": hang, "lost": lose} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				n := newNetwork(always(fate))
				got, cluster, c := receiveReports(n), newClient(t, n), respondingWith(201, "done")
				h, began := protect(cluster, c, observing), time.Now()
				for i := range 300 {
					if w := do(h, chargeRequest(t.Context(), fmt.Sprint(i), "{}")); w.Code != 201 {
						t.Fatalf("got status %d", w.Code)
					}
				}
				if took := time.Since(began); took > 250*time.Millisecond || c.runs.Load() != 300 {
					t.Errorf("%d requests took %s", c.runs.Load(), took)
				}
				time.Sleep(time.Minute)
				n.become(always(deliver))
				time.Sleep(15 * time.Second)
				got.want(t, map[string]uint64{"POST * first": 0, "POST * unrecorded": 300})
				do(h, chargeRequest(t.Context(), "k", "{}"))
				synctest.Wait()
				do(h, chargeRequest(t.Context(), "k", "{}"))
				finish(t, cluster, n)
				got.want(t, map[string]uint64{"POST * first": 1, "POST * replayed": 1, "POST * unrecorded": 300})
			})
		})
	}
}

// TestObservedDuplicateOfRunningAttempt sends overlapping requests with one key, and checks what a retry gets after the
// switch to Protect.
func TestObservedDuplicateOfRunningAttempt(t *testing.T) {
	type attempt struct{ status, seconds int }
	for _, c := range []struct {
		attempts []attempt
		retry    int // the status after the switch; 200 = it runs
	}{
		{[]attempt{{201, 5}, {401, 0}}, 201},
		{[]attempt{{201, 5}, {202, 0}}, 201},
		{[]attempt{{401, 5}, {202, 0}}, 202},
		{[]attempt{{401, 5}, {202, 90}}, 202},
		{[]attempt{{401, 5}, {500, 0}}, 409},
		{[]attempt{{401, 5}, {429, 9}, {202, 0}}, 202},
		{[]attempt{{500, 0}, {401, 0}}, 409},
		{[]attempt{{500, 0}, {202, 0}}, 409},
		{[]attempt{{401, 5}, {429, 0}}, 200},
		{[]attempt{{401, 5}, {429, 9}}, 200},
	} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			keeper := newKeeper()
			for _, a := range c.attempts {
				slow := &charge{then: func(w http.ResponseWriter, _ *http.Request) {
					time.Sleep(time.Duration(a.seconds) * time.Second)
					w.WriteHeader(a.status)
				}}
				go do(protect(keeper, slow, observing), chargeRequest(t.Context(), "k", "{}"))
				synctest.Wait()
			}
			time.Sleep(2 * time.Minute)
			if w := do(protect(keeper, respondingWith(200, "")), chargeRequest(t.Context(), "k", "{}")); w.Code != c.retry {
				t.Errorf("%v: the retry got %d, want %d", c.attempts, w.Code, c.retry)
			}
		})
	}
}

func TestObservedHandlerThatGivesUp(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		keeper, c := newKeeper(), &charge{then: func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }}
		do(protect(keeper, c, observing), chargeRequest(within(t, time.Second), "k", "{}"))
		if w := do(protect(keeper, c), chargeRequest(t.Context(), "k", "{}")); !strings.Contains(w.Body.String(), "outcome_unknown") {
			t.Errorf("the retry got %d %s", w.Code, w.Body)
		}
	})
}

func TestProtectedRouteInsideObservedServer(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		keeper, c := newKeeper(), respondingWith(201, "done")
		h := protect(keeper, &charge{then: protect(keeper, c).ServeHTTP}, observing)
		for range 2 {
			if w := do(h, chargeRequest(t.Context(), "k", "{}")); w.Code != 201 || c.runs.Load() != 1 {
				t.Errorf("got %d %s after %d runs", w.Code, w.Body, c.runs.Load())
			}
		}
	})
}

// routeCounter is a Keeper that remembers the routes in reports.
type routeCounter struct {
	*fsmtest.Keeper
	routes sync.Map
}

func (k *routeCounter) Report(_ context.Context, r reports.Report) error {
	for _, c := range r.Observed {
		k.routes.Store(c.Route, true)
	}
	return nil
}

func TestObservedRoutesAreBounded(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		keeper := &routeCounter{Keeper: newKeeper()}
		h := protect(keeper, respondingWith(201, ""), observing)
		for i := range 300 {
			r := chargeRequest(t.Context(), "", "{}")
			r.Pattern = fmt.Sprint("/", i, strings.Repeat("é", 200))
			do(h, r)
		}
		time.Sleep(time.Minute)
		count := 0
		for route := range keeper.routes.Range {
			if count++; len(route.(string)) > onced.MaxRoute {
				t.Errorf("the route %q is too long", route)
			}
		}
		if count != 100 {
			t.Errorf("the reports have %d routes, want 100", count)
		}
	})
}
