package gateway

import (
	"bytes"
	"compress/gzip"
	"compress/zlib"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/stored"
)

// TestReplayDecodesBody verifies that a replay is decoded for a client that does not accept the stored
// encoding, and unchanged for others.
func TestReplayDecodesBody(t *testing.T) {
	text := strings.Repeat(`{"charge":7}`, 20)
	for _, coding := range []string{"gzip", "deflate", "deflate, gzip"} {
		t.Run(coding, func(t *testing.T) {
			body := encode(t, text, strings.Split(coding, ", ")...)
			up := startUpstream(t, respondWith("HTTP/1.1 201 Created\r\nContent-Type: application/json\r\nContent-Encoding: "+coding+"\r\nETag: \"v1\"\r\nDigest: sha-256=x\r\n"+
				"Content-Digest: sha-256=:x:\r\nRepr-Digest: sha-256=:x:\r\nContent-MD5: x\r\nAccept-Ranges: bytes\r\nVary: Origin\r\nLast-Modified: Mon, 01 Jan 2001 00:00:00 GMT\r\n"+
				fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(body), body)))
			gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
			encoded := "HTTP/1.1 201 Created\r\nContent-Type: application/json\r\nContent-Encoding: " + coding + "\r\nETag: \"v1\"\r\nDigest: sha-256=x\r\n" +
				"Content-Digest: sha-256=:x:\r\nRepr-Digest: sha-256=:x:\r\nContent-MD5: x\r\nAccept-Ranges: bytes\r\nVary: Origin\r\nLast-Modified: Mon, 01 Jan 2001 00:00:00 GMT\r\n"
			decoded := "HTTP/1.1 201 Created\r\nContent-Type: application/json\r\nETag: W/\"v1\"\r\nVary: Origin\r\nLast-Modified: Mon, 01 Jan 2001 00:00:00 GMT\r\n"
			rest := func(length int, replayed, vary string) string {
				return fmt.Sprintf("Content-Length: %d\r\nIdempotency-Expires: later\r\nIdempotency-Replayed: %s\r\n%sDate: now\r\nConnection: close\r\n\r\n", length, replayed, vary)
			}
			expectSame(t, gw.sendRaw(charge("k", "x", "Accept-Encoding: "+coding)), encoded+rest(len(body), "false", "")+body)
			for _, accept := range []string{"Accept-Encoding: " + coding, "Accept-Encoding: *;q=0.1", "Accept-Encoding: *;q=0", "Accept-Encoding: gzip;q=0, identity;q=0"} {
				expectSame(t, gw.sendRaw(charge("k", "x", accept)), encoded+rest(len(body), "true", "")+body)
			}
			for _, accept := range []string{"X-No-Accept-Encoding: like plain curl", "Accept-Encoding: identity", "Accept-Encoding:", "Accept-Encoding: unheard-of", "Accept-Encoding: *, gzip;q=0, deflate;q=0, br;q=0, zstd;q=0"} {
				expectSame(t, gw.sendRaw(charge("k", "x", accept)), decoded+rest(len(text), "true", "Vary: Accept-Encoding\r\n")+text)
			}
			gw.expectRuns(1)
		})
	}
}

const maxStored = 8 << 20 // the largest max_response

