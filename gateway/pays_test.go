package gateway

import (
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/lab/testenv"
)

// paysRoute returns the route of docs/routes.md#payments with changes.
func paysRoute(changes ...func(*Route)) Route {
	r := Route{Match: "POST /orders/{order}/pay", Pays: &Pays{Order: []string{"path:order"}, Lookup: "GET /orders/{order}/payment", Proof: true}}
	for _, change := range changes {
		change(&r)
	}
	return r
}

func withoutProof(r *Route) { r.Pays.Proof = false }

func runPays(t *testing.T, r Route, test func(*till)) {
	t.Helper()
	runTill(t, Config{Routes: []Route{r}}, test)
}

// lookUpOrder responds after the time in the header Lookup-Takes.
func (s *till) lookUpOrder(w http.ResponseWriter, r *http.Request) {
	takes, _ := time.ParseDuration(r.Header.Get("Lookup-Takes"))
	select {
	case <-time.After(takes):
	case <-r.Context().Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch s.lookups = append(s.lookups, r.Header); {
	case s.order != nil:
		s.order(w, r)
	case slices.Contains(slices.Collect(maps.Values(s.charged)), true):
		io.WriteString(w, `{"status":"paid","receipt":1}`)
	default:
		io.WriteString(w, `{"status":"unpaid"}`)
	}
}

// responds sets the response to the lookups of orders. headers are names and values.
func (s *till) responds(status int, body string, headers ...string) {
	s.locked(func() {
		s.order = func(w http.ResponseWriter, _ *http.Request) {
			for pair := range slices.Chunk(headers, 2) {
				w.Header().Set(pair[0], pair[1])
			}
			w.WriteHeader(status)
			io.WriteString(w, body)
		}
	})
}

func (s *till) says(status string) { s.responds(200, `{"status":"`+status+`"}`) }

func (s *till) logged(text string, times int) {
	s.t.Helper()
	if log := s.log.String(); strings.Count(log, text) != times {
		s.t.Fatalf("want %q %d times in the log:\n%s", text, times, log)
	}
}

func (s *till) statusOf(key string) tillReply {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, statusPath+key, nil)
	r.Header.Set("X-Account", "acme")
	s.g.ServeHTTP(w, r)
	return tillReply{ResponseRecorder: w, t: s.t}
}

func TestPaysWithEachTenant(t *testing.T) {
	for _, tenant := range []string{"single", "header:X-Account", "authorization", "cookie:id"} {
		runTill(t, Config{Tenant: tenant, Routes: []Route{paysRoute()}}, func(s *till) {
			s.pay("a", "Cookie", "id=1", "Status", "402", "Charges", "no").want(402)
			s.pay("b", "Cookie", "id=1", "Status", "400").want(400)
			s.pay("c", "Cookie", "id=2", "X-Account", "other", "Authorization", "Bearer two").done()
			s.pay("a", "Cookie", "id=1").want(402)
			s.want(2, 3)
			s.logged("by hand", 0)
		})
	}
}

func TestPaysAfterASuccess(t *testing.T) {
	runPays(t, paysRoute(), func(s *till) {
		s.says("unpaid")
		s.pay("a", "Outcome", "declined").want(201)
		s.pay("b").want(201)
		s.pay("c").done()
		s.says("failed")
		s.pay("c").want(201)
	})
}

func TestPaysHeaders(t *testing.T) {
	runPays(t, paysRoute(), func(s *till) {
		dropped := []string{"Onced-Pays", "x", "Onced_pays", "x", "If-None-Match", "*", "Range", "bytes=1-", "Content-Type", "text/plain", "X-Idempotency-Key", "a", "Onced-Token", "1"}
		s.pay("a", append(dropped, "Cache-Control", "max-stale", "Accept", "text/plain")...).want(201)
		h := s.lookups[0]
		for pair := range slices.Chunk(append(dropped, onced.KeyHeader), 2) {
			if h[pair[0]] != nil {
				s.t.Errorf("the lookup has %s", pair[0])
			}
		}
		if got := fmt.Sprint(h["Authorization"], h["Cache-Control"], h["Accept"], s.last["Onced-Pays"]); got != "[Bearer one] [no-cache] [application/json] [payment]" {
			s.t.Errorf("got %s", got)
		}
		if s.post("/unprotected", "b", dropped...).want(201); s.last["Onced-Pays"] != nil || s.last["Onced_pays"] != nil {
			s.t.Errorf("the service has received %v", s.last)
		}
	})
}

