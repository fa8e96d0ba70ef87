package gateway

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/textproto"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
)

func TestKeepHeaders(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 200 OK\r\nDate: Mon, 01 Jan 2001 00:00:00 GMT\r\nSet-Cookie: a=1\r\nSet-Cookie: b=2\r\nWWW-Authenticate: Basic\r\n"+
		"Connection: X-Hop\r\nX-Hop: 1\r\nKeep-Alive: timeout=5\r\nUpgrade: h2c\r\nProxy-Authenticate: Basic\r\nIdempotency-Replayed: true\r\n"+
		"Idempotency-Expires: never\r\nX-Kept: 1\r\nX-Kept: 2\r\nContent-Length: 2\r\n\r\nok"))
	for _, keep := range [][]string{nil, {"set-cookie", "Date"}} {
		gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", KeepHeaders: keep})
		first := gw.send(charge("k", "x")).expect(t, 200, "").replayed(t, "false")
		again := gw.send(charge("k", "x")).expect(t, 200, "").replayed(t, "true")
		if len(first.header["Set-Cookie"]) != 2 || first.header.Get("Www-Authenticate") == "" || first.header.Get("Date") != "Mon, 01 Jan 2001 00:00:00 GMT" {
			t.Fatalf("the first response is incomplete:\n%v", first)
		}
		for _, r := range []reply{first, again} {
			for _, name := range []string{"X-Hop", "Keep-Alive", "Upgrade", "Proxy-Authenticate", "Transfer-Encoding", "Connection", "Content-Type"} {
				if r.header.Get(name) != "" {
					t.Fatalf("%s is in the response\n%v", name, r)
				}
			}
			if got := strings.Join(r.header["X-Kept"], ","); got != "1,2" {
				t.Fatalf("X-Kept is %q in\n%v", got, r)
			}
		}
		kept := keep != nil
		if got := again.header["Set-Cookie"]; (len(got) == 2) != kept || again.header.Get("Www-Authenticate") != "" ||
			(again.header.Get("Date") == first.header.Get("Date")) != kept {
			t.Fatalf("with keep_headers %q, the replay is\n%v", keep, again)
		}
		for _, line := range gw.record("k").Response.Headers {
			if !kept && !(&routes.Policy{}).Replays(line.Name) || strings.HasPrefix(line.Name, "Idempotency-") {
				t.Fatalf("%s is stored", line.Name)
			}
		}
	}
}

func TestClientCannotAskProxyToRetry(t *testing.T) {
	received := make(chan http.Header, 1)
	up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		received <- r.Header
		io.WriteString(c, created)
		return true
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	for i, tc := range []struct {
		path, line string
		forwarded  bool
	}{
		{"/charge", "x-envoy-retry-on: 5xx", false},
		{"/charge", "X-ENVOY-RETRY-GRPC-ON: unavailable", false},
		{"/charge", "x-envoy-retriable-status-codes: 500", false},
		{"/charge", "x-envoy-max-retries: 3", false},
		{"/charge", "x-envoy-max-retries: 0\r\nx-envoy-max-retries: 3", false},
		{"/charge", "x-envoy-hedge-on-per-try-timeout: true", false},
		{"/charge", "x-envoy-upstream-rq-per-try-timeout-ms: 5", false},
		{"/charge", "l5d-retry-http: 5xx", false},
		{"/charge", "x-envoy-max-retries: 0", true},
		{"/charge", "x-envoy-hedge-on-per-try-timeout: false", true},
		{"/charge", "x-envoy-external-address: 192.0.2.1", true},
		{"/unprotected", "x-envoy-retry-on: 5xx", true},
	} {
		gw.send(post(tc.path, strconv.Itoa(i), "x", tc.line)).expect(t, 201, "")
		name, _, _ := strings.Cut(tc.line, ":")
		if got := (<-received).Get(name); (got != "") != tc.forwarded {
			t.Errorf("%s with %q: the service got %q", tc.path, tc.line, got)
		}
	}
}

// Google Cloud's load balancer uses a connection for 600 idle seconds, and responds with 502 if it closes at that moment.
func TestIdleConnectionOutlastsLoadBalancer(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{}, Route{Match: "POST /charge"})
	if got := gw.server.IdleTimeout; got <= 600*time.Second {
		t.Errorf("an idle connection is closed after %s", got)
	}
}

