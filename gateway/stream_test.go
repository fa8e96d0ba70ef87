package gateway

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/blob"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/lab/testenv"
)

// TestLargeResponse verifies that the outcome of a large response is recorded before the client receives the
// last piece.
func TestLargeResponse(t *testing.T) {
	for _, framing := range []string{"length", "chunked", "just over"} {
		t.Run(framing, func(t *testing.T) {
			size := 300_000
			if framing == "just over" {
				size = 1025
			}
			body := strings.Repeat("0123456789", size/10+1)[:size]
			up := startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
				if framing == "chunked" {
					fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", size, body)
				} else {
					fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", size, body)
				}
				return false
			})
			gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", MaxResponse: "1KiB"})
			completing, proceed := make(chan struct{}), make(chan struct{})
			gw.keeper.hook(&gw.keeper.complete, func() error { close(completing); <-proceed; return nil })
			got := make(chan reply, 1)
			c := gw.dial(charge("k", "x"))
			go func() { got <- gw.read(c) }()
			<-completing
			select {
			case r := <-got:
				t.Fatalf("the client received the whole response before it was recorded: %d bytes", len(r.body))
			case <-time.After(30 * time.Millisecond):
			}
			close(proceed)
			r := <-got
			if r.expect(t, 200, "").replayed(t, "false"); r.body != body || r.bodyErr != nil {
				t.Fatalf("%d bytes arrived, want %d (%v)", len(r.body), size, r.bodyErr)
			}
			again := gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept).replayed(t, "true")
			if !strings.Contains(again.body, `"original_status":200`) || !strings.Contains(again.body, `"retry":"stop"`) {
				t.Fatalf("the duplicate received\n%v", again)
			}
			gw.expectRuns(1)
		})
	}
}

func TestTruncatedLargeResponse(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 200 OK\r\nContent-Length: 200000\r\n\r\n"+strings.Repeat("x", 150_000)))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", MaxResponse: "1KiB"})
	if r := gw.send(charge("k", "x")); r.bodyErr == nil {
		t.Fatalf("the client received a truncated response as complete: %d bytes", len(r.body))
	}
	gw.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
	gw.expectRuns(1)
}

// TestUnrecordedLargeResponse verifies that the client does not receive a complete response if its outcome
// cannot be recorded.
func TestUnrecordedLargeResponse(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		up := startUpstream(t, respondWith("HTTP/1.1 200 OK\r\nContent-Length: 9000\r\n\r\n"+strings.Repeat("x", 9000)))
		gw := startGateway(t, up, Deps{RequestTimeout: time.Second}, Route{Match: "POST /charge", MaxResponse: "1KiB"})
		gw.keeper.hook(&gw.keeper.complete, unavailable)
		defer gw.keeper.hook(&gw.keeper.complete, nil) // Otherwise, draining the gateway runs into its timeout.
		if r := gw.send(charge("k", "x")); r.bodyErr == nil {
			t.Fatalf("the client received all %d bytes of an unrecorded response", len(r.body))
		}
		gw.send(charge("k", "x")).expect(t, 409, onced.CodeRequestInProgress)
		gw.expectRuns(1)
	})
}

func TestResponseOfMaximumSize(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 200 OK\r\nContent-Length: 1024\r\n\r\n"+strings.Repeat("x", 1024)))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", MaxResponse: "1KiB"})
	gw.send(charge("k", "x")).expect(t, 200, "")
	if r := gw.send(charge("k", "x")).expect(t, 200, "").replayed(t, "true"); len(r.body) != 1024 {
		t.Fatalf("the replay has %d bytes", len(r.body))
	}
	gw.expectRuns(1)
}

