package client_test

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/testenv"
)

func keyInBody(o *client.Options) {
	o.Key = func(r *http.Request) (string, error) {
		body, err := io.ReadAll(r.Body)
		return string(body), err
	}
}

func TestKeyFunction(t *testing.T) {
	keeper, handler := newKeeper(), respondingWith(201, "{}")
	send := func(h http.Handler, header, body string, status int, runs int64) {
		t.Helper()
		if w := do(h, chargeRequest(t.Context(), header, body)); w.Code != status || handler.runs.Load() != runs {
			t.Errorf("got %d %s after %d runs, want %d after %d", w.Code, w.Body, handler.runs.Load(), status, runs)
		}
	}
	inner := protect(keeper, handler, keyInBody)
	send(protect(keeper, &charge{then: inner.ServeHTTP}, keyInBody), "", "twice", 201, 1)

	withHeader := protect(keeper, &charge{then: inner.ServeHTTP})
	send(withHeader, "first", "event", 201, 2)
	send(withHeader, "second", "event", 201, 2)

	optional := protect(keeper, handler, keyInBody, func(o *client.Options) { o.Optional, o.MaxRequest = true, 3 })
	send(optional, "", "long", 413, 2) // The key can be in the part that is not read.
	anonymous := chargeRequest(t.Context(), "", "")
	anonymous.Header.Del("X-Account")
	if w := do(optional, anonymous); w.Code != 201 {
		t.Errorf("a request without a key and an account got %d", w.Code)
	}
}

func TestBrowserWaits(t *testing.T) {
	for wait, want := range map[time.Duration]time.Duration{0: 10 * time.Second, time.Second: time.Second, -1: 0} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			done := make(chan struct{})
			defer close(done)
			h := protect(newKeeper(), &charge{then: func(http.ResponseWriter, *http.Request) { <-done }}, func(o *client.Options) { o.Wait = wait })
			go do(h, chargeRequest(t.Context(), "k", "{}"))
			synctest.Wait()
			r, began := chargeRequest(t.Context(), "k", "{}"), time.Now()
			r.Header.Set("Sec-Fetch-Mode", "navigate")
			if w := do(h, r); w.Code != 409 || time.Since(began).Round(time.Second) != want || w.Header().Get("Retry-After") == "" {
				t.Errorf("with Wait %s, got %d and %v after %s", wait, w.Code, w.Header(), time.Since(began))
			}
		})
	}
}

func TestSlowUpload(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		r := chargeRequest(t.Context(), "k", "")
		body, sender := io.Pipe()
		r.Body, r.ContentLength = body, 90_000
		go func() {
			defer sender.Close()
			for range 18 { // 40 kbit/s
				time.Sleep(time.Second)
				_, _ = io.WriteString(sender, strings.Repeat("x", 5000))
			}
		}()
		if w := do(protect(newKeeper(), respondingWith(201, "{}")), r); w.Code != 201 {
			t.Errorf("got %d %s", w.Code, w.Body)
		}
	})
}