// TestConnectionHeaderWithClose verifies that the headers that Connection names are removed even if it also
// contains close.
func TestConnectionHeaderWithClose(t *testing.T) {
	for _, lines := range []string{"Connection: X-Hop, close\r\n", "Connection: Close, X-Hop\r\n", "Connection: close\r\nConnection: X-Hop\r\n"} {
		up := startUpstream(t, respondWith("HTTP/1.1 200 OK\r\n"+lines+"X-Hop: 1\r\nContent-Length: 2\r\n\r\nok"))
		gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
		for _, request := range []string{charge("k", "x"), charge("k", "x"), post("/unprotected", "k", "x")} {
			if r := gw.send(request).expect(t, 200, ""); r.header.Get("X-Hop") != "" {
				t.Errorf("after %q, X-Hop is in the response\n%v", lines, r)
			}
		}
	}
}

func TestExposedHeaders(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 200 OK\r\nAccess-Control-Allow-Origin: https://shop.example\r\nAccess-Control-Expose-Headers: X-Own\r\nContent-Length: 2\r\n\r\nok"))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	for _, replayed := range []string{"false", "true"} {
		r := gw.send(charge("k", "x")).expect(t, 200, "").replayed(t, replayed)
		if got := strings.Join(r.header["Access-Control-Expose-Headers"], "; "); got != "X-Own; Idempotency-Replayed, Idempotency-Expires, Retry-After" {
			t.Fatalf("the exposed headers are %q", got)
		}
	}
	if lines := gw.record("k").Response.Headers; strings.Contains(strings.Join(func() (v []string) {
		for _, l := range lines {
			v = append(v, l.Value)
		}
		return
	}(), ","), "Idempotency") {
		t.Fatalf("the markers are stored: %v", lines)
	}
}

func TestEncodedResponseIsUnchanged(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: 3\r\n\r\n\x1f\x8b\x00"))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	for range 2 {
		r := gw.send(charge("k", "x")).expect(t, 200, "")
		if r.body != "\x1f\x8b\x00" || r.header.Get("Content-Encoding") != "gzip" {
			t.Fatalf("the body is %q", r.body)
		}
	}
	if strings.Contains(up.request(1), "Accept-Encoding") || strings.Contains(up.request(1), "User-Agent") {
		t.Fatalf("the gateway added a header:\n%s", up.request(1))
	}
}

// TestSpaceBeforeColon verifies that white space before the colon of a response header is removed (RFC 9112
// §5.1). Otherwise, the header would be lost.
func TestSpaceBeforeColon(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 201 Created\r\nLocation : /charges/7\r\nLink: <a>\r\nLink : <b>\r\nSet-Cookie : a=1\r\nContent-Length: 2\r\n\r\nok"))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	for _, replayed := range []string{"false", "true"} {
		r := gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, replayed)
		cookies := 1
		if replayed == "true" {
			cookies = 0
		}
		if r.header.Get("Location") != "/charges/7" || !slices.Equal(r.header["Link"], []string{"<a>", "<b>"}) || len(r.header["Set-Cookie"]) != cookies {
			t.Errorf("replayed %s: got\n%v", replayed, r)
		}
	}
}

// sendRaw sends a request and returns all bytes until the gateway closes the connection. It replaces values
// that differ each time: that of Date with "now", and that of Idempotency-Expires with "later". It removes
// generated request IDs.
func (gw *testGateway) sendRaw(text string) string {
	gw.t.Helper()
	c := gw.dial(strings.Replace(text, "\r\n\r\n", "\r\nConnection: close\r\n\r\n", 1))
	all, err := io.ReadAll(c)
	if err != nil {
		gw.t.Fatalf("after %q: %v", all, err)
	}
	raw := regexp.MustCompile(`Date: \w{3}, \d\d \w{3} 20(2[5-9]|[3-9]\d) [^\r]*`).ReplaceAllString(string(all), "Date: now")
	raw = withoutID(raw)
	return regexp.MustCompile(`(Idempotency-Expires): \d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z`).ReplaceAllString(raw, "$1: later")
}

