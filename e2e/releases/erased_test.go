//go:build e2e && long && linux

package releases

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/onced/onced/internal/harness"
)

// TestErasedResponses verifies that the gateway and the clients of each release refuse a retry whose response was erased,
// even those that predate erasure. The cluster runs the current code.
func TestErasedResponses(t *testing.T) {
	requireScriptServices(t)
	for _, r := range released {
		t.Run(string(r), func(t *testing.T) {
			next := current(t).onced
			cluster, err := harness.NewCluster(harness.ClusterOptions{Binary: next, Dir: t.TempDir(), Count: 1})
			must(t, err)
			t.Cleanup(func() { cluster.Kill() })
			must(t, cluster.Start())
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			must(t, cluster.WaitReady(ctx))

			m, source := newMarket(t, r, cluster.URLs()[0]), r.source(t)
			old := r.build(t, source)
			_, addr := m.startGateway(old.onced)
			m.add("gateway", addr)
			addr = freeAddr(t)
			middleware := spawn(t, old.middleware, "-addr", addr, "-node", m.nodes, "-service", strings.TrimPrefix(m.provider, "http://"))
			awaitReady(t, middleware, addr, "/readyz")
			m.add("Go", addr)
			if r != first { // The first release has only the Go client.
				m.addScriptServices(source)
			}

			for order := range int64(len(m.shops)) {
				m.pay(order)
			}
			m.eraseAll(next)
			for order := range int64(len(m.shops)) {
				s, key, retry := m.payment(order)
				got, err := m.send(s, retry)
				must(t, err)
				m.mu.Lock()
				if charges := m.charges[key]; got.Status != http.StatusConflict || got.code() != "response_not_kept" || len(charges) != 1 {
					t.Errorf("%s has the charges %v, and got %s", key, charges, got)
				}
				m.mu.Unlock()
				m.payWithNewKey(order)
			}
		})
	}
}

// eraseAll erases each tenant that has a record.
func (m *market) eraseAll(onced string) {
	out, err := run(".", onced, "keys", "list", "--all-tenants", "--output", "json", "--nodes", m.nodes)
	must(m.T, err)
	var list struct{ Records []struct{ Tenant string } }
	must(m.T, json.Unmarshal([]byte(out), &list))
	for _, rec := range list.Records {
		_, err := run(".", onced, "keys", "erase", "--everything", "--tenant", rec.Tenant, "--reason", "a test", "--yes", "--nodes", m.nodes)
		must(m.T, err)
	}
}
