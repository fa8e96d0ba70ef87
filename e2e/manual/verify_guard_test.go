//go:build e2e

package manual

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// orderShop charges for each POST request, and has a correct lookup.
type orderShop struct {
	outcome string // its Onced-Outcome for charges

	mu      sync.Mutex
	orders  []string // of the charges
	charges map[string]string
}

func (s *orderShop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var body struct{ Order json.Number }
	_ = json.NewDecoder(r.Body).Decode(&body) // Lookups have none.
	s.mu.Lock()
	defer s.mu.Unlock()
	id := r.Header.Get("X-Account") + " " + cmp.Or(r.URL.Query().Get("key"), r.Header.Get("Idempotency-Key"))
	w.Header().Set("Content-Type", "application/json")
	switch {
	case r.Method == http.MethodPost:
		s.orders = append(s.orders, cmp.Or(string(body.Order), r.URL.Path))
		if s.charges[id] = fmt.Sprintf(`{"id":%d}`, len(s.orders)); s.outcome != "" {
			w.Header().Set("Onced-Outcome", s.outcome)
		}
	case s.charges[id] == "":
		w.Header().Set("Onced-Outcome", "not-executed")
		w.WriteHeader(http.StatusNotFound)
	}
	io.WriteString(w, s.charges[id])
}

// TestVerifyGuard counts the charges of each test, and the orders that they are for.
func TestVerifyGuard(t *testing.T) {
	t.Parallel()
	const (
		inPath  = `labels: {order: "path:order"}, tombstone: 90d, `
		oncePer = inPath + "once_per: order"
		skipped = "accounts skipped, lookup account skipped, cut connection skipped"
	)
	for _, c := range []struct {
		name, route string
		running     string // the route of the gateway, if it differs
		order, body string
		args        []string
		outcome     string
		want, text  string // the checks that do not pass, and a part of the output
		charges     int
		again       int // of those, the ones for an order that has one already
	}{
		{name: "once_per", route: oncePer, order: "{order}", charges: 3, text: "it is still unused"},
		{name: "no tombstone", route: `labels: {order: "path:order"}, once_per: order`, order: "{order}", charges: 3},
		{name: "short tombstone", route: `labels: {order: "path:order"}, once_per: order, tombstone: 1h`, order: "{order}", charges: 3,
			want: "options note", text: "after 25h0m0s, a new key can run"},
		{name: "short retention of a success", route: `labels: {order: "path:order"}, once_per: order, retention: 30d, retention_by_status: {2xx: 1h, 4xx: 1m}`,
			order: "{order}", charges: 3, want: "options note", text: "after 1h0m0s, a new key can run"},
		{name: "across accounts", route: inPath + "once_per: {label: order, across_accounts: true}, scope: route, contract: stripe", order: "{number}", charges: 3},
		{name: "in the body", route: `labels: {order: "body:/order"}, once_per: order, tombstone: 90d, fingerprint: {ignore_fields: [/order]}`,
			order: "any", body: `{"order":{order},"amount":5}`, charges: 3},
		{name: "existing orders", route: oncePer, order: "{order}", args: []string{"--order=A-1", "--order=A-2", "--order=A-3"}, charges: 3, text: "the order is A-1"},
		{name: "too few orders", route: oncePer, order: "{order}", args: []string{"--order=A-1", "--order=A-2"}, charges: 2,
			want: "cut connection skipped", text: "one more unpaid order"},
		{name: "one order", route: oncePer, order: "A-1", charges: 1, want: skipped, text: "write {order}"},
		{name: "order is the key", route: oncePer, order: "{key}", charges: 2,
			want: "accounts skipped, lookup account skipped, second key skipped, refused key skipped", text: "write {order} only"},
		{name: "one_at_a_time", route: inPath + "one_at_a_time: order", order: "A-1", charges: 4, again: 3, text: "it runs after the first"},
		{name: "guard not reloaded", route: oncePer, running: inPath, order: "{order}", charges: 3,
			want: "same guard error, second key skipped, refused key skipped", text: "SIGHUP"},
		{name: "success marked as declined", route: oncePer, order: "{order}", outcome: "declined", charges: 4, again: 1,
			want: "second key error, refused key skipped", text: "can be paid twice"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			shop := &orderShop{outcome: c.outcome, charges: map[string]string{}}
			service := httptest.NewServer(shop)
			t.Cleanup(service.Close)
			file := func(route string) string {
				return rig.WriteFile(t, "gateway: {addr: '127.0.0.1:0', service: shop, upstream: "+service.URL+", account: 'header:X-Account', routes: [{match: 'POST /orders/{order}/pay', "+
					"on_unknown: lookup, lookup: 'GET /orders/{order}/charges?key={key}', lookup_by_account: true, "+route+"}]}")
			}
			address := rig.StartNode(t, nil, "--config", file(cmp.Or(c.running, c.route))).Gateway
			args := append([]string{"verify", "--config", file(c.route), "--yes", "--output", "json", address + "/orders/" + c.order + "/pay",
				"--json", cmp.Or(c.body, `{"amount":5}`), "-H", "X-Account: acme", "--other-account", "X-Account: globex"}, c.args...)
			stdout, stderr, _ := rig.Invoke(t, nil, args...)
			var report verifyReport
			if err := json.Unmarshal([]byte(stdout), &report); err != nil {
				t.Fatalf("%v: %s%s", err, stdout, stderr)
			}
			var failed []string
			for _, check := range report.Checks {
				early := check.Name == "cut connection" && check.Level == "note" // The service responded before the cut.
				if check.Level != "ok" && !early {
					failed = append(failed, check.Name+" "+string(check.Level))
				}
			}
			if got := strings.Join(failed, ", "); got != c.want || !strings.Contains(stdout, c.text) {
				t.Errorf("got %q, want %q with %q:\n%s", got, c.want, c.text, stdout)
			}
			if c.name == "one order" {
				if stdout, _, code := rig.Invoke(t, nil, args...); code != rig.ExitFailed || !strings.Contains(stdout, "a guard refused the sample") {
					t.Errorf("the second test has the exit code %d:\n%s", code, stdout)
				}
			}
			shop.mu.Lock()
			defer shop.mu.Unlock()
			announced := fmt.Sprintf("causes %d real operation", c.charges)
			if c.outcome != "" {
				announced = "If the guard fails to stop that"
			}
			orders := slices.Compact(slices.Sorted(slices.Values(shop.orders)))
			if len(shop.orders) != c.charges || len(orders) != c.charges-c.again || !strings.Contains(stderr, announced) {
				t.Errorf("the charges are for %q, after:\n%s", shop.orders, stderr)
			}
		})
	}
}

func TestVerifyGuardSendsNothing(t *testing.T) {
	t.Parallel()
	for text, args := range map[string][]string{
		"lacks the value of the route's guard": {"--json", `{"amount":5}`},
		"does not contain {order}":             {"--json", `{"order":7}`, "--order", "8"},
		"occurs twice":                         {"--json", `{"order":{order}}`, "--order", "8", "--order", "8"},
		"--order: invalid value":               {"--json", `{"order":{order}}`, "--order", `8,"amount":9`},
	} {
		file, url, requests := rig.UntouchedService(t, `labels: {order: "body:/order"}, once_per: order`)
		stdout, stderr, code := rig.Invoke(t, nil, append([]string{"verify", "--config", file, url, "--yes", "-H", "X-Account: a"}, args...)...)
		if code != rig.ExitRefused || !strings.Contains(stderr, text) || requests.Load() != 0 {
			t.Errorf("%q: exit code %d, %d requests\n%s%s", args, code, requests.Load(), stdout, stderr)
		}
	}
}
