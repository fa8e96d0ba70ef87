package gateway

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/onced/onced"
)

// corsHeaders returns the headers that determine whether a page can read a response.
func corsHeaders(r reply) string {
	return strings.Join([]string{r.header.Get(allowOriginHeader), r.header.Get(allowCredentialsHeader), r.header.Get("Vary"), r.header.Get(exposeHeadersHeader)}, "; ")
}

const markers = "Idempotency-Replayed, Idempotency-Expires, Retry-After"

// TestCORSOrigins verifies that pages of the configured origins can read errors and replays. For others, the
// upstream's headers apply.
func TestCORSOrigins(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 200 OK\r\nAccess-Control-Allow-Origin: https://first.example\r\nVary: Accept\r\nContent-Length: 2\r\n\r\nok"))
	gw := startGatewayWith(t, up, Config{Tenant: "header:X-Account", Routes: []Route{{Match: "POST /charge"}},
		CORSOrigins: []string{"https://shop.example", "http://localhost:3000"}}, Deps{})
	// The first response has the upstream's own headers.
	if got := corsHeaders(gw.send(charge("k", "x", "Origin: https://shop.example"))); got != "https://first.example; ; Accept; "+markers {
		t.Fatalf("the first response is %q", got)
	}
	for origin, want := range map[string]string{
		"https://shop.example":       "https://shop.example; true; Accept; " + markers, // and a line Vary: Origin
		"http://localhost:3000":      "http://localhost:3000; true; Accept; " + markers,
		"https://first.example":      "https://first.example; ; Accept; " + markers,
		"https://other.example":      "https://first.example; ; Accept; " + markers,
		"https://shop.example.other": "https://first.example; ; Accept; " + markers,
		"null":                       "https://first.example; ; Accept; " + markers,
	} {
		r := gw.send(charge("k", "x", "Origin: "+origin)).expect(t, 200, "").replayed(t, "true")
		if got := corsHeaders(r); got != want || strings.Contains(strings.Join(r.header["Vary"], ","), "Origin") != (r.header.Get(allowCredentialsHeader) != "") {
			t.Errorf("the replay for %s has %q, want %q:\n%v", origin, got, want, r)
		}
	}
	refusals := map[string]struct {
		status int
		code   onced.Code
	}{
		charge("k", "other", "Origin: ORIGIN"):                                            {409, onced.CodeConflict},
		charge("", "x", "Origin: ORIGIN"):                                                 {400, onced.CodeKeyRequired},
		post("//charge", "k", "x", "Origin: ORIGIN"):                                      {400, onced.CodeInvalidRequest},
		strings.Replace(charge("k", "x", "Origin: ORIGIN"), "X-Account: acme\r\n", "", 1): {401, onced.CodeUnauthenticated},
	}
	for request, want := range refusals {
		r := gw.send(strings.ReplaceAll(request, "ORIGIN", "https://shop.example")).expect(t, want.status, want.code)
		if got := corsHeaders(r); got != "https://shop.example; true; Origin; "+markers {
			t.Errorf("the error %s has %q", want.code, got)
		}
		r = gw.send(strings.ReplaceAll(request, "ORIGIN", "https://other.example")).expect(t, want.status, want.code)
		if got := corsHeaders(r); got != "; ; ; " {
			t.Errorf("the error %s has %q for another origin", want.code, got)
		}
	}
	gw.expectRuns(1)
}