func TestEventStream(t *testing.T) {
	next := make(chan struct{})
	up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream; charset=utf-8\r\nTransfer-Encoding: chunked\r\n\r\n")
		for range 3 {
			io.WriteString(c, "9\r\ndata: 1\n\n\r\n")
			<-next
		}
		if r.Header.Get("Idempotency-Key") != "truncated" {
			io.WriteString(c, "0\r\n\r\n")
		}
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	for _, key := range []string{"complete", "truncated"} {
		resp, err := http.ReadResponse(bufio.NewReader(gw.dial(charge(key, "x"))), nil)
		if err != nil {
			t.Fatal(err)
		}
		event := make([]byte, 9)
		for range 3 { // the upstream sends the next event after the client has received this one
			if _, err := io.ReadFull(resp.Body, event); err != nil || string(event) != "data: 1\n\n" {
				t.Fatalf("got %q, %v", event, err)
			}
			next <- struct{}{}
		}
		_, err = io.ReadAll(resp.Body)
		if (err != nil) != (key == "truncated") {
			t.Fatalf("%s: the stream ended with %v", key, err)
		}
	}
	r := gw.send(charge("complete", "x")).expect(t, 200, "").replayed(t, "true")
	if r.body != strings.Repeat("data: 1\n\n", 3) || r.header.Get("Content-Type") != "text/event-stream; charset=utf-8" {
		t.Errorf("the replay is %v", r)
	}
	gw.send(charge("truncated", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
	gw.expectRuns(2)
}

// TestEventStreamWithoutClient verifies that an operation continues if its client disconnects in the middle
// of a stream.
func TestEventStreamWithoutClient(t *testing.T) {
	gone := make(chan struct{})
	up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n9\r\ndata: 1\n\n\r\n")
		<-gone
		for range 100 {
			io.WriteString(c, "9\r\ndata: 2\n\n\r\n")
		}
		io.WriteString(c, "0\r\n\r\n")
		return false
	})
	events := make(chan Event, 10)
	gw := startGateway(t, up, Deps{Observe: func(e Event) { events <- e }}, Route{Match: "POST /charge"})
	c := gw.dial(charge("k", "x"))
	bufio.NewReader(c).ReadString('\n')
	c.Close()
	close(gone)
	if e := <-events; e.Outcome != Executed {
		t.Fatalf("the event is %+v", e)
	}
	if r := gw.send(charge("k", "x")).expect(t, 200, ""); r.body != "data: 1\n\n"+strings.Repeat("data: 2\n\n", 100) {
		t.Errorf("the replay is %v", r)
	}
	gw.expectRuns(1)
}

func TestInformationalResponse(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\n"+created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	in := bufio.NewReader(gw.dial(charge("k", "x")))
	early, err := http.ReadResponse(in, nil)
	if err != nil || early.StatusCode != 103 || early.Header.Get("Link") == "" {
		t.Fatalf("got %+v, %v", early, err)
	}
	resp, err := http.ReadResponse(in, nil)
	if err != nil || resp.StatusCode != 201 || len(resp.Header["Link"]) != 2 {
		t.Fatalf("got %+v, %v", resp, err)
	}
	gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
}

// observedWriter is a response whose write deadlines can be observed.
type observedWriter struct {
	*httptest.ResponseRecorder
	wrote   bool
	last    time.Time     // the current deadline
	removed chan struct{} // receives when a deadline is removed after the first write
}

func (d *observedWriter) Write(b []byte) (int, error) {
	d.wrote = true
	return d.ResponseRecorder.Write(b)
}

func (d *observedWriter) SetWriteDeadline(t time.Time) error {
	if d.last = t; t.IsZero() && d.wrote {
		select {
		case d.removed <- struct{}{}:
		default:
		}
	}
	return nil
}

func (d *observedWriter) SetReadDeadline(time.Time) error { return nil }

// TestEventStreamPauses verifies that there is no write deadline between two events. It would reset an HTTP/2
// stream.
func TestEventStreamPauses(t *testing.T) {
	w := &observedWriter{ResponseRecorder: httptest.NewRecorder(), removed: make(chan struct{}, 1)}
	up := startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
		io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n")
		<-w.removed
		io.WriteString(c, "1\r\nb\r\n0\r\n\r\n")
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	r := httptest.NewRequest(http.MethodPost, "/charge", strings.NewReader("x"))
	r.Header.Set("Idempotency-Key", "k")
	r.Header.Set("X-Account", "acme")
	gw.g.ServeHTTP(w, r)
	if w.Body.String() != "ab" || w.last.IsZero() {
		t.Fatalf("the body is %q, and the deadline for its end is %v", w.Body, w.last)
	}
}

// randomBody returns a body of random bytes.
func randomBody(size int) string {
	body := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(size)}).Read(body)
	return string(body)
}

const largeHead = "HTTP/1.1 201 Created\r\nContent-Type: application/pdf\r\nETag: \"v1\"\r\nLink: <a>; rel=x\r\nLink: <b>; rel=y\r\nSet-Cookie: a=1\r\n"

// largeResponse returns a response with a Content-Length or in chunks.
func largeResponse(framing, body string) string {
	if framing == "chunked" {
		return largeHead + fmt.Sprintf("Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", len(body), body)
	}
	return largeHead + fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(body), body)
}