func TestPaysWithAnUnreadableLookup(t *testing.T) {
	const unpaid = `{"status":"unpaid","receipt":1}`
	for reason, c := range map[string]struct {
		status  int
		body    string
		headers []string
	}{
		"status 500":           {500, unpaid, nil},
		"status 202":           {202, unpaid, nil},
		"follows no redirects": {302, unpaid, []string{"Location", "/orders/8/payment"}},
		"from a cache":         {200, unpaid, []string{"Age", "3"}},
		"larger than":          {200, unpaid + strings.Repeat(" ", 1<<20), nil},
		"decoding":             {200, unpaid, []string{"Content-Encoding", "gzip"}},
		"not valid JSON":       {200, "<p>receipt", nil},
		"another value":        {200, `{"status":"receipt 1"}`, nil},
	} {
		runPays(t, paysRoute(), func(s *till) {
			s.responds(c.status, c.body, c.headers...)
			s.pay("a").refused(onced.CodeGuardInProgress, onced.RetrySameKey)
			s.logged(reason, 1)
			s.logged("receipt", 0)
			s.says("unpaid")
			s.pay("a", "Lookup-Takes", "1h").refused(onced.CodeGuardInProgress, onced.RetrySameKey)
			synctest.Wait()
			s.pay("a").want(201)
			s.want(1, 3)
		})
	}
}

func TestPaysWithADeniedLookup(t *testing.T) {
	for status, code := range map[int]string{401: "unauthenticated", 403: "forbidden", 404: "invalid_request"} {
		runPays(t, paysRoute(func(r *Route) { r.Wait = "10s" }), func(s *till) {
			s.responds(status, "receipt", "WWW-Authenticate", "Basic", "Set-Cookie", "receipt=1")
			r := s.pay("a").want(status, code)
			if r.took > 0 || r.Header().Get("WWW-Authenticate") != "Basic" || strings.Contains(fmt.Sprint(r.Header(), r.Body), "receipt") {
				s.t.Errorf("got %v %s after %s", r.Header(), r.Body, r.took)
			}
			s.says("unpaid")
			s.pay("a", "Status", "500").want(500)
			s.responds(status, "")
			s.pay("a").want(status, "may have paid")
			s.logged("check the path in pays.lookup", 1)
			s.want(1, 3)
		})
	}
}

func TestPaysAfterAnUnknownOutcome(t *testing.T) {
	for _, key := range []string{"a", "b"} {
		code := map[string]onced.Code{"a": onced.CodeOutcomeUnknown, "b": onced.CodeGuardUnknown}[key]
		for after, d := range map[Duration]time.Duration{"": 30 * time.Second, "5s": 5 * time.Second} {
			runPays(t, paysRoute(func(r *Route) { r.ProbeAfter = after }), func(s *till) {
				s.pay("a", "Outcome", "unknown", "Charges", "no").want(504, "same_key")
				s.statusOf("a").want(409, "send the original request")
				time.Sleep(d - time.Second)
				s.pay(key).refused(code, onced.RetrySameKey)
				time.Sleep(2 * time.Second)
				s.pay(key).want(201)
				s.want(2, 3)
				s.logged("no effect", 0)
			})
		}
		runPays(t, paysRoute(withoutProof, func(r *Route) { r.MaxConcurrent = "1" }), func(s *till) {
			s.pay("a", "Status", "500", "Charges", "no").want(500)
			time.Sleep(time.Hour)
			s.pay(key).refused(code, onced.RetryStop)
			s.says("paid")
			s.pay(key).done()
			s.pay("a").done()
			s.statusOf("a").done()
			busy := s.begin(func() tillReply { return s.post("/orders/8/pay", "c", "Lookup-Takes", "1s") })
			s.pay("a").done() // without a slot
			<-busy
			s.want(1, 4)
		})
	}
}

func TestPaysWithALookupByKey(t *testing.T) {
	route := paysRoute(withoutProof, addLookup)
	runPays(t, route, func(s *till) {
		s.pay("a", "Status", "500").want(500)
		s.pay("a").want(200, "receipt")
	})
	for _, key := range []string{"a", "b"} {
		runPays(t, route, func(s *till) {
			s.pay("a", "Status", "500", "Charges", "no").want(500)
			time.Sleep(6 * time.Second)
			s.says("pending")
			s.pay(key).want(409, "same_key")
			s.says("unpaid")
			s.pay(key).want(201)
		})
	}
}