// TestCORSErrors verifies that pages can also read the errors about unknown outcomes, failed upstreams, and
// responses that were not kept.
func TestCORSErrors(t *testing.T) {
	up := startUpstream(t, respondWith("")) // closes the connection
	gw := startGatewayWith(t, up, Config{Tenant: "header:X-Account", Routes: []Route{{Match: "POST /charge"}}, CORSOrigins: []string{"*"}}, Deps{})
	for _, r := range []reply{
		gw.send(charge("k", "x", "Origin: https://any.example")).expect(t, 504, onced.CodeOutcomeUnknown),
		gw.send(charge("k", "x", "Origin: https://any.example")).expect(t, 409, onced.CodeOutcomeUnknown),
		gw.send(post("/other", "k", "x", "Origin: https://any.example")).expect(t, 502, ""),
	} {
		if got := corsHeaders(r); got != "*; ; ; "+markers {
			t.Errorf("the headers are %q:\n%v", got, r)
		}
	}
	up = startUpstream(t, respondWith("HTTP/1.1 200 OK\r\nAccess-Control-Allow-Origin: https://first.example\r\nAccess-Control-Allow-Credentials: true\r\nContent-Length: 2\r\n\r\nok"))
	gw = startGatewayWith(t, up, Config{Tenant: "header:X-Account", Routes: []Route{{Match: "POST /charge"}, {Match: "POST /gone", Store: []string{}}}, CORSOrigins: []string{"*"}}, Deps{})
	gw.send(charge("k", "x"))
	if got := corsHeaders(gw.send(charge("k", "x", "Origin: https://any.example")).replayed(t, "true")); got != "*; ; ; "+markers {
		t.Errorf("the headers of the replay are %q", got)
	}
	gw.send(post("/gone", "g", "x"))
	if got := corsHeaders(gw.send(post("/gone", "g", "x", "Origin: https://any.example")).expect(t, 409, onced.CodeResponseNotKept)); got != "*; ; ; "+markers {
		t.Errorf("the error has %q", got)
	}
}

// TestCORSStatus verifies that a page of a configured origin can start an asynchronous operation and fetch
// its status.
func TestCORSStatus(t *testing.T) {
	gate := newGatedUpstream(t)
	gw := startGatewayWith(t, startUpstream(t, gate.script), Config{Tenant: "header:X-Account", Routes: []Route{{Match: "POST /charge"}}, CORSOrigins: []string{"https://shop.example"}}, Deps{})
	const shop, other = "Origin: https://shop.example", "Origin: https://other.example"
	readable := func(r reply, names ...string) {
		t.Helper()
		exposed := strings.Join(r.header[exposeHeadersHeader], ", ")
		for _, name := range names {
			if !strings.Contains(exposed, name) {
				t.Errorf("%s is not exposed:\n%v", name, r)
			}
		}
		if r.header.Get(allowOriginHeader) != "https://shop.example" || r.header.Get(allowCredentialsHeader) != "true" {
			t.Errorf("the page cannot read\n%v", r)
		}
	}
	first := gw.send(charge("k", "x", async, shop))
	location := first.accepted(t)
	readable(first, "Location", "Retry-After", "Idempotency-Replayed")
	<-gate.started
	again := gw.send(charge("k", "x", async, shop))
	again.accepted(t)
	readable(again, "Location", "Retry-After")
	preflight := func(origin string) reply {
		return gw.send("OPTIONS " + location + " HTTP/1.1\r\nHost: h\r\n" + origin + "\r\nAccess-Control-Request-Method: GET\r\nAccess-Control-Request-Headers: x-account\r\n\r\n")
	}
	allowed := preflight(shop).expect(t, 204, "")
	readable(allowed)
	if allowed.header.Get("Access-Control-Allow-Headers") != "x-account" || allowed.header.Get("Access-Control-Allow-Methods") != "GET, HEAD" {
		t.Errorf("the response to the preflight is\n%v", allowed)
	}
	if r := preflight(other).expect(t, 405, onced.CodeInvalidRequest); r.header.Get(allowOriginHeader) != "" {
		t.Errorf("the response to another origin's preflight is\n%v", r)
	}
	status := func() reply {
		return gw.send("GET " + location + " HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\n" + shop + "\r\n\r\n")
	}
	readable(status().expect(t, 202, ""), "Retry-After")
	gate.responses <- created
	gw.fetch(location+"?wait=20s", "acme").expect(t, 201, "")
	readable(status().expect(t, 201, ""), "Idempotency-Replayed")
	gw.expectRuns(1)
}