// expectSame fails the test unless got and want are the same, except for the order of headers with different
// names.
func expectSame(t *testing.T, got, want string) {
	t.Helper()
	if diff := cmp.Diff(sortHeaders(want), sortHeaders(got)); diff != "" {
		t.Fatalf("on the wire (-want +got):\n%s", diff)
	}
}

// sortHeaders sorts the headers of HTTP/1 messages by name, and writes the names in canonical form. Headers
// with the same name keep their order.
func sortHeaders(raw string) string {
	parts := strings.Split(raw, "\r\n\r\n")
	for i, part := range parts[:len(parts)-1] {
		lines := strings.Split(part, "\r\n")
		for i, line := range lines[1:] {
			name, value, _ := strings.Cut(line, ":")
			lines[i+1] = textproto.CanonicalMIMEHeaderKey(name) + ":" + value
		}
		slices.SortStableFunc(lines[1:], func(a, b string) int {
			nameA, _, _ := strings.Cut(a, ":")
			nameB, _, _ := strings.Cut(b, ":")
			return strings.Compare(nameA, nameB)
		})
		parts[i] = strings.Join(lines, "\r\n")
	}
	return strings.Join(parts, "\r\n\r\n")
}

// TestRepeatedHeaders verifies that repeated headers keep their order and their exact values in the first
// response and in replays.
func TestRepeatedHeaders(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 201 Created\r\nx-request-ID: 7\r\nServer: pay/1\r\nETag: \"v1\"\r\nLink: <a>; rel=x\r\nContent-Length: 2\r\nX-Empty:\r\n"+
		"LOCATION: /charges/7\r\nContent-Type: text/plain\r\nlink: <b>; rel=y\r\nX-Request-Id: 6\r\nConnection: close\r\n\r\nok"))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	const head = "HTTP/1.1 201 Created\r\nX-Request-Id: 7\r\nX-Request-Id: 6\r\nServer: pay/1\r\nEtag: \"v1\"\r\nLink: <a>; rel=x\r\nLink: <b>; rel=y\r\n" +
		"X-Empty: \r\nLocation: /charges/7\r\nContent-Type: text/plain\r\n"
	for _, replayed := range []string{"false", "true", "true"} {
		expectSame(t, gw.sendRaw(charge("k", "x")), head+"Content-Length: 2\r\nIdempotency-Expires: later\r\nIdempotency-Replayed: "+replayed+"\r\nDate: now\r\nConnection: close\r\n\r\nok")
	}
	gw.expectRuns(1)
}

// TestFraming verifies the bytes of responses with different statuses and bodies.
func TestFraming(t *testing.T) {
	const markers = "Idempotency-Expires: later\r\nIdempotency-Replayed: "
	const end = "\r\nDate: now\r\nConnection: close\r\n\r\n"
	for sent, want := range map[string][2]string{ // status line and headers; length and body
		"HTTP/1.1 204 No Content\r\nX: 1\r\n\r\n":                                                                 {"HTTP/1.1 204 No Content\r\nX: 1\r\n", ""},
		"HTTP/1.1 205 Reset Content\r\nX: 1\r\nContent-Length: 0\r\n\r\n":                                         {"HTTP/1.1 205 Reset Content\r\nX: 1\r\n", "0 "},
		"HTTP/1.1 304 Not Modified\r\nETag: \"a\"\r\nContent-Length: 9\r\n\r\n":                                   {"HTTP/1.1 304 Not Modified\r\nETag: \"a\"\r\n", ""},
		"HTTP/1.1 303 See Other\r\nLocation: /x\r\nContent-Length: 0\r\n\r\n":                                     {"HTTP/1.1 303 See Other\r\nLocation: /x\r\n", "0 "},
		"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n":                                                            {"HTTP/1.1 200 OK\r\n", "0 "},
		"HTTP/1.1 200 OK\r\nX: 1\r\nTrailer: T\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\nT: 1\r\n\r\n": {"HTTP/1.1 200 OK\r\nX: 1\r\n", "2 ab"},
		"HTTP/1.1 200 OK\r\nX: 1\r\nContent-Length: 4\r\n\r\n\x00\xff\r\n":                                        {"HTTP/1.1 200 OK\r\nX: 1\r\n", "4 \x00\xff\r\n"},
		"HTTP/1.0 200 OK\r\nContent-Type: text/json\r\n\r\n[1]\r\n":                                               {"HTTP/1.1 200 OK\r\nContent-Type: text/json\r\n", "5 [1]\r\n"},
		"HTTP/1.1 299 Of Our Own\r\nX: 1\r\nContent-Length: 1\r\n\r\na":                                           {"HTTP/1.1 299 status code 299\r\nX: 1\r\n", "1 a"},
	} {
		up := startUpstream(t, respondWith(sent))
		gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
		for _, replayed := range []string{"false", "true", "true"} {
			length, body, has := strings.Cut(want[1], " ")
			if has {
				length = "Content-Length: " + length + "\r\n"
			}
			expectSame(t, gw.sendRaw(charge("k", "x")), want[0]+length+markers+replayed+end+body)
		}
		gw.expectRuns(1)
	}
}