// TestReplayKeepsEncoding verifies that a body that cannot be decoded, or that is too large, is replayed as
// it was stored.
func TestReplayKeepsEncoding(t *testing.T) {
	for name, response := range map[string][2]string{ // coding and body
		"unknown": {"sdch", "x"}, "invalid": {"gzip", "plain"}, "truncated": {"gzip", encode(t, "text", "gzip")[:20]},
		"too large": {"gzip", encode(t, strings.Repeat("x", maxStored+1), "gzip")}, "empty": {"gzip", ""},
	} {
		t.Run(name, func(t *testing.T) {
			up := startUpstream(t, respondWith(fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Encoding: %s\r\nETag: \"v1\"\r\nContent-Length: %d\r\n\r\n%s", response[0], len(response[1]), response[1])))
			gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
			for _, replayed := range []string{"false", "true"} {
				r := gw.send(charge("k", "x", "Accept-Encoding: identity")).expect(t, 200, "").replayed(t, replayed)
				if r.body != response[1] || r.header.Get("Content-Encoding") != response[0] || r.header.Get("Etag") != `"v1"` || r.bodyErr != nil {
					t.Fatalf("got\n%v", r)
				}
			}
			gw.expectRuns(1)
		})
	}
	// The largest body that is decoded, and partial content, which cannot be decoded.
	largest := encode(t, strings.Repeat("x", maxStored), "gzip")
	up := startUpstream(t, respondWith(fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: %d\r\n\r\n%s", len(largest), largest)))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	gw.send(charge("k", "x")).expect(t, 200, "")
	if r := gw.send(charge("k", "x", "Accept-Encoding: br")).expect(t, 200, ""); len(r.body) != maxStored {
		t.Fatalf("%d bytes", len(r.body))
	}
	part := encode(t, "text", "gzip")
	up = startUpstream(t, respondWith(fmt.Sprintf("HTTP/1.1 206 Partial Content\r\nContent-Encoding: gzip\r\nContent-Range: bytes 0-27/100\r\nContent-Length: %d\r\n\r\n%s", len(part), part)))
	gw = startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	for range 2 {
		if r := gw.send(charge("k", "x", "Accept-Encoding:")).expect(t, 206, ""); r.body != part {
			t.Fatalf("got\n%v", r)
		}
	}
}

// TestEncodedRequests verifies that gzip and deflate bodies are compared by content and others byte by byte,
// and that they are forwarded as they were sent.
func TestEncodedRequests(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	send := func(key, coding, body string) reply {
		sent := encode(t, body, strings.Split(coding, ", ")...)
		return gw.send(charge(key, sent, "Content-Type: application/json", "Content-Encoding: "+coding))
	}
	send("k", "identity", `{"a":1}`).expect(t, 201, "").replayed(t, "false")
	for _, coding := range []string{"gzip", "deflate", "deflate, gzip"} {
		send("k", coding, `{ "a": 1 }`).expect(t, 201, "").replayed(t, "true")
		send("k", coding, `{"a":2}`).expect(t, 409, "")
	}
	send("k", "identity", "not compressed").expect(t, 409, "")
	gw.send(charge("k", "not compressed", "Content-Type: application/json", "Content-Encoding: gzip")).expect(t, 409, onced.CodeConflict)
	gw.expectRuns(1)
	for i, coding := range []string{"br", "zstd", "br, gzip"} {
		key := fmt.Sprint("other", i)
		send(key, coding, `{"a":1}`).expect(t, 201, "").replayed(t, "false")
		send(key, coding, `{"a":1}`).expect(t, 201, "").replayed(t, "true")
		send(key, coding, `{"a":2}`).expect(t, 409, "")
		gw.expectRuns(i + 2)
		if got := up.request(i + 2); !strings.HasSuffix(got, encode(t, `{"a":1}`, strings.Split(coding, ", ")...)) {
			t.Errorf("%s: the body has changed:\n%q", coding, got)
		}
	}
}

// TestDecodeBodyMemory verifies that a small body cannot make the gateway allocate much more memory than the
// route allows for a request.
func TestDecodeBodyMemory(t *testing.T) {
	const limit = 1 << 20
	zeros := strings.Repeat("\x00", 16*limit)
	for _, tc := range []struct{ coding, body string }{
		{"br", "\xcf\xff\xff\x7f\x00\x24\x00\xe2\xb1\x40\x72\xef\xff\x07"}, // 16 MiB in one step
		{"gzip", encode(t, zeros, "gzip")},
		{"gzip, gzip, gzip, gzip", encode(t, zeros, "gzip", "gzip", "gzip", "gzip")},
		{"br, gzip", encode(t, "\xcf\xff\xff\x7f\x00\x24\x00\xe2\xb1\x40\x72\xef\xff\x07", "gzip")},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		decodeBody(http.Header{"Content-Encoding": {tc.coding}}, []byte(tc.body), limit)
		runtime.ReadMemStats(&after)
		if took := after.TotalAlloc - before.TotalAlloc; took > 5*limit {
			t.Errorf("%s: %d bytes allocated %d bytes", tc.coding, len(tc.body), took)
		}
	}
}

// encode compresses text with gzip or deflate, or with several codings in order. Other codings only add a
// byte, because the gateway does not decode them in requests.
func encode(t *testing.T, text string, codings ...string) string {
	t.Helper()
	for _, coding := range codings {
		var b bytes.Buffer
		var w io.WriteCloser
		switch coding {
		case "gzip":
			w = gzip.NewWriter(&b)
		case "deflate":
			w = zlib.NewWriter(&b)
		case "identity":
			continue
		default:
			text = "\x00" + text
			continue
		}
		io.WriteString(w, text)
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		text = b.String()
	}
	return text
}

// TestRealtimeReplays verifies the bodies of replays under the realtime contract. First responses do not
// change.
func TestRealtimeReplays(t *testing.T) {
	const validated = "ETag: \"v1\"\r\nLast-Modified: now\r\nContent-MD5: x\r\nDigest: sha-256=x\r\nContent-Digest: sha-256=:x=:\r\nRepr-Digest: sha-256=:x=:\r\n"
	jsonType := "Content-Type: application/json\r\n"
	for name, tc := range map[string]struct {
		head, body string
		want       string // "" means no change
	}{
		"an object":              {jsonType, "{ \"id\": 9007199254740993,\n \"amount\": 1.50 }\n", "{\"replayed\":true, \"id\": 9007199254740993,\n \"amount\": 1.50 }\n"},
		"an empty object":        {jsonType, "{}", `{"replayed":true}`},
		"an existing member":     {jsonType, `{"a":1,"replayed":false,"b":2}`, `{"a":1,"replayed":true,"b":2}`},
		"already true":           {jsonType, `{"a":1,"replayed":true}`, ""},
		"a nested member":        {jsonType, `{"a":{"replayed":false}}`, `{"replayed":true,"a":{"replayed":false}}`},
		"hal+json":               {"Content-Type: application/hal+json; charset=utf-8\r\n", `{"a":1}`, `{"replayed":true,"a":1}`},
		"no type":                {"", `{"a":1}`, `{"replayed":true,"a":1}`},
		"gzip":                   {jsonType + "Content-Encoding: gzip\r\n", encode(t, `{"a":1}`, "gzip"), `{"replayed":true,"a":1}`},
		"deflate":                {jsonType + "Content-Encoding: deflate\r\n", encode(t, `{"a":1}`, "deflate"), `{"replayed":true,"a":1}`},
		"two codings":            {jsonType + "Content-Encoding: deflate\r\nContent-Encoding: gzip\r\n", encode(t, `{"a":1}`, "deflate", "gzip"), `{"replayed":true,"a":1}`},
		"invalid gzip":           {jsonType + "Content-Encoding: gzip\r\n", `{"a":1}`, ""},
		"truncated gzip":         {jsonType + "Content-Encoding: gzip\r\n", encode(t, `{"a":1}`, "gzip")[:20], ""},
		"gzip without an object": {jsonType + "Content-Encoding: gzip\r\n", encode(t, `[1]`, "gzip"), ""},
		"an unknown coding":      {jsonType + "Content-Encoding: snappy\r\n", `{"a":1}`, ""},
		"an array":               {jsonType, `[{"a":1}]`, ""},
		"a string":               {jsonType, `"{}"`, ""},
		"broken JSON":            {jsonType, `{"a":1,}`, ""},
		"an empty body":          {jsonType, "", ""},
		"text":                   {"Content-Type: text/plain\r\n", `{"a":1}`, ""},
		"two types":              {jsonType + "Content-Type: text/plain\r\n", `{"a":1}`, ""},
		"too large when decoded": {jsonType + "Content-Encoding: gzip\r\n", encode(t, `{"a":"`+strings.Repeat("x", contract.MaxEdited)+`"}`, "gzip"), ""},
		"larger than a window":   {jsonType, `{"a":"` + strings.Repeat("x", 100_000) + `"}`, `{"replayed":true,"a":"` + strings.Repeat("x", 100_000) + `"}`},
	} {
		t.Run(name, func(t *testing.T) {
			text := fmt.Sprintf("HTTP/1.1 201 Created\r\n%s%sContent-Length: %d\r\n\r\n%s", tc.head, validated, len(tc.body), tc.body)
			gw := startGateway(t, startUpstream(t, respondWith(text)), Deps{}, Route{Match: "POST /charge", Contract: "realtime"})
			first := gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
			if first.body != tc.body || first.header.Get("Etag") != `"v1"` {
				t.Fatalf("the first response has changed:\n%v", first)
			}
			again := gw.send(charge("k", "x", "Accept-Encoding: gzip, deflate")).expect(t, 201, "").replayed(t, "true")
			want, edited := tc.want, tc.want != ""
			if !edited {
				want = tc.body
			}
			if again.body != want {
				t.Fatalf("the replay is %.200q, want %.200q", again.body, want)
			}
			for _, name := range []string{"Etag", "Last-Modified", "Content-Md5", "Digest", "Content-Digest", "Repr-Digest"} {
				if _, there := again.header[name]; there == edited {
					t.Errorf("%s is in the replay: %v", name, there)
				}
			}
			if coding := again.header.Values("Content-Encoding"); (len(coding) > 0) != (!edited && len(first.header.Values("Content-Encoding")) > 0) {
				t.Errorf("the replay has the encoding %q", coding)
			}
			gw.expectRuns(1)
		})
	}
}

func TestRealtimeContract(t *testing.T) {
	start := func(t *testing.T, status string) *testGateway {
		s := &scenarioRun{}
		up := startUpstream(t, func(n int, r *http.Request, c net.Conn) bool {
			if n == 1 && status != "" {
				r.Header.Set("X-Status", status)
			}
			return s.upstreamScript()(n, r, c)
		})
		return startGateway(t, up, Deps{}, Route{Match: "POST /charge", Contract: "realtime"})
	}
	t.Run("a new key runs", func(t *testing.T) {
		gw := start(t, "")
		if got := gw.send(charge("k", "x")).expect(t, 201, ""); strings.Contains(got.body, "replayed") {
			t.Fatalf("the first response is %q", got.body)
		}
		gw.expectRuns(1)
	})
	t.Run("same key and payload replays", func(t *testing.T) {
		gw := start(t, "")
		gw.send(charge("k", "x"))
		if got := gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true"); got.body != `{"replayed":true,"charge":7}` {
			t.Fatalf("the headers of the replay are %q", got.body)
		}
		gw.expectRuns(1)
	})
	t.Run("another payload conflicts", func(t *testing.T) {
		gw := start(t, "")
		gw.send(charge("k", "x"))
		gw.send(charge("k", "y")).expect(t, 409, onced.CodeConflict)
		gw.expectRuns(1)
	})
	t.Run("the operation is running", func(t *testing.T) {
		s := &scenarioRun{received: make(chan struct{}, 1), end: make(chan struct{})}
		defer close(s.end)
		s.testGateway = startGateway(t, startUpstream(t, s.upstreamScript()), Deps{}, Route{Match: "POST /charge", Contract: "realtime"})
		s.dial(charge("k", "x", "X-Status: none"))
		<-s.received
		if got := s.send(charge("k", "x")).expect(t, 409, onced.CodeRequestInProgress); got.header.Get("Retry-After") != "1" {
			t.Fatalf("Retry-After is %q", got.header.Get("Retry-After"))
		}
		s.expectRuns(1)
	})
	t.Run("a missing key is refused", func(t *testing.T) {
		gw := start(t, "")
		gw.send(charge("", "x")).expect(t, 400, onced.CodeKeyRequired)
		gw.expectRuns(0)
	})
	t.Run("191 bytes", func(t *testing.T) {
		gw := start(t, "")
		gw.send(charge(strings.Repeat("k", 191), "x")).expect(t, 201, "")
		gw.send(charge(strings.Repeat("k", 192), "x")).expect(t, 400, onced.CodeKeyInvalid)
		gw.expectRuns(1)
	})
	t.Run("30 days", func(t *testing.T) {
		gw := start(t, "")
		gw.send(charge("k", "x")).expect(t, 201, "")
		gw.keeper.clockAhead.Store((30*24*time.Hour - time.Minute).Milliseconds())
		gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
		gw.keeper.clockAhead.Store((30*24*time.Hour + time.Minute).Milliseconds())
		gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
		gw.expectRuns(2)
	})
	for _, failed := range []string{"400", "404", "409", "422", "429", "499", "500", "502", "503"} {
		t.Run("a "+failed+" is not stored", func(t *testing.T) {
			gw := start(t, failed)
			if got := gw.send(charge("k", "x")).replayed(t, "false"); fmt.Sprint(got.status) != failed || got.body != `{"n":1}` {
				t.Fatalf("got %v", got)
			}
			gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
			gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
			gw.expectRuns(2)
		})
	}
	for _, kept := range []string{"200", "204", "303"} {
		t.Run("a "+kept+" is stored", func(t *testing.T) {
			gw := start(t, kept)
			gw.send(charge("k", "x")).replayed(t, "false")
			if got := gw.send(charge("k", "x")).replayed(t, "true"); fmt.Sprint(got.status) != kept {
				t.Fatalf("got %v", got)
			}
			gw.expectRuns(1)
		})
	}
	t.Run("an unknown outcome is not stored", func(t *testing.T) {
		gw := start(t, "close")
		gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
		gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
		gw.expectRuns(2)
	})
}