func TestRequestIDs(t *testing.T) {
	up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		if r.Header.Get("Idempotency-Key") == "own" {
			io.WriteString(c, "HTTP/1.1 200 OK\r\nX-Request-Id: theirs\r\nContent-Length: 0\r\n\r\n")
			return true
		}
		io.WriteString(c, created)
		return true // an unprotected request fails if its kept-alive connection closes
	})
	log := newLogBuffer()
	gw := startGateway(t, up, Deps{Logger: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))}, Route{Match: "POST /charge"})
	for _, path := range []string{"/charge", "/unprotected"} {
		first := gw.send(post(path, "k", "x", "X-Request-Id: mine-1")).expect(t, 201, "")
		if got := first.header["X-Request-Id"]; len(got) != 0 || !strings.Contains(up.requestWithID(up.runs()), "X-Request-Id: mine-1\r\n") {
			t.Fatalf("%s: the response has the ID %q, and the upstream received\n%s", path, got, up.requestWithID(up.runs()))
		}
		gw.send(post(path, "k2", "x")).expect(t, 201, "")
		if !generatedID.MatchString(up.requestWithID(up.runs())) {
			t.Fatalf("%s: the upstream received no ID:\n%s", path, up.requestWithID(up.runs()))
		}
		// An invalid ID is forwarded, but not used by the gateway.
		gw.send(post(path, "k3", "x", "X-Request-Id: a b", "X-Request-Id: c")).expect(t, 201, "")
		if !strings.Contains(up.requestWithID(up.runs()), "X-Request-Id: a b\r\nX-Request-Id: c\r\n") {
			t.Fatalf("%s: the upstream received\n%s", path, up.requestWithID(up.runs()))
		}
		// The response keeps the upstream's ID.
		if got := gw.send(post(path, "own", "x", "X-Request-Id: mine")).header["X-Request-Id"]; len(got) != 1 || got[0] != "theirs" {
			t.Fatalf("%s: the ID is %q", path, got)
		}
	}
	gw.send(charge("k", "x", "X-Request-Id: mine-2")).expect(t, 201, "").replayed(t, "true")
	refused := gw.send(charge("k", "y", "X-Request-Id: mine-3")).expect(t, 409, onced.CodeConflict)
	if got := refused.header["X-Request-Id"]; len(got) != 1 || got[0] != "mine-3" {
		t.Fatalf("the error has the ID %q", got)
	}
	up.ln.Close()
	gw.send(charge("k9", "x", "X-Request-Id: mine-9")).expect(t, 503, onced.CodeUpstreamUnavailable)
	id := onced.ID{Tenant: "acme", Key: "k"}
	for _, want := range []string{`"gateway: request" request_id=mine-3 route="POST /charge" outcome=conflict`, `code=idempotency_conflict tenant=acme key_digest=` + id.Digest(), `was not sent to the upstream" request_id=mine-9`} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log does not contain %s:\n%s", want, log)
		}
	}
}

// TestConsoleLinks verifies that the log links to keys with a problem, and that clients do not receive the link.
func TestConsoleLinks(t *testing.T) {
	up := startUpstream(t, func(int, *http.Request, net.Conn) bool { return false })
	log := newLogBuffer()
	gw := startGateway(t, up, Deps{
		Logger: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug})), Console: "http://n1/ui/",
	}, Route{Match: "POST /charge"})
	first := gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
	refused := gw.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
	if strings.Contains(fmt.Sprint(first, refused), "/ui/") {
		t.Errorf("a response contains the link:\n%v\n%v", first, refused)
	}
	link := ` console="http://n1/ui/#key?digest=` + onced.ID{Tenant: "acme", Key: "k"}.Digest() + `&tenant=acme"`
	for _, line := range []string{`the operation is unknown".*`, `"gateway: request".* code=outcome_unknown.*`} {
		if !regexp.MustCompile(line + regexp.QuoteMeta(link)).MatchString(log.String()) {
			t.Errorf("the log does not contain %s%s:\n%s", line, link, log)
		}
	}
}

