package gateway

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

func TestUnprotectedRequests(t *testing.T) {
	up := startUpstream(t, respondWith(strings.Replace(created, "\r\n", "\r\nConnection: close\r\n", 1)))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /off", Key: "off"}, Route{Match: "POST /maybe", Key: "optional"}, Route{Match: "PUT /thing"}, Route{Match: "POST /charge"})
	gw.keeper.SetDown("nothing of this needs the keeper")
	runs := 0
	for _, request := range []string{
		"GET /charge?x=%zz&y HTTP/1.1\r\nHost: h\r\nIdempotency-Key: k\r\nOnced-Token: 4\r\n\r\n",
		"DELETE /thing HTTP/1.1\r\nHost: h\r\nIdempotency-Key: k\r\n\r\n",
		post("/off", "k", "x"), post("/maybe", "", "x"), post("/other", "k", "x"),
	} {
		for range 2 {
			r := gw.send(request).expect(t, 201, "")
			runs++
			if r.header.Get("Idempotency-Replayed") != "" || r.body != `{"charge":7}` {
				t.Fatalf("got\n%v", r)
			}
		}
	}
	gw.expectRuns(runs)
	if got := up.request(1); !strings.HasPrefix(got, "GET /charge?x=%zz&y HTTP/1.1\r\nHost: h\r\nForwarded: for=127.0.0.1;host=h;proto=http\r\nIdempotency-Key: k\r\nX-Forwarded-For: 127.0.0.1\r\n") || strings.Contains(got, "Onced-") {
		t.Fatalf("the upstream received\n%s", got)
	}
	gw.send(post("/maybe", "k", "x")).expect(t, 503, onced.CodeUnavailable)
	gw.send(post("/maybe", `"k`, "x")).expect(t, 400, onced.CodeKeyInvalid)
	gw.send("PUT /thing HTTP/1.1\r\nHost: h\r\nX-Account: a\r\nContent-Length: 0\r\n\r\n").expect(t, 400, onced.CodeKeyRequired)
}

// TestUnprotectedMethods verifies that requests are not protected if no route covers their method, even if
// they have a key.
func TestUnprotectedMethods(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 200 OK\r\nAccess-Control-Allow-Origin: https://shop.example\r\nAccess-Control-Allow-Headers: idempotency-key\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"))
	gw := startGateway(t, up, Deps{}, Route{Match: "/charge"}, Route{Match: "PUT /thing"})
	gw.keeper.SetDown("nothing of this needs the keeper")
	runs := 0
	for _, line := range []string{"GET /charge", "HEAD /charge", "OPTIONS /charge", "get /charge", "DELETE /thing", "PATCH /thing", "OPTIONS /thing"} {
		for range 2 {
			r := gw.send(line+" HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\nIdempotency-Key: k\r\nOrigin: https://shop.example\r\n"+
				"Access-Control-Request-Method: POST\r\nAccess-Control-Request-Headers: idempotency-key\r\n\r\n").expect(t, 200, "").replayed(t, "")
			if r.header.Get("Access-Control-Allow-Headers") != "idempotency-key" {
				t.Fatalf("%s: got\n%v", line, r)
			}
			runs++
		}
	}
	gw.expectRuns(runs)
	for _, line := range []string{"POST /charge", "PATCH /charge", "post /charge", "PUT /thing"} {
		gw.send(line+" HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\nIdempotency-Key: k\r\nContent-Length: 0\r\n\r\n").expect(t, 503, onced.CodeUnavailable)
	}
	gw.expectRuns(runs)
}

func TestUnprotectedWithoutUpstream(t *testing.T) {
	up := startUpstream(t, respondWith(""))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	gw.send("GET / HTTP/1.1\r\nHost: h\r\n\r\n").expect(t, 502, "")
	up.ln.Close()
	gw.send("GET / HTTP/1.1\r\nHost: h\r\n\r\n").expect(t, 503, onced.CodeUpstreamUnavailable)
	gw.send("CONNECT h:1 HTTP/1.1\r\nHost: h:1\r\n\r\n").expect(t, 400, onced.CodeInvalidRequest)
}