func TestSetForwarded(t *testing.T) {
	for _, tc := range []struct {
		name   string
		peer   string
		host   string
		secure bool
		sent   http.Header
		want   http.Header
	}{
		{name: "no other proxy", peer: "192.0.2.1:99", host: "pay.example", want: http.Header{
			"X-Forwarded-For": {"192.0.2.1"}, "X-Forwarded-Host": {"pay.example"}, "X-Forwarded-Proto": {"http"}, "Forwarded": {"for=192.0.2.1;host=pay.example;proto=http"}}},
		{name: "IPv6, a port and TLS", peer: "[2001:db8::1]:99", host: "pay.example:8443", secure: true, want: http.Header{
			"X-Forwarded-For": {"2001:db8::1"}, "X-Forwarded-Host": {"pay.example:8443"}, "X-Forwarded-Proto": {"https"},
			"Forwarded": {`for="[2001:db8::1]";host="pay.example:8443";proto=https`}}},
		{name: "a zone", peer: "[fe80::1%eth0]:99", host: "[::1]:80", want: http.Header{
			"X-Forwarded-For": {"fe80::1%eth0"}, "X-Forwarded-Host": {"[::1]:80"}, "X-Forwarded-Proto": {"http"}, "Forwarded": {`for="[fe80::1]";host="[::1]:80";proto=http`}}},
		{name: "no address and no host", peer: "@", want: http.Header{
			"X-Forwarded-Host": {""}, "X-Forwarded-Proto": {"http"}, "Forwarded": {"for=unknown;proto=http"}}},
		{name: "proxies before us", peer: "192.0.2.1:99", host: "inner", sent: http.Header{
			"X-Forwarded-For": {"198.51.100.7, 10.0.0.1", "10.0.0.2"}, "X-Forwarded-Host": {"pay.example"}, "X-Forwarded-Proto": {"https"},
			"Forwarded": {`for=198.51.100.7;proto=https, for="_a\",b"`, "for=10.0.0.2"}}, want: http.Header{
			"X-Forwarded-For": {"198.51.100.7, 10.0.0.1, 10.0.0.2, 192.0.2.1"}, "X-Forwarded-Host": {"pay.example"}, "X-Forwarded-Proto": {"https"},
			"Forwarded": {`for=198.51.100.7;proto=https, for="_a\",b", for=10.0.0.2, for=192.0.2.1;proto=https`}}},
		{name: "a proxy that ends TLS", peer: "192.0.2.1:99", host: "shop", sent: http.Header{
			"X-Forwarded-For": {"198.51.100.7"}, "X-Forwarded-Proto": {"https"}}, want: http.Header{
			"X-Forwarded-For": {"198.51.100.7, 192.0.2.1"}, "X-Forwarded-Host": {"shop"}, "X-Forwarded-Proto": {"https"}}},
		{name: "a proxy that ends TLS on another port", peer: "192.0.2.1:99", host: "shop:8443", sent: http.Header{"X-Forwarded-Proto": {"https"}}, want: http.Header{
			"X-Forwarded-For": {"192.0.2.1"}, "X-Forwarded-Proto": {"https"}}},
		{name: "a proxy with X-Forwarded-Ssl", peer: "192.0.2.1:99", host: "shop", sent: http.Header{"X-Forwarded-Ssl": {"on"}}, want: http.Header{
			"X-Forwarded-For": {"192.0.2.1"}, "X-Forwarded-Host": {"shop"}}},
		{name: "a proxy with only Forwarded", peer: "192.0.2.1:99", host: "inner", sent: http.Header{
			"Forwarded": {`for=198.51.100.7;Host="shop:8443";proto=https`}}, want: http.Header{
			"X-Forwarded-For": {"192.0.2.1"},
			"Forwarded":       {`for=198.51.100.7;Host="shop:8443";proto=https, for=192.0.2.1;host="shop:8443";proto=https`}}},
		{name: "an address inside a host", peer: "192.0.2.1:99", host: "h", sent: http.Header{"Forwarded": {`host="h,for=10.0.0.1"`}}, want: http.Header{
			"X-Forwarded-For": {"192.0.2.1"}, "X-Forwarded-Proto": {"http"}, "Forwarded": {`host="h,for=10.0.0.1", for=192.0.2.1;host=h`}}},
		{name: "a client's proxy in front of the gateway's TLS", peer: "192.0.2.1:99", host: "shop", secure: true, sent: http.Header{
			"X-Forwarded-For": {"10.0.0.1"}}, want: http.Header{
			"X-Forwarded-For": {"10.0.0.1, 192.0.2.1"}, "X-Forwarded-Host": {"shop"}, "X-Forwarded-Proto": {"https"}}},
		{name: "an unclosed string", peer: "192.0.2.1:99", host: "h", sent: http.Header{"Forwarded": {`for="10.0.0.1`}}, want: http.Header{
			"X-Forwarded-For": {"192.0.2.1"}, "X-Forwarded-Host": {"h"}, "X-Forwarded-Proto": {"http"}, "Forwarded": {"for=192.0.2.1;host=h;proto=http"}}},
		{name: "a host in quotes", peer: "192.0.2.1:99", host: `a"\b`, want: http.Header{
			"X-Forwarded-For": {"192.0.2.1"}, "X-Forwarded-Host": {`a"\b`}, "X-Forwarded-Proto": {"http"}, "Forwarded": {`for=192.0.2.1;host="a\"\\b";proto=http`}}},
	} {
		in := &http.Request{RemoteAddr: tc.peer, Host: tc.host, Header: tc.sent.Clone()}
		if tc.secure {
			in.TLS = &tls.ConnectionState{}
		}
		out := http.Header{}
		upstream.SetForwarded(out, in)
		if len(out) != len(tc.want) {
			t.Errorf("%s: got %v", tc.name, out)
		}
		for name, lines := range tc.want {
			if strings.Join(out[name], "|") != strings.Join(lines, "|") {
				t.Errorf("%s: %s is %q, want %q", tc.name, name, out[name], lines)
			}
		}
		for name, lines := range tc.sent {
			if strings.Join(in.Header[name], "|") != strings.Join(lines, "|") {
				t.Errorf("%s: the client's %s was changed to %q", tc.name, name, in.Header[name])
			}
		}
	}
}