// TestRequestIDInErrors verifies that errors have the request ID, which a user can quote. First responses
// and replays do not.
func TestRequestIDInErrors(t *testing.T) {
	up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		if r.Header.Get("Idempotency-Key") != "closed" {
			io.WriteString(c, created)
		}
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"}, Route{Match: "POST /few", Store: []string{"204"}})
	has := func(a reply, want ...string) {
		t.Helper()
		if got := a.header["X-Request-Id"]; !slices.Equal(got, want) {
			t.Errorf("response %d has the IDs %q, want %q", a.status, got, want)
		}
	}
	has(gw.send(charge("closed", "x", "X-Request-Id: mine-1")).expect(t, 504, onced.CodeOutcomeUnknown), "mine-1")
	has(gw.send(charge("closed", "x", "X-Request-Id: mine-2")).expect(t, 409, onced.CodeOutcomeUnknown), "mine-2")
	has(gw.send(post("/few", "k", "x", "X-Request-Id: mine-3")).expect(t, 201, ""))
	has(gw.send(post("/few", "k", "x", "X-Request-Id: mine-4")).expect(t, 409, onced.CodeResponseNotKept), "mine-4")
	has(gw.send(charge("k2", "x", "X-Request-Id: mine-5")).expect(t, 201, ""))
	has(gw.send(charge("k2", "x", "X-Request-Id: mine-6")).expect(t, 201, "").replayed(t, "true"))
}

// TestExpectContinue verifies that a client receives 100 Continue once, and that the upstream does not see
// the Expect header.
func TestExpectContinue(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	c := gw.dial(strings.TrimSuffix(charge("k", "body", "Expect: 100-continue"), "body"))
	in := bufio.NewReader(c)
	const goOn = "HTTP/1.1 100 Continue\r\n\r\n"
	got := make([]byte, len(goOn))
	if _, err := io.ReadFull(in, got); err != nil || string(got) != goOn {
		t.Fatalf("%q, %v", got, err)
	}
	io.WriteString(c, "body")
	if line, err := in.ReadString('\n'); err != nil || line != "HTTP/1.1 201 Created\r\n" {
		t.Fatalf("%q, %v", line, err)
	}
	if got := up.request(1); strings.Contains(got, "Expect") || !strings.HasSuffix(got, "\r\n\r\nbody") {
		t.Fatalf("the upstream received\n%s", got)
	}
	gw.expectRuns(1)
}

// TestExpectContinueRefused verifies that a request that is refused never receives 100 Continue.
func TestExpectContinueRefused(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", MaxRequest: "1KiB"}, Route{Match: "POST /strict", KeyPattern: "[0-9]+"})
	head := func(path string, lines ...string) string {
		return "POST " + path + " HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: 9\r\n" + strings.Join(append(lines, "\r\n"), "\r\n")
	}
	for name, tc := range map[string]struct {
		head   string
		status int
		code   onced.Code
	}{
		"no account":     {head("/charge", "Idempotency-Key: k"), 401, onced.CodeUnauthenticated},
		"no key":         {head("/charge", "X-Account: acme"), 400, onced.CodeKeyRequired},
		"a bad key":      {head("/charge", "X-Account: acme", `Idempotency-Key: "k`), 400, onced.CodeKeyInvalid},
		"another form":   {head("/strict", "X-Account: acme", "Idempotency-Key: k"), 400, onced.CodeKeyInvalid},
		"a bad path":     {head("//charge", "X-Account: acme", "Idempotency-Key: k"), 400, onced.CodeInvalidRequest},
		"too large":      {strings.Replace(head("/charge", "X-Account: acme", "Idempotency-Key: k"), "Length: 9", "Length: 1025", 1), 413, onced.CodeRequestTooLarge},
		"HTTP/2, no key": {"", 400, onced.CodeKeyRequired},
	} {
		t.Run("refused/"+name, func(t *testing.T) {
			if tc.head == "" {
				s, _ := gw.sendHTTP2(nil, append(chargeFields("")[:5], "expect: 100-continue", "content-length: 9"), "")
				got, err := s.readResponse()
				if err != nil || !strings.HasPrefix(got, ":status: 400\n") || !strings.Contains(got, string(tc.code)) {
					t.Fatalf("%q, %v", got, err)
				}
				return
			}
			all, err := io.ReadAll(gw.dial(tc.head)) // until the gateway closes the connection without waiting for the body
			if err != nil {
				t.Fatal(err)
			}
			gw.read(replyWith(string(all))).expect(t, tc.status, tc.code)
			if strings.Contains(string(all), "100 Continue") || !strings.Contains(string(all), "\r\nConnection: close\r\n") {
				t.Fatalf("got\n%s", all)
			}
		})
	}
	other := gw.dial(strings.Replace(head("/charge", "X-Account: acme", "Idempotency-Key: k"), "100-continue", "something-else", 1))
	if line, err := bufio.NewReader(other).ReadString('\n'); err != nil || !strings.HasPrefix(line, "HTTP/1.1 417 ") {
		t.Fatalf("%q, %v", line, err)
	}
	gw.expectRuns(0)
}

