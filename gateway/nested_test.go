package gateway

import (
	"bytes"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
)

func TestMiddlewareBehindTheGateway(t *testing.T) {
	for _, c := range []struct {
		scope  string
		guard  onced.Guard
		status int
	}{{"", onced.Guard{}, 504}, {"shop", onced.Guard{Label: "order", Name: "POST /orders/{}/pay"}, 409}, {"shop", onced.Guard{}, 200}} {
		keeper := newHookedKeeper()
		service := httptest.NewServer(client.Middleware(keeper, client.Options{
			Account: client.HeaderAccount("X-Account"), Scope: func(*http.Request) string { return c.scope }, OncePer: c.guard,
			Labels: func(*http.Request) (client.Labels, error) { return client.Labels{"order": 7}, nil },
		})(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
		t.Cleanup(service.Close)
		var log bytes.Buffer
		g, err := New(Config{Upstream: service.URL, Tenant: "header:X-Account", Routes: []Route{payOnce}},
			Deps{Keeper: keeper, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		s := &till{t: t, g: g}
		s.pay("a").want(c.status)
		s.stop()
		if strings.Contains(log.String(), "its own scope") != (c.status != 200) {
			t.Errorf("%+v: the log is %q", c, &log)
		}
	}
}
