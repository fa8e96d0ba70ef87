package gateway

import (
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

// till is a service behind a gateway, in virtual time. The headers of a request determine what it does: Takes, Status,
// Outcome, Location, Sets, Size, Reads, and Lookup-Status. It charges unless Charges is no. Its lookup finds only the charges of the caller's login.
type till struct {
	t        *testing.T
	config   Config
	keeper   *hookedKeeper
	listener *memnet.Listener
	g        *Gateway
	log      *logBuffer

	mu          sync.Mutex
	runs        int
	charged     map[[2]string]bool // by login and key
	lookups     []http.Header      // for keys that are not decoys
	found       http.Header        // added to the response of a lookup that finds a charge
	lookupFails bool
	outcomes    []Outcome
	order       http.HandlerFunc // responds to the lookup of pays; nil means that any charge has paid every order
	admits      func() bool      // is a rate limiter in front of everything; nil means none
	last        http.Header      // of the last operation
}

var (
	orderLabel = map[string]string{"order": "path:order"}
	payOnce    = Route{Match: "POST /orders/{order}/pay", Labels: orderLabel, OncePer: &Guard{Label: "order"}}
)

// with returns a changed copy of a route.
func with(r Route, change func(*Route)) Route {
	change(&r)
	return r
}

func addLookup(r *Route) {
	r.OnUnknown, r.Probe, r.ProbeAfter = "probe", "GET /charges?key={key}", "5s"
}

func runTill(t *testing.T, c Config, test func(*till)) {
	t.Helper()
	testenv.InVirtualTime(t, func(t *testing.T) {
		c.Upstream, c.Tenant = "http://service", cmp.Or(c.Tenant, "header:X-Account")
		s := &till{t: t, config: c, log: newLogBuffer(), keeper: newHookedKeeper(), listener: memnet.Listen(), charged: map[[2]string]bool{}}
		service := &http.Server{Handler: s}
		go service.Serve(s.listener)
		defer service.Close()
		s.restart()
		defer s.stop()
		test(s)
	})
}

// restart replaces the gateway, which forgets all requests. It has no lookups in the background.
func (s *till) restart() {
	s.stop()
	observe := func(e Event) { s.locked(func() { s.outcomes = append(s.outcomes, e.Outcome) }) }
	var err error
	if s.g, err = New(s.config, Deps{Keeper: s.keeper, Dial: s.listener.Dial, Logger: slog.New(slog.NewTextHandler(s.log, nil)), Observe: observe}); err != nil {
		s.t.Fatal(err)
	}
	s.g.resolver.Suspend()
}

func (s *till) stop() {
	if s.g == nil {
		return
	}
	if err := s.g.Drain(s.t.Context()); err != nil {
		s.t.Error(err)
	}
}

func (s *till) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// ServeHTTP implements the service.
func (s *till) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Reads") != "no" {
		io.Copy(io.Discard, r.Body)
	}
	admitted := true
	if s.locked(func() { admitted = s.admits == nil || s.admits() }); !admitted {
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	charge := [2]string{r.Header.Get("Authorization"), r.Header.Get(onced.KeyHeader)}
	if strings.HasSuffix(r.URL.Path, "/payment") {
		s.lookUpOrder(w, r)
		return
	}
	if r.Method == http.MethodGet {
		s.locked(func() { s.lookUp(w, r, charge) })
		return
	}
	s.locked(func() { s.runs, s.last, s.charged[charge] = s.runs+1, r.Header, r.Header.Get("Charges") != "no" })
	takes, _ := time.ParseDuration(r.Header.Get("Takes"))
	time.Sleep(takes)
	w.Header()[onced.OutcomeHeader], w.Header()["Location"] = r.Header["Outcome"], r.Header["Location"]
	w.Header()["Set-Cookie"] = r.Header["Sets"]
	status, _ := strconv.Atoi(cmp.Or(r.Header.Get("Status"), "201"))
	size, _ := strconv.Atoi(r.Header.Get("Size"))
	w.WriteHeader(status)
	fmt.Fprint(w, "receipt", strings.Repeat(" ", size))
}

func (s *till) lookUp(w http.ResponseWriter, r *http.Request, charge [2]string) {
	if !isDecoy(r) {
		s.lookups = append(s.lookups, r.Header)
	}
	switch {
	case r.Header.Get("Lookup-Status") != "":
		status, _ := strconv.Atoi(r.Header.Get("Lookup-Status"))
		w.WriteHeader(status)
	case s.lookupFails:
		w.WriteHeader(http.StatusBadGateway)
	case s.charged[charge]:
		for name, values := range s.found {
			w.Header()[name] = values
		}
		fmt.Fprint(w, "receipt")
	default:
		notExecuted(w, r)
	}
}

// tillReply is a response of the gateway.
type tillReply struct {
	*httptest.ResponseRecorder
	t    *testing.T
	took time.Duration
}

// pay pays the order 7. headers are names and values.
func (s *till) pay(key string, headers ...string) tillReply {
	return s.post("/orders/7/pay", key, headers...)
}

func (s *till) post(target, key string, headers ...string) tillReply {
	h := http.Header{onced.KeyHeader: {key}, "X-Account": {"acme"}, "Authorization": {"Bearer one"}}
	if key == "" {
		delete(h, onced.KeyHeader)
	}
	for i := 0; i < len(headers); i += 2 {
		h.Set(headers[i], headers[i+1])
	}
	w, r := httptest.NewRecorder(), httptest.NewRequest(cmp.Or(h.Get("Method"), http.MethodPost), target, strings.NewReader(cmp.Or(h.Get("Body"), "{}")))
	r.Header = h
	start := time.Now()
	s.g.ServeHTTP(w, r)
	return tillReply{w, s.t, time.Since(start)}
}

// begin starts a request, and returns when it is blocked.
func (s *till) begin(request func() tillReply) <-chan tillReply {
	reply := make(chan tillReply, 1)
	go func() { reply <- request() }()
	synctest.Wait()
	return reply
}

// want verifies the status of a response, and that its body contains the texts. No client may see a mark.
func (r tillReply) want(status int, texts ...string) tillReply {
	r.t.Helper()
	for _, text := range append(texts, "") {
		if r.Code != status || !strings.Contains(r.Body.String(), text) || r.Header()[onced.OutcomeHeader] != nil {
			r.t.Fatalf("got %d %v %.300s, want %d with %q", r.Code, r.Header(), r.Body, status, texts)
		}
	}
	return r
}

// refused verifies that a guard has refused the request, with this advice.
func (r tillReply) refused(code onced.Code, advice onced.Advice) tillReply {
	r.t.Helper()
	r.want(http.StatusConflict, `"code":"`+string(code)+`"`, `"retry":"`+string(advice)+`"`)
	if h := r.Header(); h["Idempotency-Replayed"] != nil || (h["Retry-After"] != nil) != (advice == onced.RetrySameKey) || strings.Contains(r.Body.String(), "receipt") {
		r.t.Fatalf("the refusal is %v %s", h, r.Body)
	}
	return r
}

func (r tillReply) done() tillReply {
	r.t.Helper()
	return r.refused(onced.CodeGuardDone, onced.RetryStop)
}

// want verifies the number of operations and of lookups that the service has received.
func (s *till) want(runs, lookups int) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.runs != runs || len(s.lookups) != lookups {
		s.t.Fatalf("got %d operations and %d lookups, want %d and %d", s.runs, len(s.lookups), runs, lookups)
	}
}