// TestPathVariants verifies that no variant of a protected path reaches the upstream unprotected.
func TestPathVariants(t *testing.T) {
	up := startUpstream(t, respondWith(strings.Replace(created, "\r\n", "\r\nConnection: close\r\n", 1)))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	for target, status := range map[string]int{
		"/charge/../charge": 400, "//charge": 400, "/charge;x": 400, "/x/..%2fcharge": 400, "/%2e/charge": 400, "/charge%3Fx": 400, "/charge#x": 400,
		"/a%5C..%5Ccharge": 400, `/\charge`: 400, "/charge%00": 400, "/charge%20": 400, "/%2563harge": 400, "//h/charge": 400,
		"/%63harge": 503, "/charge/": 503, "/CHARGE": 503, "/charge?x": 503, "http://other.example/charge": 503,
	} {
		gw.keeper.SetDown("whatever is protected is refused")
		if r := gw.send(post(target, "k", "x")); r.status != status {
			t.Errorf("%s: got\n%v\nwant %d", target, r, status)
		}
	}
	gw.expectRuns(0)
	gw.send(post("/char/ge", "k", "x")).expect(t, 201, "")
	gw.send(post("/x/../y;z", "k", "x")).expect(t, 201, "")
	if !strings.HasPrefix(up.request(2), "POST /x/../y;z HTTP/1.1\r\n") {
		t.Fatalf("the upstream received\n%s", up.request(2))
	}
}

// TestUpgradeToHTTP verifies that an upgrade to a protocol with further requests is not forwarded, because
// they would bypass the gateway.
func TestUpgradeToHTTP(t *testing.T) {
	up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		if r.Header.Get("Upgrade") != "" {
			io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+r.Header.Get("Upgrade")+"\r\n\r\n")
			return false
		}
		io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	for i, protocol := range []string{"h2c", "H2C", "HTTP/2.0", "TLS/1.0", "websocket, h2c", "h2", "http/1.1 , x"} {
		gw.send("GET /other HTTP/1.1\r\nHost: h\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: "+protocol+"\r\nHTTP2-Settings: AAMAAABkAAQAAP__\r\n\r\n").expect(t, 200, "")
		if got := up.request(i + 1); strings.Contains(got, "Upgrade") || strings.Contains(got, "Settings") {
			t.Errorf("%s: the upstream received\n%s", protocol, got)
		}
	}
	gw.send("GET /other HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nUpgrade: h2c\r\n\r\n")
	if got := up.request(up.runs()); strings.Contains(strings.ToLower(got), "h2c") {
		t.Errorf("with two Upgrade headers, the upstream received\n%s", got)
	}
	if r := gw.send("GET /other HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"); r.status != 101 {
		t.Errorf("the response to a WebSocket is\n%v", r)
	}
}

// TestUpgradeAndTrailersOverTLS verifies that upgrades use HTTP/1.1 even if the upstream prefers HTTP/2, and
// that trailers are forwarded.
func TestUpgradeAndTrailersOverTLS(t *testing.T) {
	certs := newCertificate(t, 1)
	protocols := make(chan string, 10)
	server := &http.Server{TLSConfig: certs.server, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		protocols <- r.Proto
		if r.Header.Get("Upgrade") != "" {
			c, _, err := http.NewResponseController(w).Hijack()
			if err != nil {
				return
			}
			defer c.Close()
			io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\nhello")
			return
		}
		io.Copy(io.Discard, r.Body)
		w.Header().Set("Trailer", "Grpc-Status")
		io.WriteString(w, "ok")
		http.NewResponseController(w).Flush() // without a length, as with gRPC
		w.Header().Set("Grpc-Status", "0")
	})}
	server.TLSConfig.NextProtos = []string{"h2", "http/1.1"}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go server.ServeTLS(ln, "", "")
	defer server.Close()
	gw := startGatewayWith(t, nil, Config{Upstream: "https://" + ln.Addr().String(), UpstreamCA: certs.cert, Tenant: "single"}, Deps{})
	for range 2 {
		c := gw.dial("GET /ws HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		if all, err := io.ReadAll(c); err != nil || !strings.HasPrefix(string(all), "HTTP/1.1 101 ") || !strings.HasSuffix(string(all), "\r\n\r\nhello") {
			t.Fatalf("%q, %v", all, err)
		}
		if got := <-protocols; got != "HTTP/1.1" {
			t.Fatalf("the upgrade used %s", got)
		}
		got := gw.sendRaw("POST /rpc HTTP/1.1\r\nHost: h\r\nTE: trailers\r\nContent-Length: 1\r\n\r\nx")
		if !strings.Contains(got, "ok\r\n0\r\nGrpc-Status: 0\r\n\r\n") {
			t.Fatalf("got %q", got)
		}
		if got := <-protocols; got != "HTTP/2.0" {
			t.Fatalf("the call used %s", got)
		}
	}
}