func TestPaysWaits(t *testing.T) {
	route := paysRoute(func(r *Route) { r.Wait, r.ProbeAfter = "10s", "3s" })
	runPays(t, route, func(s *till) {
		first := s.begin(func() tillReply { return s.pay("a", "Lookup-Takes", "1s", "Takes", "3s") })
		s.pay("a", "Prefer", "respond-async").want(409, "request_in_progress")
		same := s.begin(func() tillReply { return s.pay("a") })
		s.pay("b").done()
		(<-first).want(201)
		(<-same).want(201)
		s.want(1, 2)
	})
	runPays(t, route, func(s *till) {
		s.says("pending")
		if r := s.pay("a").refused(onced.CodeGuardInProgress, onced.RetrySameKey); r.took != 10*time.Second || len(s.lookups) > 11 {
			s.t.Errorf("got %d lookups in %s", len(s.lookups), r.took)
		}
		waiting := s.begin(func() tillReply { return s.pay("a", "Status", "500") })
		s.says("failed")
		(<-waiting).want(500)
		s.pay("a", "Status", "502").want(502)
		s.pay("b").want(201)
	})
}

func TestPaysAfterARedirect(t *testing.T) {
	old := paysRoute(func(r *Route) { r.Scope = "route" })
	moved := with(old, func(r *Route) { r.Match = "POST /v2/orders/{order}/pay" })
	runTill(t, Config{Routes: []Route{old, moved}}, func(s *till) {
		s.pay("a", "Status", "307", "Location", "/v2/orders/7/pay", "Charges", "no").want(307)
		s.post("/v2/orders/7/pay", "a").want(201)
		s.pay("b").done()
	})
}

func TestPaysUnderAnotherIssuer(t *testing.T) {
	p := newProvider(t)
	p.up = startUpstream(t, func(n int, r *http.Request, c net.Conn) bool {
		if r.Method == http.MethodGet {
			return respondWith("HTTP/1.1 200 OK\r\nContent-Length: 19\r\n\r\n"+`{"status":"unpaid"}`)(n, r, c)
		}
		return respondWith(created)(n, r, c)
	})
	start := func(issuers ...string) *testGateway {
		c := p.config(issuers...)
		c.Routes = []Route{paysRoute()}
		return startGatewayWith(t, p.up, c, Deps{Keeper: p.keeper})
	}
	start(customDomain).send(post("/orders/7/pay", "a", "x", p.token(customDomain, "alice"))).expect(t, 201, "")
	gw, token := start(domain, customDomain), p.token(domain, "alice")
	gw.send(post("/orders/7/pay", "b", "x", token)).expect(t, 409, onced.CodeGuardDone)
	gw.send(post("/orders/7/pay", "a", "x", token)).expect(t, 201, "").replayed(t, "true")
}

func TestPaysObserves(t *testing.T) {
	runPays(t, paysRoute(func(r *Route) { r.Mode = "observe" }), func(s *till) {
		s.pay("a", "Lookup-Takes", "500ms", "Status", "400", "Reads", "no", "Body", strings.Repeat("x", 100<<10))
		s.pay("b").want(201)
		if r := s.post("/orders/8/pay", "c", "Lookup-Takes", "1h").want(201); r.took != time.Second {
			s.t.Errorf("the request took %s", r.took)
		}
		s.post("/orders/undefined/pay", "d").want(201)
		synctest.Wait()
		if got := observedCounts(s.g); got != "first=1 guarded=2 refused=1" || s.last["Onced-Pays"] != nil {
			s.t.Errorf("got the counts %s, and the headers %v", got, s.last)
		}
		s.want(4, 3)
	})
}

