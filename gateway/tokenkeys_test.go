package gateway

import (
	"net/http"
	"net/http/httptest"
	"runtime/pprof"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestReloadsOfRemoteKeys(t *testing.T) {
	issuer, down := newTokenIssuer(t), new(atomic.Bool)
	keys := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusBadGateway)
		} else {
			http.ServeFile(w, r, issuer.file)
		}
	}))
	defer keys.Close()
	gw := startGatewayWith(t, startUpstream(t, respondWith(created)), Config{Tenant: "jwt:sub", JWTKeys: keys.URL, Routes: []Route{{Match: "POST /charge"}}}, Deps{})
	request := charge("k", "x", issuer.header("alice", "1", time.Hour))
	reload := func(source string) reply {
		t.Helper()
		c := *gw.g.Config()
		c.JWTKeys = source
		if err := gw.g.Reload(c); err != nil {
			t.Fatal(err)
		}
		return gw.send(request)
	}
	gw.send(request).expect(t, 201, "")
	down.Store(true)
	reload(keys.URL).expect(t, 201, "")
	mistyped := *gw.g.Config()
	mistyped.JWTKeys += "/typo"
	if err := gw.g.Reload(mistyped); err == nil || !strings.Contains(err.Error(), "502") {
		t.Errorf("a URL without keys: got %v", err)
	}
	gw.send(request).expect(t, 201, "")
	got := gw.send(charge("k", "x", newTokenIssuer(t).header("alice", "2", time.Hour)))
	if got.status == 201 || strings.Contains(got.body, keys.URL) {
		t.Errorf("got %v, want a refusal without details of the provider", got)
	}
	down.Store(false)
	for i := range 10 {
		reload(keys.URL+"/"+strconv.Itoa(i)).expect(t, 201, "")
	}
	var goroutines strings.Builder
	pprof.Lookup("goroutine").WriteTo(&goroutines, 2)
	// A goroutine that has not run yet shows only its creator.
	if n := strings.Count(goroutines.String(), "jwks.(*Remote).Follow in goroutine"); n == 0 || n > 3 { // The last ones can still be returning.
		t.Errorf("%d goroutines follow the keys, want 1", n)
	}
	reload(issuer.file).expect(t, 201, "")
	gw.expectRuns(1)
}