// TestProtectedUpgrade verifies that a protected request is forwarded without its upgrade, because the
// operation needs a response that can be stored.
func TestProtectedUpgrade(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	for _, replayed := range []string{"false", "true"} {
		gw.send(charge("k", "x", "Connection: Upgrade, HTTP2-Settings", "Upgrade: websocket, h2c", "HTTP2-Settings: AAMAAABk", "Sec-WebSocket-Key: x")).expect(t, 201, "").replayed(t, replayed)
	}
	if got := up.request(1); strings.Contains(got, "Upgrade") || strings.Contains(got, "Settings") || strings.Contains(got, "Connection:") {
		t.Fatalf("the upstream received\n%s", got)
	}
	gw.expectRuns(1)
}

// TestUpgrade verifies that an upgraded connection transfers data in both directions until either side closes
// it.
func TestUpgrade(t *testing.T) {
	up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\nfirst")
		got := make([]byte, 5)
		for range 1000 {
			if _, err := io.ReadFull(c, got); err != nil {
				return false
			}
			io.WriteString(c, strings.ToUpper(string(got)))
		}
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	c := gw.dial("GET /ws HTTP/1.1\r\nHost: h\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: x\r\n\r\n")
	in := bufio.NewReader(c)
	resp, err := http.ReadResponse(in, nil)
	if err != nil || resp.StatusCode != 101 || resp.Header.Get("Upgrade") != "websocket" {
		t.Fatalf("%+v, %v", resp, err)
	}
	got := make([]byte, 5)
	if _, err := io.ReadFull(in, got); err != nil || string(got) != "first" {
		t.Fatalf("%q, %v", got, err)
	}
	for i := range 1000 {
		fmt.Fprintf(c, "a%04d", i)
		if _, err := io.ReadFull(in, got); err != nil || string(got) != fmt.Sprintf("A%04d", i) {
			t.Fatalf("%q, %v", got, err)
		}
	}
	if rest, err := io.ReadAll(in); err != nil || len(rest) != 0 {
		t.Fatalf("after the end %q, %v", rest, err)
	}
	if got := up.request(1); !strings.Contains(got, "\r\nUpgrade: websocket\r\n") || !strings.Contains(got, "\r\nSec-Websocket-Key: x\r\n") {
		t.Fatalf("the upstream received\n%s", got)
	}
}

// TestUnprotectedEventStream verifies that the client receives each event immediately.
func TestUnprotectedEventStream(t *testing.T) {
	for name, head := range map[string]string{"chunked": "Transfer-Encoding: chunked\r\n", "until the end": ""} {
		t.Run(name, func(t *testing.T) {
			next := make(chan struct{})
			up := startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
				io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n"+head+"\r\n")
				for range 3 {
					if head != "" {
						io.WriteString(c, "9\r\ndata: 1\n\n\r\n")
					} else {
						io.WriteString(c, "data: 1\n\n")
					}
					<-next
				}
				if head != "" {
					io.WriteString(c, "0\r\n\r\n")
				}
				return false
			})
			gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
			resp, err := http.ReadResponse(bufio.NewReader(gw.dial("GET /events HTTP/1.1\r\nHost: h\r\n\r\n")), nil)
			if err != nil {
				t.Fatal(err)
			}
			event := make([]byte, 9)
			for range 3 {
				if _, err := io.ReadFull(resp.Body, event); err != nil || string(event) != "data: 1\n\n" {
					t.Fatalf("%q, %v", event, err)
				}
				next <- struct{}{}
			}
			if rest, err := io.ReadAll(resp.Body); err != nil || len(rest) != 0 {
				t.Fatalf("%q, %v", rest, err)
			}
		})
	}
}

const (
	flood     = 64 << 20 // bytes to transfer
	floodHeap = 24 << 20 // the largest growth of the heap in bytes
)

// heapMeter measures the heap during a transfer.
type heapMeter struct {
	mu         sync.Mutex
	base, peak uint64
}

func (h *heapMeter) start() {
	runtime.GC()
	now := heapInUse()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.base, h.peak = now, 0
}