func TestPaysWithAFullURL(t *testing.T) {
	route := paysRoute(func(r *Route) { r.Pays.Lookup = "GET http://staff:81/{order}/payment" })
	runTill(t, Config{Routes: []Route{route}, ProbeHeaders: map[string]string{"Staff-Token": "1"}}, func(s *till) {
		for _, status := range []int{401, 403} {
			s.responds(status, "", "WWW-Authenticate", "Basic")
			s.pay("a").refused(onced.CodeGuardInProgress, onced.RetrySameKey)
		}
		s.logged("check the credentials in lookup_headers", 2)
		s.responds(404, "")
		s.pay("a").want(404)
		s.order = func(w http.ResponseWriter, r *http.Request) {
			r.Header.Del("User-Agent")
			const want = "staff:81/7/payment map[Accept:[application/json] Cache-Control:[no-cache] Staff-Token:[1]]"
			if got := fmt.Sprint(r.Host, r.URL, r.Header); got != want {
				s.t.Errorf("got %s", got)
			}
			io.WriteString(w, `{"status":"unpaid"}`)
		}
		if s.pay("a", "Cookie", "id=1", "X-Forwarded-Host", "other").want(201); s.last["Staff-Token"] != nil {
			s.t.Error("the operation has the staff's token")
		}
	})
}

func TestPaysWithGET(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
			if r.URL.Path == "/orders/9/pay" { // net/http would repeat this GET on a reused connection.
				return false
			}
			if r.Method == http.MethodHead {
				io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\n\r\n")
			} else {
				io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 19\r\n\r\n"+`{"status":"unpaid"}`)
			}
			return true
		})
		gw := startGateway(t, up, Deps{}, paysRoute(optionalKey, func(r *Route) { r.Match, r.ReuseConnections = "GET /orders/{order}/pay", true }))
		send := func(line string) reply {
			return gw.send(line + " HTTP/1.1\r\nHost: shop\r\nX-Account: acme\r\nConnection: close\r\n\r\n")
		}
		send("GET /orders/7/pay").expect(t, 200, "")
		send("GET /orders/7/pay").replayed(t, "true")
		send("HEAD /orders/7/pay").expect(t, 409, "")
		send("GET /orders/7//pay").expect(t, 400, onced.CodeInvalidRequest)
		time.Sleep(2 * time.Second)
		send("GET /orders/7/pay").expect(t, 409, onced.CodeGuardDone)
		for range 2 {
			if r := send("HEAD /orders/8/pay").expect(t, 200, ""); r.header["Content-Length"] != nil {
				t.Errorf("got %v", r)
			}
		}
		send("GET /orders/8/pay").expect(t, 409, onced.CodeGuardDone)
		send("GET /orders/9/pay").expect(t, 504, onced.CodeOutcomeUnknown)
		gw.expectRuns(3 + 6) // payments and lookups
		if hints := fmt.Sprint(gw.g.Hints()); !strings.Contains(hints, "retry by default") {
			t.Errorf("the hints are %s", hints)
		}
	})
}

func TestLogsHaveNoPaths(t *testing.T) {
	route := paysRoute(optionalKey, func(r *Route) { r.Match, r.Scope = "POST /orders/{order}/{secret}", "route" })
	runPays(t, route, func(s *till) {
		s.g.Console = "http://n1/ui/"
		s.says("unpaid")
		s.post("/orders/7/s3cr3t", "a", "Status", "500").want(500)
		s.post("/orders/8/s3cr3t", "", "Status", "500").want(500)
		s.post("/orders/9/s3cr3t", "b", "Status", "307", "Location", "/other/s3cr3t").want(307)
		s.logged(`route="`+route.Match+`" reason=`, 2)
		s.logged("s3cr3t", 0)
	})
}

func optionalKey(r *Route) { r.Key = "optional" }

// click pays the order 7 without a key.
func (s *till) click(headers ...string) tillReply { return s.pay("", headers...) }

// beginClick is like click, but returns when the request is blocked.
func (s *till) beginClick(headers ...string) <-chan tillReply {
	return s.begin(func() tillReply { return s.click(headers...) })
}

func (r tillReply) replayed(want bool) tillReply {
	r.t.Helper()
	if got := r.Header().Get("Idempotency-Replayed"); got != fmt.Sprint(want) {
		r.t.Fatalf("Idempotency-Replayed is %q on %d %s", got, r.Code, r.Body)
	}
	return r
}