// replyWith returns a connection from which text can be read.
func replyWith(text string) net.Conn {
	near, far := net.Pipe()
	go func() {
		io.WriteString(far, text)
		far.Close()
	}()
	return near
}

func TestExpectContinueHTTP2(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	c := gw.dial(http2.ClientPreface)
	s := &http2Stream{Framer: newFramer(c), id: 1}
	s.WriteSettings()
	s.writeHeaders(false, chargeFields("k", "expect: 100-continue", "content-length: 4")...)
	streams := map[uint32]*http2Stream{}
	for streams[1] == nil {
		frame, err := s.ReadFrame()
		if err != nil {
			t.Fatal(err)
		}
		handleFrame(s.Framer, streams, frame)
	}
	if got := strings.Join(streams[1].fields, "\n"); got != ":status: 100" {
		t.Fatalf("got %q", got)
	}
	s.WriteData(1, true, []byte("body"))
	got, err := s.readResponse()
	if err != nil || !strings.HasPrefix(got, ":status: 201\n") {
		t.Fatalf("%q, %v", got, err)
	}
	gw.expectRuns(1)
}

// TestExpectContinueUnprotected verifies that the upstream decides whether it wants the body of an
// unprotected request.
func TestExpectContinueUnprotected(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	gw := startGatewayWith(t, nil, Config{Upstream: "http://" + ln.Addr().String(), Tenant: "single"}, Deps{})
	const head = "POST /upload HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nConnection: close\r\nContent-Length: 4\r\n\r\n"
	for _, wanted := range []bool{true, false} {
		c := gw.dial(head)
		far, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		far.SetDeadline(time.Now().Add(20 * time.Second))
		in := bufio.NewReader(far)
		got := ""
		for !strings.HasSuffix(got, "\r\n\r\n") {
			line, err := in.ReadString('\n')
			if err != nil {
				t.Fatal(err)
			}
			got += line
		}
		if !strings.Contains(got, "\r\nExpect: 100-continue\r\n") {
			t.Fatalf("the upstream received\n%s", got)
		}
		response, body := "HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length: 0\r\n\r\n", ""
		if wanted {
			io.WriteString(far, "HTTP/1.1 100 Continue\r\n\r\n")
			if line, err := bufio.NewReader(io.LimitReader(c, int64(len("HTTP/1.1 100 Continue\r\n\r\n")))).ReadString('\n'); err != nil || line != "HTTP/1.1 100 Continue\r\n" {
				t.Fatalf("%q, %v", line, err)
			}
			io.WriteString(c, "body")
			data := make([]byte, 4)
			if _, err := io.ReadFull(in, data); err != nil {
				t.Fatal(err)
			}
			response, body = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n", string(data)
		}
		io.WriteString(far, response)
		all, err := io.ReadAll(c)
		if err != nil || !strings.HasPrefix(string(all), response[:12]) || strings.Contains(string(all), "100 Continue") || wanted != (body == "body") {
			t.Fatalf("%q, %v", all, err)
		}
		far.Close()
	}
}

func TestExpectContinueWhileDraining(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if err := gw.g.Drain(ctx); err != nil {
		t.Fatal(err)
	}
	all, err := io.ReadAll(gw.dial(strings.TrimSuffix(charge("k", "body", "Expect: 100-continue"), "body")))
	if err != nil || !strings.HasPrefix(string(all), "HTTP/1.1 503 ") {
		t.Fatalf("%q, %v", all, err)
	}
}