func (h *heapMeter) measure() {
	now := heapInUse()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.peak = max(h.peak, now)
}

func heapInUse() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// writeLargeBody writes flood bytes to w, and measures the heap after each MiB.
func (h *heapMeter) writeLargeBody(w io.Writer) error {
	piece := bytes.Repeat([]byte("x"), 1<<20)
	for range flood >> 20 {
		if _, err := w.Write(piece); err != nil {
			return err
		}
		h.measure()
	}
	return nil
}

func (h *heapMeter) check(t *testing.T) {
	t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.peak == 0 {
		t.Fatal("the heap was not measured")
	}
	if h.peak > h.base+floodHeap {
		t.Errorf("the heap grew from %d to %d MiB during a transfer of %d MiB", h.base>>20, h.peak>>20, flood>>20)
	}
}

// TestStreamingMemory verifies that large responses, event streams, and upgraded connections are not
// collected in memory.
func TestStreamingMemory(t *testing.T) {
	var h heapMeter
	chunks := func(c net.Conn, kind string) error {
		fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Type: %s\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n", kind, flood)
		if err := h.writeLargeBody(c); err != nil {
			return err
		}
		_, err := io.WriteString(c, "\r\n0\r\n\r\n")
		return err
	}
	up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		switch r.URL.Path {
		case "/charge", "/large":
			fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n", flood)
			h.writeLargeBody(c)
		case "/events":
			chunks(c, "text/event-stream")
		case "/ws":
			io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n")
			h.writeLargeBody(c)
		}
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"}, Route{Match: "POST /events"})
	for name, request := range map[string]string{
		"a protected response": charge("k", "x"), "a protected event stream": post("/events", "e", "x"), "an response": "GET /large HTTP/1.1\r\nHost: h\r\n\r\n",
		"an upgraded connection": "GET /ws HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			h.start()
			in := bufio.NewReader(gw.dial(request))
			resp, err := http.ReadResponse(in, nil)
			if err != nil {
				t.Fatal(err)
			}
			var body io.Reader = resp.Body
			if resp.StatusCode == 101 {
				body = in
			}
			if n, err := io.Copy(io.Discard, body); n != flood || err != nil {
				t.Fatalf("%d bytes, %v", n, err)
			}
			h.check(t)
		})
	}
	gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept)
	gw.send(post("/events", "e", "x")).expect(t, 409, onced.CodeResponseNotKept)
}

func TestUploadMemory(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n, err := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n, " ", err)
	})}
	go server.Serve(ln)
	defer server.Close()
	gw := startGatewayWith(t, nil, Config{Upstream: "http://" + ln.Addr().String(), Tenant: "single"}, Deps{})
	var h heapMeter
	h.start()
	c := gw.dial(fmt.Sprintf("POST /upload HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n", flood))
	if err := h.writeLargeBody(c); err != nil {
		t.Fatal(err)
	}
	if r := gw.read(c).expect(t, 200, ""); r.body != fmt.Sprint(flood, " <nil>") {
		t.Fatalf("the upstream read %s", r.body)
	}
	h.check(t)
}

