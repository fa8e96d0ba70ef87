//go:build e2e && long && linux

package releases

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// mixedRoutes has routes for which the defaults of 1.3.0 and 1.4.0 differ.
const mixedRoutes = `
  account: header:X-Account
  service: shop
  routes:
    - {match: "/refunds/{id}"}
    - {match: "PUT /refunds/named", scope: route}
    - {match: "POST /charges", lookup: "GET /found/{key}"}
    - {match: "/all/*"}
    - {match: "DELETE /all/named"}
`

// TestOldAndNewDefaults sends each request to a gateway of 1.3.0 and to a current one, in both orders.
func TestOldAndNewDefaults(t *testing.T) {
	testenv.Processes(t)
	rec := &recorder{site: newSite(t, current(t), t.TempDir(), nil), release: withSetup}
	rec.configure("")
	rec.startNodes()
	var runs atomic.Int64
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		if runs.Add(1); r.URL.Query().Has("throttled") {
			w.WriteHeader(http.StatusTooManyRequests)
		}
	}))
	defer service.Close()
	write(t, rec.path("mixed"), "gateway:\n  upstream: "+service.URL+mixedRoutes)
	var gateways [2]string // the old one, and the new one
	for i, binary := range []string{withSetup.build(t, withSetup.source(t)).onced, rec.onced} {
		health := freeAddr(t)
		gateways[i] = freeAddr(t)
		p := spawn(t, binary, "gateway", "--config", rec.path("mixed"), "--nodes", "http://"+rec.addrs[toAPI], "--token-file", rec.path("gateway.token"),
			"--gateway-secret-file", rec.path("gateway.secret"), "--gateway-addr", gateways[i], "--http-addr", health)
		awaitReady(t, p, health, "/readyz")
	}

	for n, c := range []struct {
		line string
		runs [2]int64 // for the gateways old, new, old, new; and for new, old, new, old
	}{
		// 1.3.0 protects these.
		{"POST /refunds/7", [2]int64{1, 1}},
		{"PATCH /refunds/7.json", [2]int64{1, 1}},
		{"PUT /refunds/named", [2]int64{1, 1}},
		{"POST /charges", [2]int64{1, 1}},
		{"POST /all/a.json", [2]int64{1, 1}},
		{"POST /all/a,b", [2]int64{1, 1}},
		{"DELETE /all/named", [2]int64{1, 1}},
		// 1.3.0 runs these each time, and the current gateway once.
		{"PUT /refunds/7", [2]int64{3, 3}},
		{"DELETE /all/other", [2]int64{3, 3}},
		{"POST /charges.json", [2]int64{3, 3}},
		// 1.3.0 releases the key, but respects the unknown outcome that the current gateway leaves.
		{"POST /charges?throttled", [2]int64{2, 1}},
	} {
		for first, want := range c.runs {
			req, before := charge("").at(c.line).with(fmt.Sprint("Idempotency-Key: k", n, "-", first)), runs.Load()
			for turn := range 4 {
				rec.sendTo(gateways[(first+turn)%2], req)
			}
			if got := runs.Load() - before; got != want {
				t.Errorf("%s ran %d times, want %d (first gateway: %d)", c.line, got, want, first)
			}
		}
	}
}