// startBlobGateway starts a gateway that stores responses larger than 1 KiB in a directory, and returns the
// directory.
func startBlobGateway(t *testing.T, up *fakeUpstream, m Meter, max routes.Size) (*testGateway, string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "blobs")
	c := Config{Tenant: "header:X-Account", Blobs: &routes.Blobs{Dir: dir, MaxBlob: max}, Routes: []Route{{Match: "POST /charge", MaxResponse: "1KiB", Retention: "2h"}}}
	return startGatewayWith(t, up, c, Deps{Meter: m}), dir
}

// blobFiles returns the blobs in a directory.
func blobFiles(t *testing.T, dir string) []string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(dir, "20*", "*"))
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func TestReplayFromBlobStore(t *testing.T) {
	for _, framing := range []string{"length", "chunked"} {
		for _, size := range []int{1025, pieceSize, 300_000} {
			t.Run(fmt.Sprint(framing, size), func(t *testing.T) {
				body, m := randomBody(size), &countingMeter{}
				up := startUpstream(t, respondWith(largeResponse(framing, body)))
				gw, dir := startBlobGateway(t, up, m, "")
				first := gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
				if first.body != body || first.header.Get("Set-Cookie") == "" {
					t.Fatalf("the first response has %d bytes\n%s", len(first.body), first.head)
				}
				for range 2 {
					again := gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
					if again.body != body || again.header.Get("Content-Length") != fmt.Sprint(size) || again.bodyErr != nil {
						t.Fatalf("the replay has %d bytes\n%s", len(again.body), again.head)
					}
					drop := func(h http.Header) http.Header {
						h = h.Clone()
						for _, name := range []string{"Idempotency-Replayed", "Idempotency-Expires", "Date", "X-Request-Id", "Set-Cookie", "Content-Length"} {
							h.Del(name)
						}
						return h
					}
					if diff := cmp.Diff(drop(first.header), drop(again.header)); diff != "" || again.header.Get("Set-Cookie") != "" {
						t.Fatalf("%s\n%s", diff, again.head)
					}
				}
				rec := gw.record("k")
				if r := rec.Response; !r.BodyOmitted || len(r.Body) != 0 || !strings.HasPrefix(r.Reference, "onced-blob:2:") || rec.ExpiresAt.Sub(rec.CompletedAt) != 2*time.Hour {
					t.Fatalf("the record is %+v %+v", rec, r)
				}
				if got := blobFiles(t, dir); len(got) != 1 || m.count("kept") != 1 || m.count("replayed") != 2 {
					t.Fatalf("the blobs are %v; the meter says %v", got, m)
				}
				gw.expectRuns(1)
			})
		}
	}
}

// encryptedSize is the size of the blob for a body of 100,000 bytes.
const encryptedSize = 100_000 + 2*32

// TestBlobIsStoredBeforeRecord verifies the order: the body is durable, then the record refers to it, then
// the client receives the last byte.
func TestBlobIsStoredBeforeRecord(t *testing.T) {
	body := randomBody(100_000)
	up := startUpstream(t, respondWith(largeResponse("length", body)))
	gw, dir := startBlobGateway(t, up, nil, "")
	completing, proceed := make(chan struct{}), make(chan struct{})
	gw.keeper.hook(&gw.keeper.complete, func() error { close(completing); <-proceed; return nil })
	got := make(chan reply, 1)
	c := gw.dial(charge("k", "x"))
	go func() { got <- gw.read(c) }()
	<-completing
	names := blobFiles(t, dir)
	if len(names) != 1 {
		t.Fatalf("the blobs are %v", names)
	}
	if kept, err := os.ReadFile(names[0]); err != nil || len(kept) != encryptedSize {
		t.Fatalf("the blob has %d bytes (error: %v)", len(kept), err)
	}
	select {
	case r := <-got:
		t.Fatalf("the client received the whole response before it was recorded: %d bytes", len(r.body))
	default:
	}
	close(proceed)
	if r := <-got; r.body != body {
		t.Fatalf("%d bytes arrived", len(r.body))
	}
}