// TestSlowClients verifies that a thousand clients that send half a request or do not read their response do
// not slow down others.
func TestSlowClients(t *testing.T) {
	up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		if strings.HasPrefix(r.Header.Get("Idempotency-Key"), "large") {
			fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n", 8<<20) // more than the sockets buffer
			piece := make([]byte, 64<<10)
			for range 8 << 20 / len(piece) {
				if _, err := c.Write(piece); err != nil {
					break
				}
			}
			return false
		}
		io.WriteString(c, created)
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	for i := range 1000 {
		switch {
		case i%20 == 0:
			gw.dial(charge(fmt.Sprint("large", i), "x"))
		case i%3 == 0:
			gw.dial("POST /charge HTTP/1.1\r\nHost: pay.exam")
		case i%3 == 1:
			gw.dial(strings.TrimSuffix(charge(fmt.Sprint("half", i), "a body that does not come"), "does not come"))
		case i%3 == 2:
			gw.dial("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
		}
	}
	began := time.Now()
	var quick sync.WaitGroup
	for i := range 50 {
		quick.Go(func() {
			for _, replayed := range []string{"false", "true"} {
				gw.send(charge(fmt.Sprint("quick", i), "x", "Connection: close")).expect(t, 201, "").replayed(t, replayed)
			}
		})
	}
	quick.Wait()
	if took := time.Since(began); took > 8*time.Second { // less than the timeouts that end the slow requests
		t.Errorf("50 fast clients took %v", took)
	}
	gw.server.Close() // closes the slow connections
}

// testInMemory runs a test with a client of a gateway with these routes, once for HTTP/1.1 and once for HTTP/2.
func testInMemory(t *testing.T, upstream http.HandlerFunc, use func(t *testing.T, c *http.Client), routes ...Route) {
	for _, name := range []string{"HTTP/1.1", "HTTP/2"} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				defer time.Sleep(time.Second) // net/http lingers on a connection whose request it has not read.
				behind, before := memnet.Listen(), memnet.Listen()
				service := &http.Server{Handler: upstream}
				go service.Serve(behind)
				defer service.Close()
				config := Config{Upstream: "http://service", Tenant: "single", Routes: routes}
				g, err := New(config, Deps{Keeper: newHookedKeeper(), Dial: behind.Dial, Logger: slog.New(slog.DiscardHandler)})
				if err != nil {
					t.Fatal(err)
				}
				defer g.Drain(t.Context())
				server := g.Server(config)
				go server.Serve(g.Listener(before))
				defer server.Close()
				transport := &http.Transport{DialContext: before.Dial, Protocols: new(http.Protocols)}
				transport.Protocols.SetHTTP1(name == "HTTP/1.1")
				transport.Protocols.SetUnencryptedHTTP2(name == "HTTP/2")
				defer transport.CloseIdleConnections()
				use(t, &http.Client{Transport: transport})
			})
		})
	}
}

// sendHeaders sends the headers and lets the proxy flush them before the body begins. Otherwise, the flush
// could wait for the lock of a blocked write, and the clock of a synctest bubble stops while a goroutine
// waits for a lock.
func sendHeaders(w http.ResponseWriter) {
	http.NewResponseController(w).Flush()
	time.Sleep(time.Millisecond)
}

func echo(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err == nil {
		w.Write(body)
	}
}

// TestStalledUpload verifies that a client that stops sending a body does not occupy two connections.
func TestStalledUpload(t *testing.T) {
	testInMemory(t, echo, func(t *testing.T, c *http.Client) {
		body, in := io.Pipe()
		defer in.Close()
		go in.Write([]byte("x"))
		start := time.Now()
		resp, err := c.Post("http://gateway/upload", "text/plain", body)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		if resp.StatusCode != 400 || !strings.Contains(string(text), string(onced.CodeInvalidRequest)) || time.Since(start).Round(time.Second) != minPassIdle {
			t.Fatalf("after %v: %d %s", time.Since(start), resp.StatusCode, text)
		}
	})
}

// TestLongUpload verifies that a body can take as long as it needs if the client keeps sending.
func TestLongUpload(t *testing.T) {
	testInMemory(t, echo, func(t *testing.T, c *http.Client) {
		body, in := io.Pipe()
		go func() {
			for range 100 {
				time.Sleep(minPassIdle - time.Second)
				in.Write([]byte("x"))
			}
			in.Close()
		}()
		resp, err := c.Post("http://gateway/upload", "text/plain", body)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if text, err := io.ReadAll(resp.Body); err != nil || len(text) != 100 {
			t.Fatalf("%d %q, %v", resp.StatusCode, text, err)
		}
	})
}

// TestSlowUpstream verifies that the time that the upstream takes to read the body does not count against the
// client.
func TestSlowUpstream(t *testing.T) {
	slow := func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(10 * minPassIdle)
		echo(w, r)
	}
	testInMemory(t, slow, func(t *testing.T, c *http.Client) {
		resp, err := c.Post("http://gateway/upload", "text/plain", strings.NewReader(strings.Repeat("x", 4<<20)))
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if text, err := io.ReadAll(resp.Body); err != nil || len(text) != 4<<20 {
			t.Fatalf("%d with %d bytes, %v", resp.StatusCode, len(text), err)
		}
	})
}