func TestEqualRequestsShareAnAttempt(t *testing.T) {
	for _, c := range []struct {
		service []string
		status  int
		body    string
	}{
		{[]string{"Status", "201"}, 201, "receipt"},
		{[]string{"Status", "302", "Location", "https://bank.example/3ds"}, 302, "receipt"},
		{[]string{"Status", "402"}, 402, "receipt"},
		{[]string{"Status", "500"}, 500, "receipt"},
		{[]string{"Status", "201", "Outcome", "unknown"}, 504, "outcome_unknown"},
		{[]string{"Prefer", "respond-async"}, 201, "receipt"},
	} {
		runPays(t, paysRoute(optionalKey, func(r *Route) { r.ProbeAfter = "0s" }), func(s *till) {
			s.says("failed") // Nothing else stops a second attempt.
			first := s.beginClick(append(c.service, "Lookup-Takes", "1s", "Takes", "20s")...)
			firstGateway := s.g
			defer firstGateway.Drain(s.t.Context())
			s.g = nil
			s.restart()
			second := s.click().want(c.status, c.body)
			if got := (<-first).want(c.status, c.body); got.Header().Get("Location") != second.Header().Get("Location") {
				s.t.Errorf("got %v and %v", got.Header(), second.Header())
			}
			time.Sleep(900 * time.Millisecond)
			s.click().want(c.status, c.body)
			s.want(1, 1)
			time.Sleep(101 * time.Millisecond)
			s.click().want(201).replayed(false)
			s.want(2, 2)
		})
	}
}

func TestDifferentRequestsShareNothing(t *testing.T) {
	route := paysRoute(optionalKey, func(r *Route) { r.Pays.Order = []string{"header:Shop", "path:order"} })
	for _, difference := range [][]string{{"X-Account", "other"}, {"Body", `{"card":2}`}, {"Shop", "us"}, {onced.KeyHeader, "a"}} {
		runPays(t, route, func(s *till) {
			s.click("Shop", "eu", "Status", "402", "Charges", "no").want(402)
			s.click(append([]string{"Shop", "eu"}, difference...)...).want(201).replayed(false)
		})
	}
}

func TestKeylessPaymentsFollowTheirOrder(t *testing.T) {
	for _, source := range []string{"header:Idempotency-Key", "query:key", "body:/key"} {
		runPays(t, paysRoute(optionalKey, func(r *Route) { r.KeyFrom = []routes.KeySource{{source}} }), func(s *till) {
			s.says("unpaid")
			s.click("X-Account", "").want(401)
			s.click("Status", "500").want(500)
			time.Sleep(2 * time.Second)
			s.click().refused(onced.CodeGuardUnknown, onced.RetrySameKey)
			time.Sleep(30 * time.Second)
			first := s.beginClick("Takes", "1s")
			s.click("Body", `{"tab":2}`).refused(onced.CodeGuardInProgress, onced.RetrySameKey)
			(<-first).want(201)
			time.Sleep(time.Hour)
			s.click().done() // The stored success outweighs the lookup.
			s.want(2, 4)
			page, err := s.keeper.List(s.t.Context(), onced.ListRequest{Tenant: "acme", LabelValue: "7"})
			if err != nil || len(page.Records) != 1 || s.last[onced.KeyHeader] != nil {
				s.t.Fatalf("got %+v, %v, and the service has received %v", page, err, s.last)
			}
			s.pay(string(page.Records[0].Key)).done()
		})
	}
}

func TestUnexecutedAttemptsAreNotShared(t *testing.T) {
	runPays(t, paysRoute(optionalKey, func(r *Route) { r.Wait = "10s" }), func(s *till) {
		s.says("pending")
		first := s.beginClick()
		if second := s.click().refused(onced.CodeGuardInProgress, onced.RetrySameKey); second.took > 11*time.Second {
			s.t.Errorf("the second request has waited for %s", second.took)
		}
		(<-first).want(409)
		s.says("unpaid")
		s.click("Status", "401").want(401)
		if r := s.click().want(201); r.took > 0 {
			s.t.Errorf("the request has waited for %s", r.took)
		}
	})
}

func TestRefusedRequestsDoNotQueue(t *testing.T) {
	runPays(t, paysRoute(optionalKey), func(s *till) {
		s.says("paid")
		var replies []<-chan tillReply
		for range 100 {
			replies = append(replies, s.beginClick("Lookup-Takes", "300ms"))
		}
		for _, reply := range replies {
			if r := (<-reply).want(409); r.took > 3*time.Second {
				s.t.Errorf("a refusal has taken %s", r.took)
			}
		}
	})
}

func TestLargeErrorIsSharedAsUnknown(t *testing.T) {
	runPays(t, paysRoute(optionalKey), func(s *till) {
		s.click("Status", "500", "Size", "900000").want(500)
		s.click().want(504, "outcome_unknown")
	})
}