func TestDamagedBlob(t *testing.T) {
	for name, c := range map[string]struct {
		event  string
		damage func(t *testing.T, path, other string) error
	}{
		"missing":      {"missing", func(_ *testing.T, path, _ string) error { return os.Remove(path) }},
		"truncated":    {"damaged", func(_ *testing.T, path, _ string) error { return os.Truncate(path, encryptedSize-1) }},
		"empty":        {"damaged", func(_ *testing.T, path, _ string) error { return os.Truncate(path, 0) }},
		"longer":       {"damaged", func(_ *testing.T, path, _ string) error { return os.Truncate(path, encryptedSize+1) }},
		"another blob": {"damaged", func(_ *testing.T, path, other string) error { return os.Rename(other, path) }},
		"one bit": {"damaged", func(t *testing.T, path, _ string) error {
			raw, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			raw[50_000] ^= 1
			return os.WriteFile(path, raw, 0o600)
		}},
		"a folder": {"unreadable", func(_ *testing.T, path, _ string) error {
			os.Remove(path)
			return os.Mkdir(path, 0o700)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			m := &countingMeter{}
			up := startUpstream(t, func(n int, _ *http.Request, c net.Conn) bool {
				io.WriteString(c, largeResponse("length", randomBody(100_000)[n:]+strings.Repeat("e", n)))
				return false
			})
			gw, dir := startBlobGateway(t, up, m, "")
			gw.send(charge("k", "x")).expect(t, 201, "")
			path := blobFiles(t, dir)[0]
			gw.send(charge("other", "y")).expect(t, 201, "")
			other := blobFiles(t, dir)[0]
			if other == path {
				other = blobFiles(t, dir)[1]
			}
			if err := c.damage(t, path, other); err != nil {
				t.Fatal(err)
			}
			r := gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept).replayed(t, "true")
			if mayReturn := c.event == "unreadable"; strings.Contains(r.body, `"retry":"same_key"`) != mayReturn || (r.header.Get("Retry-After") != "") != mayReturn {
				t.Errorf("the advice is wrong:\n%v", r)
			}
			if !strings.Contains(r.body, `"original_status":201`) || m.count(c.event) != 1 {
				t.Fatalf("got\n%v\nthe meter says %v", r, m)
			}
			gw.expectRuns(2)
		})
	}
}

// TestForgedReference verifies that a record can only refer to its own blob, even if a client wrote the
// reference.
func TestForgedReference(t *testing.T) {
	body := randomBody(2000)
	up := startUpstream(t, respondWith(largeResponse("length", body)))
	gw, _ := startBlobGateway(t, up, nil, "")
	gw.send(charge("k", "x")).expect(t, 201, "")
	reference := gw.record("k").Response.Reference
	forge := func(id onced.ID, reference string) {
		t.Helper()
		granted, err := gw.keeper.Reserve(t.Context(), onced.ReserveRequest{ID: id, Fingerprint: fingerprintOf(t, gw)})
		if err != nil {
			t.Fatal(err)
		}
		_, err = gw.keeper.Complete(t.Context(), onced.CompleteRequest{ID: id, Token: granted.Record.Token, Response: &onced.Response{Status: 201, BodyOmitted: true, Reference: reference}})
		if err != nil {
			t.Fatal(err)
		}
	}
	end := strings.LastIndex(reference, ":")
	for i, forged := range []string{reference, reference[:end], reference[:end+1], "onced-blob:1:", "https://example.com/a", strings.Replace(reference, ":2000:", ":1999:", 1), "onced-blob:1:" + "../../../etc/passwd:1:a:b", ""} {
		for _, tenant := range []string{"acme", "evil"} {
			forge(onced.ID{Tenant: tenant, Key: onced.Key(fmt.Sprint("f", i))}, forged)
			request := strings.Replace(charge(fmt.Sprint("f", i), "x"), "acme", tenant, 1)
			gw.send(request).expect(t, 409, onced.CodeResponseNotKept)
		}
	}
	forge(onced.ID{Tenant: "evil", Key: "k"}, reference) // the same key of another tenant
	gw.send(strings.Replace(charge("k", "x"), "acme", "evil", 1)).expect(t, 409, onced.CodeResponseNotKept)
	gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
	gw.expectRuns(1)
}

// scriptedStore is a store whose calls run functions of the test. A nil function does nothing.
type scriptedStore struct {
	create, write, commit func(context.Context) error
	open                  func(blob.Name) (io.ReadSeekCloser, error)
}

func runStep(f func(context.Context) error, ctx context.Context) error {
	if f == nil {
		return nil
	}
	return f(ctx)
}

func (s *scriptedStore) Create(ctx context.Context, _ blob.Name) (blob.Writer, error) {
	return scriptedWriter{s, ctx}, runStep(s.create, ctx)
}
func (s *scriptedStore) Open(_ context.Context, n blob.Name) (io.ReadSeekCloser, error) {
	return s.open(n)
}
func (s *scriptedStore) Sweep(context.Context, time.Time) (int, error) { return 0, nil }