// TestReplayOfResolvedOperation verifies that duplicates receive the response with which an operator has
// settled an unknown operation.
func TestReplayOfResolvedOperation(t *testing.T) {
	up := startUpstream(t, func(n int, _ *http.Request, c net.Conn) bool {
		if n > 2 {
			io.WriteString(c, created)
		}
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	resolve := func(key string, response *onced.Response) {
		t.Helper()
		gw.send(charge(key, "x")).expect(t, 504, onced.CodeOutcomeUnknown)
		request := onced.ResolveRequest{ID: onced.ID{Tenant: "acme", Key: onced.Key(key)}, Response: response, Reason: "checked the ledger"}
		if _, err := gw.keeper.Resolve(t.Context(), request); err != nil {
			t.Fatal(err)
		}
	}
	resolve("done", &onced.Response{Status: 201, Body: []byte("from the ledger"), Headers: []onced.Header{
		{Name: "location", Value: "/charges/9"}, {Name: "Set-Cookie", Value: "a=1"}, {Name: "Connection", Value: "X-Hop"}, {Name: "X-Hop", Value: "1"},
		{Name: "Content-Length", Value: "3"}, {Name: "Transfer-Encoding", Value: "chunked"}, {Name: "Idempotency-Replayed", Value: "false"},
	}})
	resolve("free", nil)
	r := gw.send(charge("done", "x")).expect(t, 201, "").replayed(t, "true")
	if r.body != "from the ledger" || r.header.Get("Location") != "/charges/9" || r.header.Get("Set-Cookie") != "" || r.header.Get("X-Hop") != "" {
		t.Fatalf("the replay is\n%v", r)
	}
	gw.expectRuns(2)
	gw.send(charge("free", "x")).expect(t, 201, "").replayed(t, "false")
	gw.send(charge("free", "x")).expect(t, 201, "").replayed(t, "true")
	gw.expectRuns(3)
}

// TestReplaysStayWithTheirAccount verifies that each account receives its own response. Without an account, a
// client does not learn whether a key exists.
func TestReplaysStayWithTheirAccount(t *testing.T) {
	up := startUpstream(t, func(n int, r *http.Request, c net.Conn) bool {
		body := fmt.Sprintf("run %d of %s", n, r.Header.Get("X-Account"))
		fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	request := func(lines ...string) string {
		return "POST /charge HTTP/1.1\r\nHost: h\r\nIdempotency-Key: k\r\n" + strings.Join(append(lines, "Content-Length: 0"), "\r\n") + "\r\n\r\n"
	}
	for _, replayed := range []string{"false", "true"} {
		for i, account := range []string{"two", "one"} {
			want := fmt.Sprintf("run %d of %s", i+1, account)
			if r := gw.send(request("X-Account: "+account)).expect(t, 200, "").replayed(t, replayed); r.body != want {
				t.Fatalf("%s received %q, want %q", account, r.body, want)
			}
		}
	}
	used := gw.send(request()).expect(t, 401, onced.CodeUnauthenticated).replayed(t, "")
	unused := gw.send(strings.Replace(request(), "Key: k", "Key: unused", 1)).expect(t, 401, onced.CodeUnauthenticated)
	if used.body != unused.body {
		t.Fatalf("the response without an account depends on whether the key exists:\n%v\n%v", used, unused)
	}
	gw.expectRuns(2)
}

// TestStoreNothing verifies that no part of a response is stored if the route does not store it.
func TestStoreNothing(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 200 OK\r\nX-Api-Key: secret\r\nContent-Length: 6\r\n\r\nsecret"))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", Store: []string{}})
	if r := gw.send(charge("k", "x")).expect(t, 200, "").replayed(t, "false"); r.body != "secret" {
		t.Fatalf("the first response is\n%v", r)
	}
	rec := gw.record("k")
	if rec.State != onced.StateCompleted || rec.Response == nil || !rec.Response.BodyOmitted || len(rec.Response.Body) > 0 || len(rec.Response.Headers) > 0 {
		t.Fatalf("the record is %+v with %+v", rec, rec.Response)
	}
	gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept)
	gw.expectRuns(1)
}

// TestErasedWebhook verifies that a repeated delivery of an erased event gets 200 and does not run.
func TestErasedWebhook(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{}, webhookRoute("retry"))
	gw.send(charge("k", "x")).expect(t, 201, "")
	if err := gw.keeper.EraseAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	if again := gw.send(charge("k", "x")).expect(t, 200, ""); len(again.body) > 0 {
		t.Errorf("the second delivery got\n%v", again)
	}
	gw.expectRuns(1)
}

