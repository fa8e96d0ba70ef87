package gateway

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/onced/onced"
)

func TestUnmatchedRequests(t *testing.T) {
	log := newLogBuffer()
	gw := startGateway(t, startUpstream(t, respondWith("HTTP/1.1 201 Created\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")), Deps{Logger: slog.New(slog.NewTextHandler(log, nil))},
		Route{Match: "POST /orders/:id/pay"}, Route{Match: "POST /search", Key: "off"})
	for range 2 {
		gw.send(post("/orders/7/pay", "k", "x"))
	}
	gw.expectRuns(1)
	for _, request := range []string{
		post("/order/7/pay?card=1", "k", "x"), post("/order/8/pay", "k", "x"),
		post("/search", "k", "x"), post("/login", "", "x"), strings.Replace(post("/orders", "k", ""), "POST", "GET", 1),
	} {
		gw.send(request).expect(t, 201, "")
	}
	if got := fmt.Sprint(gw.g.RecentCounts().Unmatched); got != "[{POST /order/{id}/pay 2}]" {
		t.Errorf("got %s", got)
	}
	if log.count("matches no route") != 1 || log.count(`request="POST /order/{id}/pay"`) != 1 {
		t.Errorf("got the log\n%s", log)
	}
}

func TestUnmatchedPaths(t *testing.T) {
	var u unmatchedPaths
	for path, want := range map[string]string{
		"/": "/", "/v1/payment_intents/pi_3MtwBw/confirm": "/v1/payment_intents/{id}/confirm", "/v1beta1/jobs/42:cancel": "/v1beta1/jobs/{id}:cancel",
		"/users/a@example.com/": "/users/{id}/", "/oauth2/%0A": "/oauth2/{id}", strings.Repeat("/1", 1000): strings.Repeat("/{id}", maxDepth) + "/*",
	} {
		if got, _ := u.name("POST", path); got != "POST "+want {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
	letters := func(n int) string { return strings.Map(func(c rune) rune { return c - '0' + 'a' }, fmt.Sprint(n)) }
	before := len(u.names)
	for i := range 1000 { // names of customers
		u.name("POST", "/customers/"+letters(i)+"/pay")
	}
	if n := len(u.names) - before; n != maxSiblings+1 {
		t.Errorf("one missing route has %d names", n)
	}
	for i := range 1000 {
		if name, _ := u.name(letters(i), strings.Repeat("/"+strings.Repeat("a", 30), 20)); len(name) > onced.MaxReportNameBytes {
			t.Fatalf("a name has %d bytes", len(name))
		}
	}
	if len(u.names) > maxUnmatched+1 || len(u.children) > maxUnmatched*maxDepth {
		t.Errorf("there are %d names and %d prefixes", len(u.names), len(u.children))
	}
}