type scriptedWriter struct {
	s   *scriptedStore
	ctx context.Context
}

func (w scriptedWriter) Write(p []byte) (int, error)      { return len(p), runStep(w.s.write, w.ctx) }
func (w scriptedWriter) Commit(ctx context.Context) error { return runStep(w.s.commit, ctx) }
func (w scriptedWriter) Abort()                           {}

// useStore replaces the configured blob store.
func (gw *testGateway) useStore(s blob.Store, timeout time.Duration) {
	cfg := *gw.g.config.Load()
	cfg.blobs = blob.NewClient(s, 1<<30, timeout)
	gw.g.config.Store(&cfg)
}

// TestFailingBlobStore verifies that the client receives its response, and that the operation is recorded,
// whatever happens to the store.
func TestFailingBlobStore(t *testing.T) {
	fails := func(context.Context) error { return errors.New("scripted") }
	hang := func(context.Context) error { time.Sleep(time.Minute); return nil }
	waits := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	for name, s := range map[string]*scriptedStore{
		"create fails": {create: fails}, "write fails": {write: fails}, "commit fails": {commit: fails},
		"create hangs": {create: hang}, "write hangs": {write: hang}, "commit hangs": {commit: hang},
		"create waits": {create: waits}, "write waits": {write: waits}, "commit waits": {commit: waits},
	} {
		runInVirtualTime(t, name, func(t *testing.T) {
			defer time.Sleep(time.Hour) // until the calls that hang have returned
			body, m := randomBody(1_000_000), &countingMeter{}
			up := startUpstream(t, respondWith(largeResponse("chunked", body)))
			gw, _ := startBlobGateway(t, up, m, "")
			gw.useStore(s, 50*time.Millisecond)
			if r := gw.send(charge("k", "x")).expect(t, 201, ""); r.body != body || r.bodyErr != nil {
				t.Fatalf("%d bytes arrived, %v", len(r.body), r.bodyErr)
			}
			r := gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept)
			if !strings.Contains(r.body, `"original_status":201`) || m.count("not_kept") != 1 || m.count("kept") != 0 {
				t.Fatalf("got\n%v\nthe meter says %v", r, m)
			}
			gw.expectRuns(1)
		})
	}
}

func TestResponsesNotInBlobStore(t *testing.T) {
	for name, c := range map[string]struct {
		response string
		status   int // of the duplicate
		code     onced.Code
		notKept  int64
	}{
		"larger than max_blob, with a length": {largeResponse("length", randomBody(5000)), 409, onced.CodeResponseNotKept, 1},
		"larger than max_blob, in chunks":     {largeResponse("chunked", randomBody(5000)), 409, onced.CodeResponseNotKept, 1},
		"a truncated response":                {largeHead + "Content-Length: 3000\r\n\r\n" + randomBody(2000), 409, onced.CodeOutcomeUnknown, 0},
		"an event stream":                     {"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n7d0\r\n" + randomBody(2000) + "\r\n0\r\n\r\n", 409, onced.CodeResponseNotKept, 0},
		"an unknown outcome":                  {"HTTP/1.1 500 No\r\nContent-Length: 2000\r\n\r\n" + randomBody(2000), 409, onced.CodeOutcomeUnknown, 0},
		"a released key":                      {"HTTP/1.1 429 No\r\nContent-Length: 2000\r\n\r\n" + randomBody(2000), 429, "", 0},
		"a small response":                    {largeResponse("length", randomBody(1024)), 201, "", 0},
	} {
		t.Run(name, func(t *testing.T) {
			m := &countingMeter{}
			up := startUpstream(t, respondWith(c.response))
			gw, dir := startBlobGateway(t, up, m, "4KiB")
			io.Copy(io.Discard, gw.dial(charge("k", "x", "Connection: close"))) // the response may be truncated
			gw.send(charge("k", "x")).expect(t, c.status, c.code)
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			if err := gw.g.Drain(ctx); err != nil {
				t.Fatal(err)
			}
			if got := blobFiles(t, dir); len(got) != 0 || m.count("kept") != 0 || m.count("not_kept") != c.notKept {
				t.Fatalf("the blobs are %v; the meter says %v", got, m)
			}
		})
	}
}

