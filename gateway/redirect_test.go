package gateway

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
)

// redirecting returns an upstream that redirects the paths in to, and charges at any other path.
func redirecting(t *testing.T, status string, to map[string]string) *fakeUpstream {
	return startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		if location := to[r.URL.Path]; location != "" {
			io.WriteString(c, "HTTP/1.1 "+status+"\r\nLocation: "+location+"\r\nContent-Type: text/plain\r\nContent-Length: 7\r\n\r\nmoved\r\n")
		} else {
			io.WriteString(c, created)
		}
		return false
	})
}

// charges returns the number of requests for a path.
func (u *fakeUpstream) charges(path string) (n int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, request := range u.requests {
		if strings.HasPrefix(request, "POST "+path+" ") {
			n++
		}
	}
	return n
}

// follow charges with a client that follows redirects, as most do, and returns the last response.
func (gw *testGateway) follow(path, key, body string) *http.Response {
	gw.t.Helper()
	r, err := http.NewRequestWithContext(gw.t.Context(), http.MethodPost, "http://"+gw.addr+path, strings.NewReader(body))
	if err != nil {
		gw.t.Fatal(err)
	}
	r.Header.Set("X-Account", "acme")
	r.Header.Set("Idempotency-Key", key)
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return connect(ctx, gw.ln) }
	client := &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	resp, err := client.Do(r)
	if err != nil {
		gw.t.Fatal(err)
	}
	resp.Body.Close()
	return resp
}

// TestRedirectedCharge verifies that a redirected operation happens once, and that a retry at the first URL
// receives its response.
func TestRedirectedCharge(t *testing.T) {
	for _, status := range []string{"307 Temporary Redirect", "308 Permanent Redirect"} {
		for name, route := range map[string]Route{
			"default": {}, "stripe": {Contract: "stripe"}, "realtime": {Contract: "realtime"}, "scope: route": {Scope: "route"},
		} {
			t.Run(name+"/"+status, func(t *testing.T) {
				up := redirecting(t, status, map[string]string{"/charge": "/charge/", "/charge/": "/v2/charge"})
				second := route
				route.Match, second.Match = "POST /charge", "POST /v2/charge"
				gw := startGateway(t, up, Deps{}, route, second)
				for i, path := range []string{"/charge", "/charge", "/charge/", "/v2/charge", "/charge"} {
					resp := gw.follow(path, "k", "x")
					replayed := resp.Header.Get("Idempotency-Replayed") + resp.Header.Get("Idempotent-Replayed")
					if resp.StatusCode != 201 || (replayed == "true") != (i > 0) {
						t.Fatalf("request %d for %s: %d, replayed: %s", i, path, resp.StatusCode, replayed)
					}
				}
				if n := up.charges("/v2/charge"); n != 1 {
					t.Fatalf("%d charges", n)
				}
			})
		}
	}
}

// TestReplayedRedirect verifies that a redirect is replayed as it was stored. Another payload is still a
// conflict, at both URLs.
func TestReplayedRedirect(t *testing.T) {
	up := redirecting(t, "308 Permanent Redirect", map[string]string{"/charge": "/charge/"})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	first := gw.send(charge("k", "x")).expect(t, 308, "").replayed(t, "false")
	gw.send(charge("k", "x")).expect(t, 308, "").replayed(t, "false") // the key is unused until the client follows
	gw.send(post("/charge/", "k", "x")).expect(t, 201, "").replayed(t, "false")
	gw.expectRuns(3)
	again := gw.send(charge("k", "x")).expect(t, 308, "").replayed(t, "true")
	if again.body != first.body || again.header.Get("Location") != "/charge/" {
		t.Fatalf("got\n%v", again)
	}
	gw.send(charge("k", "y")).expect(t, 409, onced.CodeConflict)
	gw.send(post("/charge/", "k", "y")).expect(t, 409, onced.CodeConflict)
	gw.send(charge("k", "x", "Prefer: respond-async")).expect(t, 308, "").replayed(t, "true")
	gw.expectRuns(3)
}

// TestReplayedRedirectWithoutBody verifies that the body of a redirect is left out if it is too large or may
// be truncated.
func TestReplayedRedirectWithoutBody(t *testing.T) {
	for name, rest := range map[string]string{
		"no length": "Content-Type: text/plain\r\n\r\nmov", "large": "Content-Length: 2000\r\n\r\n" + randomBody(2000), "large, chunked": "Transfer-Encoding: chunked\r\n\r\n7d0\r\n" + randomBody(2000) + "\r\n0\r\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
				text := created
				if r.URL.Path == "/charge" {
					text = "HTTP/1.1 307 Temporary Redirect\r\nLocation: /charge/\r\n" + rest
				}
				io.WriteString(c, text)
				return false
			})
			gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", MaxResponse: "1KiB"})
			gw.follow("/charge", "k", "x")
			if r := gw.send(charge("k", "x")).expect(t, 307, "").replayed(t, "true"); r.body != "" || r.header.Get("Location") != "/charge/" {
				t.Fatalf("got\n%v", r)
			}
			gw.expectRuns(2)
		})
	}
}