// TestForwardedHeaders verifies that the upstream receives the same headers for protected and other requests,
// and that a client cannot remove them with a Connection header.
func TestForwardedHeaders(t *testing.T) {
	up := startUpstream(t, respondWith(strings.Replace(created, "\r\n", "\r\nConnection: close\r\n", 1)))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	for i, path := range []string{"/charge", "/other"} {
		gw.send(post(path, "k", "x", "Forwarded: for=_hidden", "X-Forwarded-For: 10.0.0.9", "X-Forwarded-Proto: https",
			"Connection: Forwarded, X-Forwarded-For, X-Forwarded-Proto, X-Forwarded-Host")).expect(t, 201, "")
		for _, line := range []string{"Forwarded: for=_hidden, for=127.0.0.1", "X-Forwarded-For: 10.0.0.9, 127.0.0.1", "X-Forwarded-Proto: https", "X-Forwarded-Host: pay.example"} {
			if strings.Count(up.request(i+1), "\r\n"+line+"\r\n") != 1 {
				t.Errorf("%s: the upstream did not receive one %q:\n%s", path, line, up.request(i+1))
			}
		}
	}
}

// TestMethodOverrides verifies that a header that names another method cannot make an operation run
// unprotected or with another route's options.
func TestMethodOverrides(t *testing.T) {
	const put = "X-HTTP-Method-Override: PUT"
	up := startUpstream(t, respondWith(strings.Replace(created, "\r\n", "\r\nConnection: close\r\n", 1)))
	gw := startGateway(t, up, Deps{}, Route{Match: "PUT /order"}, Route{Match: "/charge"}, Route{Match: "/tunnel"}, Route{Match: "PUT /tunnel", Key: "off"}, Route{Match: "DELETE /free", Key: "off"})
	get := func(path string, more ...string) string {
		return strings.Replace(post(path, "k", "", more...), "POST", "GET", 1)
	}
	for name, request := range map[string]string{
		"no route takes POST":          post("/order", "k", "x", put),
		"in another case":              post("/order", "k", "x", "x-http-method-override:  put "),
		"underscores":                  post("/order", "k", "x", "X_HTTP_Method_Override: PUT"),
		"another name":                 post("/order", "k", "x", "X-HTTP-Method: PUT"),
		"a third name":                 post("/order", "k", "x", "X-Method-Override: PUT"),
		"the second of two lines":      post("/order", "k", "x", "X-Method-Override: LOCK", "X-Method-Override: PUT"),
		"the first of a list":          post("/order", "k", "x", "X-HTTP-Method-Override: PUT, LOCK"),
		"the last of a list":           post("/order", "k", "x", "X-HTTP-Method-Override: LOCK ,put"),
		"an ambiguous path":            post("//order", "k", "x", put),
		"GET as a protected operation": get("/charge", "X-HTTP-Method-Override: POST"),
	} {
		if got := gw.send(request); got.status != 400 || !got.hasCode(onced.CodeInvalidRequest) {
			t.Errorf("%s: got\n%v", name, got)
		}
	}
	gw.expectRuns(0)
	gw.send(post("/free", "k", "x", "X-HTTP-Method-Override: DELETE")).expect(t, 201, "") // the route is not protected
	gw.send(post("/order", "k", "x", "X-HTTP-Method-Override: POST")).expect(t, 201, "")  // the request's own method
	gw.send(post("/tunnel", "k", "x", put)).expect(t, 201, "").replayed(t, "false")       // protected as a POST
	gw.send(post("/tunnel", "k", "x", put)).expect(t, 201, "").replayed(t, "true")
	gw.send(post("/tunnel", "k", "x")).expect(t, 409, onced.CodeConflict)                       // a different fingerprint
	gw.send(charge("p", "x", "X-HTTP-Method-Override: PATCH")).expect(t, 201, "")               // the same route takes both methods
	gw.send(charge("p", "x", "X-HTTP-Method-Override: GET")).expect(t, 409, onced.CodeConflict) // a different fingerprint
	gw.expectRuns(4)
}