// TestErasedRecordOfAnotherIssuer covers the comparisons that the gateway makes itself, because the record is in another tenant.
func TestErasedRecordOfAnotherIssuer(t *testing.T) {
	p := newProvider(t)
	start := func(issuers ...string) *testGateway {
		c := p.config(issuers...)
		c.Routes = []Route{payOnce}
		return startGatewayWith(t, p.up, c, Deps{Keeper: p.keeper})
	}
	start(customDomain).send(post("/orders/7/pay", "a", "x", p.token(customDomain, "alice"))).expect(t, 201, "")
	if err := p.keeper.EraseAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	gw, token := start(domain, customDomain), p.token(domain, "alice")
	gw.send(post("/orders/7/pay", "b", "x", token)).expect(t, 409, onced.CodeGuardDone)
	gw.send(post("/orders/7/pay", "a", "x", token)).expect(t, 409, onced.CodeResponseNotKept)
	gw.send(post("/orders/7/pay", "a", "y", token)).expect(t, 409, onced.CodeConflict)
	gw.expectRuns(1)
}

const plantedCard = "4242424242424242"

// withCard returns a response that has plantedCard in a header and in its body.
func withCard(status, headers string, copies int) string {
	body := strings.Repeat(plantedCard, copies)
	return fmt.Sprintf("HTTP/1.1 %s\r\n%sX-Card: %s\r\nContent-Length: %d\r\n\r\n%s", status, headers, plantedCard, len(body), body)
}