// TestLargeResponseOfLostReservation verifies that a client never receives a complete response that was not
// recorded, because another attempt has taken over.
func TestLargeResponseOfLostReservation(t *testing.T) {
	up := startUpstream(t, respondWith(largeResponse("length", randomBody(100_000))))
	gw, _ := startBlobGateway(t, up, nil, "")
	gw.keeper.hook(&gw.keeper.complete, func() error { // another attempt has taken over
		gw.keeper.hook(&gw.keeper.complete, nil)
		rec := gw.record("k")
		_, err := gw.keeper.Keeper.Complete(t.Context(), onced.CompleteRequest{ID: rec.ID, Token: rec.Token, Response: &onced.Response{Status: 202}})
		if err != nil {
			t.Error(err)
		}
		return nil
	})
	if r := gw.send(charge("k", "x")); r.bodyErr == nil {
		t.Fatalf("the client received the whole response of the attempt that lost its key:\n%s", r.head)
	}
	gw.send(charge("k", "x")).expect(t, 202, "").replayed(t, "true")
}

// changingBlob is a blob that has other content when it is read again.
type changingBlob struct {
	*bytes.Reader
	second []byte
}

func (c *changingBlob) Seek(int64, int) (int64, error) {
	c.Reader = bytes.NewReader(c.second)
	return 0, nil
}
func (c *changingBlob) Close() error { return nil }

// TestBlobChangesDuringReplay verifies that a client never receives a complete response if the blob changes
// while it is sent.
func TestBlobChangesDuringReplay(t *testing.T) {
	body := randomBody(100_000)
	for name, change := range map[string]func([]byte) []byte{
		"changed":           func(b []byte) []byte { b[len(b)-1] ^= 1; return b },
		"truncated":         func(b []byte) []byte { return b[:90_000] },
		"truncated earlier": func(b []byte) []byte { return b[:1<<16+32] }, // between two encrypted packages
	} {
		runInVirtualTime(t, name, func(t *testing.T) {
			m := &countingMeter{}
			up := startUpstream(t, respondWith(largeResponse("length", body)))
			gw, dir := startBlobGateway(t, up, m, "")
			gw.send(charge("k", "x")).expect(t, 201, "")
			gw.useStore(&scriptedStore{open: func(blob.Name) (io.ReadSeekCloser, error) {
				content, err := os.ReadFile(blobFiles(t, dir)[0])
				return &changingBlob{bytes.NewReader(content), change(bytes.Clone(content))}, err
			}}, time.Second)
			if r := gw.send(charge("k", "x")); r.bodyErr == nil {
				t.Fatalf("the client received all %d bytes", len(r.body))
			}
			if m.count("damaged")+m.count("unreadable") != 1 {
				t.Fatalf("the meter says %v", m)
			}
		})
	}
}

func TestSlowBlobRead(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		up, m := startUpstream(t, respondWith(largeResponse("length", randomBody(2000)))), &countingMeter{}
		gw, _ := startBlobGateway(t, up, m, "")
		gw.send(charge("k", "x")).expect(t, 201, "")
		over := make(chan struct{})
		defer close(over)
		gw.useStore(&scriptedStore{open: func(blob.Name) (io.ReadSeekCloser, error) { <-over; return nil, blob.ErrNotFound }}, 50*time.Millisecond)
		gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept)
		if m.count("unreadable") != 1 {
			t.Fatalf("the meter says %v", m)
		}
	})
}