// TestProbeWithoutOverrides verifies that a lookup does not have the headers that name another method or URL.
func TestProbeWithoutOverrides(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 500 Internal Server Error\r\nContent-Length: 2\r\n\r\nno"))
	gw := startGateway(t, up, Deps{}, Route{Match: "/charge", OnUnknown: "probe", Probe: "GET /charges?key={key}"})
	for range 2 {
		gw.send(charge("k", "x", "X-HTTP-Method-Override: PATCH", "X-Original-URL: /charge", "X-Script-Name: /api"))
	}
	if gw.expectRuns(2); strings.Contains(up.request(2), "Override") || strings.Contains(up.request(2), "Original") || !strings.Contains(up.request(2), "X-Script-Name: /api") || !strings.HasPrefix(up.request(2), "GET /charges?key=k ") {
		t.Fatalf("the lookup was\n%s", up.request(2))
	}
}

// TestURLOverrides verifies the same for headers that name another URL.
func TestURLOverrides(t *testing.T) {
	up := startUpstream(t, respondWith(strings.Replace(created, "\r\n", "\r\nConnection: close\r\n", 1)))
	gw := startGateway(t, up, Deps{}, Route{Match: "/charge"}, Route{Match: "PUT /order"}, Route{Match: "/pay/{id}"}, Route{Match: "/free", Key: "off"})
	for name, request := range map[string]string{
		"a path":                        post("/ping", "", "x", "X-Original-URL: /charge"),
		"another name":                  post("/ping", "", "x", "X-Rewrite-URL: /charge"),
		"underscores":                   post("/ping", "", "x", "x_original_url: /charge"),
		"a query":                       post("/ping", "", "x", "X-Original-URL: /charge?amount=5"),
		"an absolute URL":               post("/ping", "", "x", "X-Original-URL: https://pay.example:8443/charge?x=http://h/"),
		"no scheme":                     post("/ping", "", "x", "X-Original-URL: //pay.example/charge"),
		"no slash":                      post("/ping", "", "x", "X-Original-URL: charge"),
		"an ambiguous path":             post("/ping", "", "x", "X-Original-URL: /x/..%2fcharge"),
		"the second of two lines":       post("/ping", "", "x", "X-Original-URL: /pong", "X-Original-URL: /charge"),
		"the second of two headers":     post("/ping", "", "x", "X-Original-URL: /pong", "X-Rewrite-URL: /charge"),
		"a header and a method":         post("/ping", "", "x", "X-Original-URL: /order", "X-HTTP-Method: PUT"),
		"a header with a method":        post("/ping", "", "x", "X-Original-URL: /order?_method=PUT"),
		"a header and a method for GET": strings.Replace(post("/ping", "", "", "X-Original-URL: /charge", "X-HTTP-Method: POST"), "POST", "GET", 1),
		"a route that is off":           post("/free", "", "x", "X-Original-URL: /charge"),
		"another protected route":       post("/charge", "k", "x", "X-Original-URL: /pay/1"),
		"the gateway's own":             post("/ping", "", "x", "X-Original-URL: /.onced/operations/k"),
		"a prefix to remove":            post("/x/charge", "", "x", "Script_Name: /x"),
		"a prefix within the path":      post("/x/y/charge", "", "x", "SCRIPT_NAME: /y"),
		"a prefix with a slash":         post("/x/charge", "", "x", "X-Script-Name: /x/"),
		"a prefix that is escaped":      post("/%78/charge", "", "x", "X-Forwarded-Prefix: /x"),
		"a parameter":                   post("/order?_method=put", "", "x"),
		"a parameter, escaped":          post("/order?a=1&%5Fmethod=%50UT", "", "x"),
		"a parameter as PHP reads it":   post("/order?.method=PUT", "", "x"),
		"a parameter as .NET reads it":  post("/order?x-http-method-override=PUT", "", "x"),
	} {
		if got := gw.send(request); got.status != 400 || !got.hasCode(onced.CodeInvalidRequest) {
			t.Errorf("%s: got\n%v", name, got)
		}
	}
	gw.expectRuns(0)
	gw.send(post("/ping", "", "x", "X-Original-URL: /pong")).expect(t, 201, "")
	gw.send(post("/ping", "", "x", "X-Original-URL: /order")).expect(t, 201, "") // only PUT is protected
	gw.send(post("/ping?_method=PUT", "", "x")).expect(t, 201, "")
	gw.send(post("/charge", "k", "x", "X-Original-URL: https://pay.example/charge", "X-Forwarded-Prefix: /api")).expect(t, 201, "").replayed(t, "false")
	gw.send(post("/charge", "k", "x")).expect(t, 201, "").replayed(t, "true") // the headers name the request's own URL
	gw.send(post("/pay/1", "p", "x", "X-Original-URL: /pay/2")).expect(t, 201, "").replayed(t, "false")
	gw.send(post("/pay/1", "p", "x", "X-Original-URL: /pay/2")).expect(t, 201, "").replayed(t, "true")
	gw.send(post("/pay/1", "p", "x")).expect(t, 409, onced.CodeConflict)
	gw.send(post("/pay/1", "p", "x", "X-Original-URL: /pay/3")).expect(t, 409, onced.CodeConflict)
	gw.expectRuns(5)
}

func TestTooManyOverrides(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "/charge"})
	for _, header := range []string{
		"X-HTTP-Method-Override: " + strings.Repeat("PATCH,", 4+1),
		strings.Repeat("X-Original-URL: /x\r\n", 4) + "X-Script-Name: /y",
	} {
		gw.send(post("/ping", "", "x", header)).expect(t, 400, onced.CodeInvalidRequest)
	}
	gw.expectRuns(0)
}
