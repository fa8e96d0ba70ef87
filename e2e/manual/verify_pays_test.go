//go:build e2e

package manual

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// TestVerifyPays plants mistakes in the lookup of an order. No test may pay an order twice.
func TestVerifyPays(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, pays, running, order string
		// says has the status of an order before any charge, of the first paid order, of later ones, and of unpaid ones then.
		says       string
		want, text string // the first check that does not pass, and a part of the output
		charges    int
		keyless    bool // the key is optional, and the lookup is a full URL
	}{
		{name: "correct", charges: 3, text: "it is refused for the same order"},
		{name: "keyless", keyless: true, charges: 3, text: "does not check who is asking"},
		{name: "no proof", pays: "proof: false", charges: 3, want: "options warning", text: "needs an operator"},
		{name: "one order", order: "A-1", charges: 1, want: "accounts skipped", text: "write {order}"},
		{name: "not reloaded", running: "proof: false", charges: 3, want: "same lookup error", text: "SIGHUP"},
		{name: "wrong field", pays: "proof: true, field: /state", want: "order before error", text: "no field /state"},
		{name: "404 without a payment", says: "404 paid paid 404", want: "order before error", text: "status 404"},
		{name: "always paid", says: "paid paid paid paid", want: "order before error", text: "cannot be paid"},
		{name: "never paid", says: "unpaid unpaid unpaid unpaid", charges: 2, want: "order after error", text: "does not say paid"},
		{name: "failed after a success", says: "unpaid failed failed unpaid", charges: 2, want: "order after error", text: "would pay again"},
		{name: "another word", says: "unpaid captured captured unpaid", charges: 2, want: "order after error", text: "captured"},
		{name: "stays pending", says: "unpaid pending pending unpaid", charges: 2, want: "order after skipped", text: "still says pending"},
		{name: "ignores the order", says: "unpaid paid paid paid", charges: 1, want: "order after error", text: "another order"},
		{name: "misses a lost response", says: "unpaid paid unpaid unpaid", charges: 3, want: "cut connection error", text: "does not say paid"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			var mu sync.Mutex
			var paid []string
			says := strings.Fields(cmp.Or(c.says, "unpaid paid paid unpaid"))
			service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				mu.Lock()
				defer mu.Unlock()
				status := says[3*min(len(paid), 1)]
				i := slices.Index(paid, r.URL.Path)
				if i >= 0 {
					status = says[1+min(i, 1)]
				}
				if r.Method == http.MethodPost {
					if paid = append(paid, r.URL.Path); i >= 0 {
						t.Errorf("%s was paid twice", r.URL.Path)
					}
				} else if status == "404" {
					w.WriteHeader(http.StatusNotFound)
				}
				fmt.Fprintf(w, `{"status":%q}`, status)
			}))
			t.Cleanup(service.Close)
			after := "30s" // Only a wrong lookup makes the command wait for it.
			if strings.HasPrefix(c.want, "order") {
				after = "0s"
			} else if c.says != "" {
				after = "3s"
			}
			key, origin := "required", ""
			if c.keyless {
				key, origin = "optional", service.URL
			}
			file := func(pays string) string {
				return rig.WriteFile(t, "gateway: {addr: '127.0.0.1:0', service: shop, upstream: "+service.URL+", account: 'header:X-Account', routes: [{match: 'POST /orders/{order}', "+
					"key: "+key+", lookup_after: "+after+", pays: {order: path:order, lookup: 'GET "+origin+"/orders/{order}', "+cmp.Or(pays, "proof: true")+"}}]}")
			}
			address := rig.StartNode(t, nil, "--config", file(cmp.Or(c.running, c.pays))).Gateway
			stdout, stderr, _ := rig.Invoke(t, nil, "verify", "--config", file(c.pays), "--yes", "--output", "json", "--watch", "0s",
				address+"/orders/"+cmp.Or(c.order, "{order}"), "--json", `{"amount":5}`, "-H", "X-Account: acme", "--other-account", "X-Account: globex")
			var report verifyReport
			if err := json.Unmarshal([]byte(stdout), &report); err != nil {
				t.Fatalf("%v: %s%s", err, stdout, stderr)
			}
			got := ""
			for _, check := range report.Checks {
				if check.Level != "ok" && check.Level != "note" {
					got = cmp.Or(got, check.Name+" "+string(check.Level))
				}
			}
			mu.Lock()
			defer mu.Unlock()
			if got != c.want || !strings.Contains(stdout, c.text) || len(paid) != c.charges {
				t.Errorf("got %q and %d charges, want %q with %q and %d:\n%s", got, len(paid), c.want, c.text, c.charges, stdout)
			}
		})
	}
}
