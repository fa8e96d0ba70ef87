package client_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
)

// TestDeadConnection verifies that net/http does not repeat a request if an idle connection breaks.
func TestDeadConnection(t *testing.T) {
	n := newNetwork(always(deliver))
	var deaths atomic.Int64
	dying := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "dies") {
			deaths.Add(1)
			conn, _, err := http.NewResponseController(w).Hijack()
			if err != nil {
				t.Error(err)
				return
			}
			conn.Close()
			return
		}
		n.handler.ServeHTTP(w, r)
	}))
	defer dying.Close()
	other := httptest.NewServer(n.handler)
	defer other.Close()
	c, err := client.New(client.Config{Nodes: []string{dying.URL, other.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer finish(t, c, n)
	if _, err := c.Reserve(within(t, 10*time.Second), reserveOf("lives")); err != nil {
		t.Fatal(err)
	}
	r, err := c.Reserve(within(t, 10*time.Second), reserveOf("dies"))
	if err != nil || r.Repeated {
		t.Errorf("%+v, %v", r, err)
	}
	if deaths.Load() != 1 {
		t.Errorf("the node got the request %d times", deaths.Load())
	}
}

// TestNoRedirect verifies that the client does not follow redirects.
func TestNoRedirect(t *testing.T) {
	n := newNetwork(always(deliver))
	var followed atomic.Bool
	elsewhere := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { followed.Store(true) }))
	defer elsewhere.Close()
	pointing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, elsewhere.URL+r.URL.Path, http.StatusTemporaryRedirect)
	}))
	defer pointing.Close()
	c, err := client.New(client.Config{Nodes: []string{pointing.URL}, Rounds: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer finish(t, c, n)
	own := reserveOf("k")
	own.Owner = "mine" // prevents a cancel
	_, err = c.Reserve(within(t, 5*time.Second), own)
	wantCode(t, err, onced.CodeUnavailable)
	if followed.Load() {
		t.Error("the client sent its token and the request to another server")
	}
}

// TestOversizedResult uses a real connection, which the node closes without reading the call.
func TestOversizedResult(t *testing.T) {
	n := newNetwork(always(deliver))
	node := httptest.NewServer(n.handler)
	defer node.Close()
	c, err := client.New(client.Config{Nodes: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer finish(t, c, n)
	large := func(context.Context, client.Attempt) (string, error) { return strings.Repeat("x", 8<<20), nil }
	for _, want := range []onced.Code{"", onced.CodeResponseNotKept} {
		_, err := client.Once(t.Context(), c, "k", large, nil)
		wantCode(t, err, want)
	}
}