func TestExpiredBlobsAreDeleted(t *testing.T) {
	m, dir := &countingMeter{}, t.TempDir()
	d, err := blob.OpenDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, due := range []time.Duration{-2 * time.Hour, time.Hour} {
		w, err := d.Create(t.Context(), blob.NewName(time.Now().Add(due)))
		if err != nil {
			t.Fatal(err)
		}
		if err := w.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	c := Config{Tenant: "single", Blobs: &routes.Blobs{Dir: dir}}
	up := startUpstream(t, respondWith(created))
	startGatewayWith(t, up, c, Deps{Meter: m})
	m.waitFor("swept", 1)
	if got := blobFiles(t, dir); len(got) != 1 {
		t.Fatalf("the blobs are %v", got)
	}
}

// TestBlobOutlivesRecord verifies that a blob exists for as long as its record can be replayed, and not much
// longer.
func TestBlobOutlivesRecord(t *testing.T) {
	up := startUpstream(t, respondWith(largeResponse("length", randomBody(2000))))
	gw, dir := startBlobGateway(t, up, nil, "")
	gw.send(charge("k", "x")).expect(t, 201, "")
	rec := gw.record("k")
	hour := filepath.Base(filepath.Dir(blobFiles(t, dir)[0]))
	due, err := blob.ParseHour(hour)
	if err != nil {
		t.Fatal(err)
	}
	if after := due.Sub(rec.ExpiresAt.Time()); after < blobSlack-time.Minute || after > blobSlack+time.Hour {
		t.Fatalf("the blob expires %s after its record", after)
	}
}

func TestReloadChangesBlobStore(t *testing.T) {
	m := &countingMeter{}
	up := startUpstream(t, respondWith(largeResponse("length", randomBody(2000))))
	gw, dir := startBlobGateway(t, up, m, "")
	gw.send(charge("k", "x")).expect(t, 201, "")
	c := Config{Tenant: "header:X-Account", Upstream: "http://" + up.ln.Addr().String(), Routes: []Route{{Match: "POST /charge", MaxResponse: "1KiB"}}}
	for _, blobs := range []*routes.Blobs{nil, {Dir: t.TempDir()}} {
		c.Blobs = blobs
		if err := gw.g.Reload(c); err != nil {
			t.Fatal(err)
		}
		gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept)
	}
	c.Blobs = &routes.Blobs{Dir: filepath.Join(dir, "tmp", "\x00")}
	if err := gw.g.Reload(c); err == nil || !strings.Contains(err.Error(), "gateway: blobs: ") {
		t.Fatalf("got %v", err)
	}
	c.Blobs = &routes.Blobs{Dir: dir}
	if err := gw.g.Reload(c); err != nil {
		t.Fatal(err)
	}
	gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
	if m.count("missing") != 2 {
		t.Fatalf("the meter says %v", m)
	}
	gw.expectRuns(1)
}

// TestBlobMemory verifies that the gateway forwards, stores, and replays 64 MiB without holding them in memory.
func TestBlobMemory(t *testing.T) {
	piece := randomBody(1 << 20)
	const pieces = 64
	up := startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
		fmt.Fprintf(c, "%sContent-Length: %d\r\n\r\n", largeHead, pieces<<20)
		for range pieces {
			io.WriteString(c, piece)
		}
		return false
	})
	gw, _ := startBlobGateway(t, up, nil, "")
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	before, during := heap(), int64(0)
	gw.keeper.hook(&gw.keeper.complete, func() error { during = heap(); return nil }) // all but the last piece has been forwarded
	for range 2 {
		c := gw.dial(charge("k", "x"))
		c.SetDeadline(time.Now().Add(time.Minute)) // the disk may be busy
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		n, err := io.Copy(io.Discard, resp.Body) // to its end, because only then has the outcome been recorded
		c.Close()
		if resp.StatusCode != http.StatusCreated || n != pieces<<20 || err != nil {
			t.Fatalf("got status %d and %d bytes, %v", resp.StatusCode, n, err)
		}
		during = max(during, heap())
	}
	if grown := during - before; grown > 8<<20 {
		t.Fatalf("the heap has grown by %d KiB", grown>>10)
	}
	gw.expectRuns(1)
}