func TestLostLockPaysOnce(t *testing.T) {
	runPays(t, paysRoute(optionalKey), func(s *till) {
		s.says("unpaid")
		first := s.beginClick("Takes", "20s")
		s.keeper.hook(&s.keeper.renew, unavailable)
		time.Sleep(6 * time.Second)
		s.click().refused(onced.CodeGuardInProgress, onced.RetrySameKey)
		(<-first).want(201)
		s.click().done()
		s.keeper.hook(&s.keeper.reserve, unavailable)
		s.post("/orders/8/pay", "").want(503)
		s.want(1, 2)
	})
}

func TestSharedCookies(t *testing.T) {
	for _, status := range []int{200, 500} {
		for _, keep := range [][]string{nil, {"Set-Cookie"}} {
			route := paysRoute(optionalKey, func(r *Route) { r.KeepHeaders = keep })
			runTill(t, Config{Tenant: "cookie:id", Routes: []Route{route}}, func(s *till) {
				for _, want := range []bool{true, keep != nil} {
					r := s.click("Cookie", "id=1", "Status", fmt.Sprint(status), "Sets", "message=1").want(status)
					if got := r.Header()["Set-Cookie"]; slices.Contains(got, "message=1") != want {
						s.t.Errorf("status %d with keep_headers %v has the cookies %v", status, keep, got)
					}
				}
			})
		}
	}
}

func TestKeylessPaymentsWithoutStoredResponses(t *testing.T) {
	runPays(t, paysRoute(optionalKey, func(r *Route) { r.OmitResponse = true }), func(s *till) {
		s.says("unpaid")
		s.click().want(201)
		s.click().want(http.StatusConflict, "response_not_kept")
		s.post("/orders/8/pay", "", "Status", "500").want(500)
		s.post("/orders/8/pay", "").want(504, "outcome_unknown")
	})
}

func TestObservedKeylessPaymentsAreRecorded(t *testing.T) {
	runPays(t, paysRoute(optionalKey, func(r *Route) { r.Mode = "observe" }), func(s *till) {
		s.says("unpaid")
		s.click().want(201)
		s.click().want(201)
		synctest.Wait()
		s.want(2, 2)
		s.config.Routes[0].Mode = ""
		s.restart()
		s.click().done()
	})
}

func TestPaymentsRequireAKeyByDefault(t *testing.T) {
	runPays(t, paysRoute(), func(s *till) {
		s.click().want(400, "idempotency_key_required")
		s.click().want(400)
		s.logged("clients-without-keys", 1)
	})
}

func runWithoutMajority(t *testing.T, mode string, test func(*till)) {
	t.Helper()
	runTill(t, Config{Routes: []Route{paysRoute(), {Match: "POST /messages"}}}, func(s *till) {
		s.pay("before", "Charges", "no", "Status", "402").want(402)
		s.keeper.SetDown("no majority")
		s.config.Routes[0].Mode, s.config.Routes[1].Mode = mode, mode
		if err := s.g.Reload(s.config); err != nil {
			t.Fatal(err)
		}
		test(s)
	})
}

func TestEmergencyRefusesPaidOrders(t *testing.T) {
	runWithoutMajority(t, "emergency", func(s *till) {
		s.says("pending")
		s.pay("a").refused(onced.CodeGuardInProgress, onced.RetrySameKey)
		s.responds(500, "")
		s.pay("a").refused(onced.CodeGuardInProgress, onced.RetrySameKey)
		s.responds(404, "")
		s.pay("a").want(404)
		s.locked(func() { s.order = nil })
		s.pay("a", "Body", `{"card":1}`).want(201, "receipt")
		s.pay("a", "Body", `{"card":1}`).done()
		s.pay("b").done()
		s.post("/orders/7/pay.json", "c").done()
		s.post("/orders/7//pay", "d").want(400)
		for range 2 {
			s.post("/messages", "m").want(201)
		}
		if s.runs != 4 {
			t.Errorf("got %d operations, want the decline, one payment, and two messages", s.runs)
		}
	})
}

func TestObserveNeverRefuses(t *testing.T) {
	runWithoutMajority(t, "observe", func(s *till) {
		s.says("paid")
		s.pay("a").want(201)
	})
}