// TestLatestRedirectIsReplayed has an upstream that changes its redirect before the client follows it.
func TestLatestRedirectIsReplayed(t *testing.T) {
	up := startUpstream(t, func(n int, r *http.Request, c net.Conn) bool {
		text := created
		if r.URL.Path == "/charge" {
			text = fmt.Sprintf("HTTP/1.1 307 Temporary Redirect\r\nLocation: /charge-%d\r\nContent-Length: 0\r\n\r\n", n)
		}
		io.WriteString(c, text)
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"}, Route{Match: "POST /charge-2"})
	gw.send(charge("k", "x")).expect(t, 307, "")
	for range 2 {
		if resp := gw.follow("/charge", "k", "x"); resp.StatusCode != 201 {
			t.Fatalf("got %d", resp.StatusCode)
		}
	}
	if n := up.charges("/charge-2"); n != 1 {
		t.Fatalf("%d charges", n)
	}
}

// TestStoredRedirect verifies that a route can declare a redirect to be the result of the operation.
func TestStoredRedirect(t *testing.T) {
	up := redirecting(t, "308 Permanent Redirect", map[string]string{"/charge": "/receipt"})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", Store: []string{"2xx", "308"}})
	for _, replayed := range []string{"false", "true"} {
		gw.send(charge("k", "x")).expect(t, 308, "").replayed(t, replayed)
	}
	gw.expectRuns(1)
}

// TestUnrecordedRedirect verifies that a client never receives a redirect that would lead to a conflict.
func TestUnrecordedRedirect(t *testing.T) {
	for name, broken := range map[string]func(*hookedKeeper) *func() error{
		"stored":   func(k *hookedKeeper) *func() error { return &k.complete },
		"released": func(k *hookedKeeper) *func() error { return &k.release },
	} {
		runInVirtualTime(t, name, func(t *testing.T) {
			up := redirecting(t, "308 Permanent Redirect", map[string]string{"/charge": "/charge/"})
			gw := startGateway(t, up, Deps{RequestTimeout: time.Second}, Route{Match: "POST /charge"})
			gw.keeper.hook(broken(gw.keeper), unavailable)
			if r := gw.send(charge("k", "x")); r.status < 500 {
				t.Fatalf("got\n%v", r)
			}
			gw.keeper.hook(broken(gw.keeper), nil)
			// The gateway releases the key in the background.
			gw.keeper.Keeper.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Key: "k"}, Wait: onced.MaxWait})
			if resp := gw.follow("/charge", "k", "x"); resp.StatusCode != 201 {
				t.Fatalf("got %d", resp.StatusCode)
			}
		})
	}
}

// TestRedirectToAnotherScope verifies that a retry does not run at the first URL if the second URL has its
// own record, even if the upstream has stopped redirecting.
func TestRedirectToAnotherScope(t *testing.T) {
	for _, scope := range []string{"account", "route"} {
		var stopped atomic.Bool
		up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
			if r.URL.Path == "/pay" && !stopped.Load() {
				io.WriteString(c, "HTTP/1.1 307 Temporary Redirect\r\nLocation: /eu/pay\r\nContent-Length: 0\r\n\r\n")
			} else {
				io.WriteString(c, created)
			}
			return false
		})
		gw := startGateway(t, up, Deps{}, Route{Match: "POST /pay", Scope: scope}, Route{Match: "POST /eu/pay", Scope: scope})
		for range 2 {
			if resp := gw.follow("/pay", "k", "x"); resp.StatusCode != 201 || resp.Request.URL.Path != "/eu/pay" {
				t.Fatalf("scope %s: %d from %s", scope, resp.StatusCode, resp.Request.URL)
			}
			stopped.Store(true)
		}
		gw.expectRuns(2) // the redirect and the charge
	}
}

// TestRedirectOnBusyRoute verifies that a busy route replays a redirect instead of reporting a conflict,
// whose advice is to use a new key.
func TestRedirectOnBusyRoute(t *testing.T) {
	up := redirecting(t, "308 Permanent Redirect", map[string]string{"/charge": "/charge/"})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", MaxConcurrent: "1"})
	gw.follow("/charge", "k", "x")
	gw.g.config.Load().limiters["POST /charge"].acquire("")
	gw.send(charge("k", "x")).expect(t, 308, "").replayed(t, "true")
	gw.send(charge("k", "y")).expect(t, 409, onced.CodeConflict)
}