// TestEditedReplayFromBlobStore verifies that large replays are decoded for the client and changed by the
// contract, like small ones.
func TestEditedReplayFromBlobStore(t *testing.T) {
	padding := strings.Repeat("ab", 4<<10)
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	z.Write([]byte(`{"pad":"` + randomText(8<<10) + `"}`))
	z.Close()
	up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		head, body := "", `{"pad":"`+padding+`"}`
		if r.URL.Path == "/packed" {
			head, body = "Content-Encoding: gzip\r\n", packed.String()
		}
		fmt.Fprintf(c, "HTTP/1.1 201 Created\r\nContent-Type: application/json\r\nETag: \"v1\"\r\n%sContent-Length: %d\r\n\r\n%s", head, len(body), body)
		return false
	})
	dir, m := filepath.Join(t.TempDir(), "blobs"), &countingMeter{}
	gw := startGatewayWith(t, up, Config{Tenant: "header:X-Account", Blobs: &routes.Blobs{Dir: dir}, Routes: []Route{
		{Match: "POST /charge", MaxResponse: "1KiB", Contract: "realtime"}, {Match: "POST /packed", MaxResponse: "1KiB"},
	}}, Deps{Meter: m})
	gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
	if r := gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true"); r.body != `{"replayed":true,"pad":"`+padding+`"}` || r.header.Get("ETag") != "" {
		t.Fatalf("the replay is %d bytes: %.60s\n%s", len(r.body), r.body, r.head)
	}
	if packed.Len() <= 1<<10 {
		t.Fatal("the compressed body is too small for the blob store")
	}
	gw.send(post("/packed", "p", "x", "Accept-Encoding: gzip")).expect(t, 201, "")
	if r := gw.send(post("/packed", "p", "x", "Accept-Encoding: gzip")).replayed(t, "true"); r.body != packed.String() || r.header.Get("ETag") != `"v1"` {
		t.Fatalf("a client that accepts gzip received %d bytes\n%s", len(r.body), r.head)
	}
	if r := gw.send(post("/packed", "p", "x", "Accept-Encoding: identity")).replayed(t, "true"); r.body != `{"pad":"`+randomText(8<<10)+`"}` || r.header.Get("Content-Encoding") != "" {
		t.Fatalf("a client that accepts no encoding received %d bytes: %.60q\n%s", len(r.body), r.body, r.head)
	}
	for _, file := range blobFiles(t, dir) { // a damaged blob is not replayed here either
		if err := os.WriteFile(file, []byte("{}"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept)
	drain(t, gw.g) // a handler can continue for a moment after the client has received the response
	if n := gw.g.bodies.Used(); n != 0 {
		t.Fatalf("%d bytes are still counted", n)
	}
	gw.expectRuns(2)
}

// randomText returns random printable characters.
func randomText(size int) string { return fmt.Sprintf("%x", randomBody(size/2)) }

const eventsHead = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n"

// eventChunk returns a chunk with one event of n bytes.
func eventChunk(n int) string {
	return fmt.Sprintf("%x\r\ndata: %s\n\n\r\n", n, strings.Repeat("x", n-len("data: \n\n")))
}

// TestStoredEventStreams verifies which streams are replayed after they were protected or observed.
func TestStoredEventStreams(t *testing.T) {
	const chunked, end = eventsHead + "Transfer-Encoding: chunked\r\n\r\n", "0\r\n\r\n"
	for name, c := range map[string]struct {
		response string
		store    []string
		size     int        // of the replay
		code     onced.Code // of the duplicate
	}{
		"as large as max_response": {response: chunked + eventChunk(1000) + eventChunk(24) + end, size: 1024},
		"without events":           {response: chunked + end},
		"too large":                {response: chunked + eventChunk(1000) + eventChunk(25) + eventChunk(9) + end, code: onced.CodeResponseNotKept},
		"without a marked end":     {response: eventsHead + "\r\ndata: 1\n\n", code: onced.CodeResponseNotKept},
		"not in store":             {response: chunked + eventChunk(9) + end, store: []string{"4xx"}, code: onced.CodeResponseNotKept},
		"broken off":               {response: chunked + eventChunk(9), code: onced.CodeOutcomeUnknown},
	} {
		for _, mode := range []string{"protect", "observe"} {
			t.Run(name+"/"+mode, func(t *testing.T) {
				up, m := startUpstream(t, respondWith(c.response)), &countingMeter{}
				route := Route{Match: "POST /charge", MaxResponse: "1KiB", Store: c.store, Mode: mode}
				first := startGateway(t, up, Deps{Meter: m}, route)
				io.Copy(io.Discard, first.dial(charge("k", "x", "Connection: close"))) // the response may be truncated
				if err := first.g.Drain(t.Context()); err != nil {
					t.Fatal(err)
				}
				m.waitUntil("bodies", func(n int64) bool { return n == 0 })
				route.Mode = "protect"
				gw := startGateway(t, up, Deps{Keeper: first.keeper}, route)
				if r := gw.send(charge("k", "x")); c.code != "" {
					r.expect(t, 409, c.code)
				} else if len(r.expect(t, 200, "").replayed(t, "true").body) != c.size {
					t.Errorf("the replay is %v", r)
				}
				gw.expectRuns(1)
			})
		}
	}
}

// TestEventStreamMemory verifies that the copy of a running stream counts, until the stream is too large to store.
func TestEventStreamMemory(t *testing.T) {
	next := make(chan struct{})
	defer close(next)
	up := startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
		io.WriteString(c, eventsHead+"Transfer-Encoding: chunked\r\n\r\n")
		for range 2 {
			io.WriteString(c, eventChunk(600))
			<-next
		}
		return false
	})
	m := &countingMeter{}
	gw := startGateway(t, up, Deps{Meter: m}, Route{Match: "POST /charge", MaxResponse: "1KiB"})
	resp, err := http.ReadResponse(bufio.NewReader(gw.dial(charge("k", ""))), nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []int64{600, 0} {
		if _, err := io.CopyN(io.Discard, resp.Body, 600); err != nil || m.count("bodies") != want {
			t.Fatalf("the meter says %v, want %d bytes; the error is %v", m, want, err)
		}
		next <- struct{}{}
	}
}