// TestBidirectionalStream verifies that both sides can pause for as long as they need once the upstream
// responds.
func TestBidirectionalStream(t *testing.T) {
	talk := func(w http.ResponseWriter, r *http.Request) {
		rc := http.NewResponseController(w)
		rc.EnableFullDuplex()
		rc.Flush()
		for buffer := make([]byte, 1); ; rc.Flush() {
			if _, err := r.Body.Read(buffer); err != nil {
				return
			}
			w.Write(buffer)
		}
	}
	testInMemory(t, talk, func(t *testing.T, c *http.Client) {
		body, in := io.Pipe()
		resp, err := c.Post("http://gateway/talk", "text/plain", body)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		for range 5 {
			time.Sleep(20 * minPassIdle)
			in.Write([]byte("x"))
			if _, err := io.ReadFull(resp.Body, make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
		}
		in.Close()
		if _, err := io.ReadAll(resp.Body); err != nil {
			t.Fatal(err)
		}
	})
}

// TestEarlyResponse verifies that the gateway does not wait for the rest of a body after the response is
// complete.
func TestEarlyResponse(t *testing.T) {
	early := func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).EnableFullDuplex() // otherwise, it waits for the body
		w.WriteHeader(http.StatusForbidden)
	}
	testInMemory(t, early, func(t *testing.T, c *http.Client) {
		body, in := io.Pipe()
		defer in.Close()
		go in.Write([]byte("x"))
		start := time.Now()
		resp, err := c.Post("http://gateway/upload", "text/plain", body)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if _, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != 403 || time.Since(start) > unreadTimeout {
			t.Fatalf("%d after %v, %v", resp.StatusCode, time.Since(start), err)
		}
	})
}

// TestStalledDownload verifies that a client that stops reading a response does not occupy two connections.
func TestStalledDownload(t *testing.T) {
	var gone chan time.Duration // created in the bubble
	endless := func(w http.ResponseWriter, r *http.Request) {
		sendHeaders(w)
		start := time.Now()
		for buffer := make([]byte, 32<<10); ; {
			if _, err := w.Write(buffer); err != nil {
				gone <- time.Since(start)
				return
			}
		}
	}
	testInMemory(t, endless, func(t *testing.T, c *http.Client) {
		gone = make(chan time.Duration, 1)
		resp, err := c.Get("http://gateway/endless")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if took := <-gone; took.Round(time.Second) != passWriteTimeout {
			t.Fatalf("the response ended after %v, want %v", took, passWriteTimeout)
		}
	})
}

// TestSlowResponse verifies that a response can pause for as long as it needs, and that a client can read it
// slowly.
func TestSlowResponse(t *testing.T) {
	slow := func(w http.ResponseWriter, r *http.Request) {
		sendHeaders(w)
		for range 5 {
			w.Write(make([]byte, 100<<10))
			http.NewResponseController(w).Flush()
			time.Sleep(10 * passWriteTimeout)
		}
	}
	testInMemory(t, slow, func(t *testing.T, c *http.Client) {
		resp, err := c.Get("http://gateway/slow")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		total := 0
		for buffer := make([]byte, 16<<10); ; time.Sleep(passWriteTimeout / 10) {
			n, err := resp.Body.Read(buffer)
			if total += n; err == io.EOF {
				break
			} else if err != nil {
				t.Fatal(err)
			}
		}
		if total != 500<<10 {
			t.Fatalf("received %d bytes", total)
		}
	})
}

// lastDeadline remembers the last read deadline.
type lastDeadline struct {
	http.ResponseWriter
	deadline time.Time
}

func (w *lastDeadline) SetReadDeadline(deadline time.Time) error {
	w.deadline = deadline
	return nil
}

// readerFunc is a function that implements io.Reader.
type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// TestResponseBeginsDuringRead verifies that no deadline remains if a read starts just as the response begins. A leftover
// deadline would end a bidirectional stream.
func TestResponseBeginsDuringRead(t *testing.T) {
	for round := range 1000 {
		w := &lastDeadline{}
		body := &passBody{rc: http.NewResponseController(w), limit: minPassIdle, stream: new(streamSigns)}
		var responded atomic.Bool
		var response sync.WaitGroup
		body.ReadCloser = io.NopCloser(readerFunc(func([]byte) (int, error) {
			if responded.Load() {
				return 0, io.EOF
			}
			return 1, nil
		}))
		response.Go(func() {
			body.removeLimit()
			responded.Store(true)
		})
		if _, err := io.Copy(io.Discard, body); err != nil {
			t.Fatal(err)
		}
		response.Wait()
		if !w.deadline.IsZero() {
			t.Fatalf("round %d: the body still has a deadline", round)
		}
	}
}
