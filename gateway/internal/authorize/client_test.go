package authorize

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// service refuses calls without an Authorization header, and passes the others to handle.
type service struct {
	handle           http.HandlerFunc
	calls, anonymous atomic.Int64
}

func (s *service) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if r.Header["Authorization"] == nil {
		s.anonymous.Add(1)
		w.WriteHeader(http.StatusUnauthorized)
	} else if s.calls.Add(1); s.handle != nil {
		s.handle(w, r)
	}
	return w.Result(), r.Context().Err()
}

var whoami = Endpoint{path: "/whoami"}

func newClient(s *service) *Client {
	return &Client{Upstream: &url.URL{Scheme: "http", Host: "service"}, Transport: s, Cache: 5 * time.Second, Timeout: 4 * time.Second}
}

func bearer(token string) Caller {
	return Caller{Host: "pay.example", Header: http.Header{"Authorization": {"Bearer " + token}}}
}

func TestGrantCountsFromStartOfCall(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var revoked atomic.Bool
		s := &service{handle: func(w http.ResponseWriter, _ *http.Request) {
			if revoked.Load() {
				w.WriteHeader(http.StatusUnauthorized)
			}
			time.Sleep(3 * time.Second)
		}}
		c := newClient(s)
		expect := func(granted bool, calls int64) {
			t.Helper()
			result, err := c.Check(t.Context(), whoami, bearer("a"))
			if err != nil || (result.Refusal == nil) != granted || s.calls.Load() != calls {
				t.Errorf("got %+v, %v after %d calls; want granted = %t after %d", result, err, s.calls.Load(), granted, calls)
			}
		}
		var group sync.WaitGroup
		for range 20 {
			group.Go(func() { expect(true, 1) })
		}
		group.Wait()
		revoked.Store(true)
		time.Sleep(2*time.Second - 1)
		expect(true, 1)
		time.Sleep(time.Nanosecond)
		expect(false, 2)
		revoked.Store(false)
		expect(true, 3) // A refusal is not cached.
		if n := s.anonymous.Load(); n != 1 {
			t.Errorf("%d calls without credentials, want 1", n)
		}
		time.Sleep(anonymousPause)
		if expect(true, 4); s.anonymous.Load() != 2 {
			t.Error("the call without credentials was not repeated")
		}
	})
}

func TestCacheTellsCallsApart(t *testing.T) {
	s := &service{}
	c := newClient(s)
	for i, caller := range []Caller{
		bearer("a"), bearer("b"), {Host: "other.example", Header: bearer("a").Header},
		{Host: "pay.example", Header: http.Header{"Authorization": {"Bearer a"}, "Cookie": {"a", "b"}}},
		{Host: "pay.example", Header: http.Header{"Authorization": {"Bearer a"}, "Cookie": {"a b"}}},
	} {
		for j, e := range []Endpoint{whoami, {path: "/whoami", query: "admin"}} {
			for range 2 {
				if _, err := c.Check(t.Context(), e, caller); err != nil || s.calls.Load() != int64(2*i+j+1) {
					t.Fatalf("%v at %s: %d calls (error: %v)", caller, e, s.calls.Load(), err)
				}
			}
		}
	}
}

func TestLimits(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := &service{handle: func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }}
		c := newClient(s)
		var group sync.WaitGroup
		for i := range maxCalls {
			group.Go(func() {
				if _, err := c.Check(t.Context(), whoami, bearer(fmt.Sprint(i))); err == nil || !strings.Contains(err.Error(), "authorize_timeout") {
					t.Errorf("a call to a hanging service returned %v", err)
				}
			})
		}
		synctest.Wait()
		if _, err := c.Check(t.Context(), whoami, bearer("one more")); !errors.Is(err, errBusy) {
			t.Errorf("got %v, want %v", err, errBusy)
		}
		group.Wait()
		s.handle = nil
		for i := range maxEntries + 10 {
			if _, err := c.Check(t.Context(), whoami, bearer(fmt.Sprint(i))); err != nil {
				t.Fatal(err)
			}
		}
		if n := len(c.callers.entries); n != maxEntries {
			t.Errorf("the cache has %d entries, want %d", n, maxEntries)
		}
	})
}

func TestAccountInResponse(t *testing.T) {
	for _, c := range []struct {
		source, body string
		lines        []string
		want         string // "" means an error
	}{
		{source: "body:/user/id", body: `{"user":{"id":"j\u00f6@example.com"}}`, want: "jö@example.com"},
		{source: "body:/id", body: `{"id":12345678901234567891}`, want: "12345678901234567891"},
		{source: "body:/id", body: `{"id":"7"}`, want: "7"},
		{source: "header:x-account", lines: []string{"acme"}, want: "acme"},
		{source: "header:X-Account"},
		{source: "header:X-Account", lines: []string{""}},
		{source: "header:X-Account", lines: []string{"undefined"}},
		{source: "header:X-Account", lines: []string{"a", "b"}},
		{source: "body:/id", body: `{}`},
		{source: "body:/id", body: `{"id":null}`},
		{source: "body:/id", body: `{"id":" "}`},
		{source: "body:/id", body: `{"id":"None"}`},
		{source: "body:/id", body: `{"id":true}`},
		{source: "body:/id", body: `{"id":1.2e19}`},
		{source: "body:/id", body: `{"id":{"a":1}}`},
		{source: "body:/id", body: `{"id":"\ud800"}`},
		{source: "body:/id", body: `{"id":"a","id":"b"}`},
		{source: "body:/id", body: `{"id":"a"`},
		{source: "body:/id", body: `{"id":"` + strings.Repeat("a", 1025) + `"}`},
		{source: "body:/id", body: `{"id":"a"}` + strings.Repeat(" ", maxBody)},
		{source: "body:/id", body: `<html>`},
	} {
		client := newClient(&service{handle: func(w http.ResponseWriter, _ *http.Request) {
			w.Header()["X-Account"] = c.lines
			io.WriteString(w, c.body)
		}})
		var err error
		if client.Source, err = ParseSource(c.source); err != nil {
			t.Fatal(err)
		}
		if result, err := client.Check(t.Context(), whoami, bearer("a")); result.Account != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%s of %q %.40s: got %q, %v; want %q", c.source, c.lines, c.body, result.Account, err, c.want)
		}
	}
}