// expectNoCard fails the test if plantedCard is in any record, including the internal ones.
func (gw *testGateway) expectNoCard() {
	gw.t.Helper()
	scope := stored.InternalScope
	for _, list := range []onced.ListRequest{{Tenant: "acme"}, {Tenant: "acme", Scope: &scope}} {
		page, err := gw.keeper.List(gw.t.Context(), list)
		if err != nil {
			gw.t.Fatal(err)
		}
		for _, listed := range page.Records {
			rec, _ := gw.keeper.Get(gw.t.Context(), onced.GetRequest{ID: listed.ID})
			if r := rec.Response; r != nil && (strings.Contains(fmt.Sprint(r.Headers), plantedCard) || len(r.Body) > 0 || r.Reference != "") {
				gw.t.Errorf("the record %s has content: %.200v", rec.Key, *r)
			}
		}
	}
}

func TestOmitResponse(t *testing.T) {
	events := "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nX-Card: " + plantedCard + "\r\nTransfer-Encoding: chunked\r\n\r\n10\r\n" + plantedCard + "\r\n0\r\n\r\n"
	for _, c := range []struct {
		name, response string
		route          Route
		headers        []string
		status, copies int
	}{
		{name: "small", response: withCard("201 Created", "Location: /cards/"+plantedCard+"\r\n", 1), status: 201, copies: 1},
		{name: "error", response: withCard("402 Payment Required", "", 1), status: 402, copies: 1},
		{name: "large", response: withCard("201 Created", "", 1000), status: 201, copies: 1000},
		{name: "events", response: events, status: 200, copies: 1},
		{name: "async", response: withCard("201 Created", "", 1), headers: []string{"Prefer: respond-async"}, status: 201, copies: 1},
		{name: "redirect as the result", response: withCard("307 Moved", "Location: /"+plantedCard+"\r\n", 1), route: Route{Store: []string{"307"}}, status: 307, copies: 1},
		{name: "observed", response: withCard("201 Created", "", 1), route: Route{Mode: "observe"}, status: 201, copies: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			c.route.Match, c.route.MaxResponse, c.route.OmitResponse = "POST /charge", "1KiB", true
			config := Config{Tenant: "header:X-Account", Blobs: &routes.Blobs{Dir: dir}, Routes: []Route{c.route}}
			gw := startGatewayWith(t, startUpstream(t, respondWith(c.response)), config, Deps{})
			first := gw.send(charge("k", "x", c.headers...)).expect(t, c.status, "")
			if first.body != strings.Repeat(plantedCard, c.copies) || first.header.Get("X-Card") != plantedCard {
				t.Errorf("the first caller got %.300v", first)
			}
			if c.route.Mode == "observe" {
				if err := gw.g.Drain(t.Context()); err != nil { // waits for the record
					t.Fatal(err)
				}
				config.Routes[0].Mode = ""
				gw = startGatewayWith(t, gw.upstream, config, Deps{Keeper: gw.keeper})
			}
			again := gw.send(charge("k", "x", c.headers...)).expect(t, 409, onced.CodeResponseNotKept)
			if !strings.Contains(again.body, fmt.Sprintf(`"original_status":%d`, c.status)) || !strings.Contains(again.body, `"retry":"stop"`) {
				t.Errorf("the retry got %v", again)
			}
			if blobs := blobFiles(t, dir); len(blobs) > 0 || strings.Contains(gw.upstream.request(1), "respond-async") {
				t.Errorf("the blobs are %v, and the service got\n%s", blobs, gw.upstream.request(1))
			}
			gw.expectRuns(1)
			gw.expectNoCard()
		})
	}
}

func TestOmitResponseOfLookup(t *testing.T) {
	up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		if r.Method == http.MethodGet && r.URL.Query().Get("key") == "k" {
			io.WriteString(c, withCard("200 OK", "Onced-Original-Status: 201\r\n", 1))
		} else if r.Method == http.MethodGet {
			io.WriteString(c, withCard("404 Not Found", "Onced-Outcome: not-executed\r\n", 0))
		}
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", OmitResponse: true, OnUnknown: "probe", Probe: "GET /charges?key={key}"})
	gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
	gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept)
	if rec := gw.record("k"); rec.Response.Status != 201 {
		t.Errorf("the stored response is %+v", rec.Response)
	}
	gw.expectNoCard()
}

// TestOmitResponseOfRedirect verifies that a retry is never told that an operation is done which was only redirected.
func TestOmitResponseOfRedirect(t *testing.T) {
	for _, scope := range []string{"account", "route"} {
		up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
			if r.URL.Path == "/old" {
				io.WriteString(c, withCard("307 Moved", "Location: /new\r\n", 1))
			} else {
				io.WriteString(c, withCard("201 Created", "", 1))
			}
			return false
		})
		gw := startGateway(t, up, Deps{}, Route{Match: "POST /{path}", OmitResponse: true, Scope: scope})
		gw.send(post("/old", "k", "x")).expect(t, 307, "")
		gw.send(post("/new", "k", "x")).expect(t, 201, "")
		if r := gw.send(post("/old", "k", "x")).expect(t, 307, ""); r.header.Get("Location") != "/new" {
			t.Errorf("scope %s: the retry got %v", scope, r)
		}
		gw.send(post("/new", "k", "x")).expect(t, 409, onced.CodeResponseNotKept)
		gw.expectRuns(2)
		gw.expectNoCard()
	}
}

func TestOmitResponseWithGuard(t *testing.T) {
	responses := []string{withCard("402 Payment Required", "", 1), withCard("200 OK", "Onced-Outcome: declined\r\n", 1), withCard("409 Conflict", "Onced-Outcome: executed\r\n", 1)}
	up := startUpstream(t, func(n int, _ *http.Request, c net.Conn) bool {
		io.WriteString(c, responses[min(n, len(responses))-1])
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{
		Match: "POST /orders/{order}/pay", OmitResponse: true, Labels: map[string]string{"order": "path:order"}, OncePer: &Guard{Label: "order"},
	})
	for i, status := range []int{402, 200, 409} {
		gw.send(post("/orders/7/pay", fmt.Sprint("k", i), "x")).expect(t, status, "")
	}
	gw.send(post("/orders/7/pay", "last", "x")).expect(t, 409, onced.CodeGuardDone)
	gw.expectRuns(3)
	gw.expectNoCard()
}

func TestOmitResponseOptions(t *testing.T) {
	for want, r := range map[string]Route{
		"keep_headers: the option has no effect with omit_response": {KeepHeaders: []string{"Date"}},
		"omit_response: contract realtime always replays":           {Contract: "realtime"},
		"omit_response: the option has no effect with key: off":     {Key: "off"},
	} {
		r.Match, r.OmitResponse = "POST /charge", true
		if err := (Config{Upstream: "http://127.0.0.1:1", Tenant: "single", Routes: []Route{r}}).Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestBlobEncryption(t *testing.T) {
	const card = "4242424242424242"
	body, dir, log := strings.Repeat(card, 10_000), t.TempDir(), newLogBuffer()
	c := Config{Tenant: "header:X-Account", Blobs: &routes.Blobs{Dir: dir}, Routes: []Route{{Match: "POST /charge", MaxResponse: "1KiB"}}}
	d := Deps{Logger: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))}
	gw := startGatewayWith(t, startUpstream(t, respondWith(largeResponse("length", body))), c, d)
	keys := []string{"first", "second"}
	blobKeys := map[string]string{} // by the path of the blob
	for _, key := range keys {
		gw.send(charge(key, "x")).expect(t, 201, "")
		stored := gw.record(key).Response
		fields := strings.Split(stored.Reference, ":")
		path := filepath.Join(dir, fields[2])
		content, err := os.ReadFile(path)
		if err != nil || strings.Contains(string(content), card) {
			t.Fatalf("%s: the blob %s is not encrypted (error: %v)", key, stored.Reference, err)
		}
		for _, other := range blobKeys {
			if other == fields[5] {
				t.Errorf("two blobs have the key %s", other)
			}
		}
		blobKeys[path] = fields[5]
		if stored.PrintableReference() != "onced-blob:2:"+fields[2] {
			t.Errorf("operators see %s", stored.PrintableReference())
		}
		if r := gw.send(charge(key, "x")).expect(t, 201, "").replayed(t, "true"); r.body != body {
			t.Errorf("%s: the replay has %d bytes", key, len(r.body))
		}
	}
	for path := range blobKeys {
		if err := os.Truncate(path, 100); err != nil {
			t.Fatal(err)
		}
	}
	gw.send(charge("first", "x")).expect(t, 409, onced.CodeResponseNotKept)
	log.await("cannot be replayed")
	for _, key := range blobKeys {
		if strings.Contains(log.String(), key) {
			t.Errorf("the log contains a key:\n%s", log)
		}
	}
	gw.expectRuns(len(keys))
}
