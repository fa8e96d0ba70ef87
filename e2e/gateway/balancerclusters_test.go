//go:build e2e && linux

package gateway

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// dividedShop follows the recipe for several clusters in docs/performance.md. Each cluster has one node and one gateway.
type dividedShop struct {
	t        *testing.T
	subnet   subnet
	upstream *rig.Upstream

	config   string
	maps     string // the directory
	accounts []string
	orders   []string
}

// TestHAProxyDividesAccounts repeats all requests after a gateway has stopped, and after a cluster has been added.
func TestHAProxyDividesAccounts(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	s := &dividedShop{t: t, subnet: newSubnet(t), upstream: rig.NewUpstream(t), maps: t.TempDir()}
	defaults, _, _ := strings.Cut(rig.Recipe(t, "deploy/haproxy.cfg"), "\nfrontend ")
	_, snippet, _ := strings.Cut(rig.Recipe(t, "docs/performance.md"), "```haproxy\n")
	snippet, _, _ = strings.Cut(snippet, "```")
	s.config = defaults + strings.ReplaceAll(snippet, "/etc/haproxy", s.maps)

	a, gateway := s.addCluster("a", "g1")
	s.addCluster("b", "g2")
	b := s.subnet.startHAProxy(t, s.config)
	s.sendAll(b, "")
	if r := s.post(b, "stranger", "/charge-stranger"); r.Status != http.StatusServiceUnavailable {
		t.Errorf("an account that is not in the map: %s", r)
	}

	a.Must(gateway.Stop(harness.StopTimeout))
	b.awaitServers("a")
	s.sendAll(b, "a")

	a.RestartGateway(gateway)
	s.addCluster("c", "g3")
	s.config += "backend c\n  server g3 10.0.1.3:8080\n"
	a.Must(b.Stop(rig.Timeout))
	s.sendAll(s.subnet.startHAProxy(t, s.config), "")
}

// addCluster starts a cluster, and appends its accounts and orders to the maps. Their names begin with that of the cluster.
func (s *dividedShop) addCluster(name, gateway string) (*rig.Cluster, *harness.Node) {
	c, g := rig.NewCluster(s.t, 1, nil), &harness.Node{Name: gateway}
	c.StartNodes()
	s.subnet.place(g)
	guard := harness.Settings{"label": "order", "across_accounts": true}
	block := rig.GatewaySettings(g.Gateway, s.upstream.URL,
		harness.Settings{"match": "POST /{path}"},
		harness.Settings{"match": "POST /orders/{order}/pay", "labels": harness.Settings{"order": "path:order"}, "once_per": guard})
	awaitCheck(s.t, c.LaunchGatewayWith(g, block, c.URLs(), "--shutdown-delay=0s"), "/readyz", "")

	pattern := regexp.MustCompile(`\^/orders/\S+`).FindString(s.config) // in a comment
	s.appendLine("orders.map", strings.Replace(pattern, "/a", "/"+name, 1)+" "+name)
	for i := range 3 {
		id := fmt.Sprint(name, i)
		s.accounts, s.orders = append(s.accounts, id), append(s.orders, id)
		s.appendLine("accounts.map", id+" "+name)
	}
	return c, g
}

func (s *dividedShop) appendLine(file, line string) {
	path := filepath.Join(s.maps, file)
	old, _ := os.ReadFile(path) // It is missing at first.
	if err := os.WriteFile(path, fmt.Appendln(old, line), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

// sendAll lets each account send its own charge, and pay every order. Only the cluster named down may be unavailable.
func (s *dividedShop) sendAll(b *balancer, down string) {
	s.t.Helper()
	wantOnce := func(account, path, cluster string) {
		s.t.Helper()
		r := s.post(b, account, path)
		unavailable := r.Status == http.StatusServiceUnavailable
		if n := s.upstream.Count(path); n != 1 || unavailable != (cluster == down) {
			s.t.Fatalf("%s by %s: %s after %d charges", path, account, r, n)
		}
	}
	for _, account := range s.accounts {
		wantOnce(account, "/charge-"+account, account[:1])
		for _, order := range s.orders {
			s.post(b, account, "/%6Frders/"+order+"/pay") // The gateway reads this as the same path.
			wantOnce(account, "/orders/"+order+"/pay", order[:1])
		}
	}
}

// post sends a request whose key is the same in each retry.
func (s *dividedShop) post(b *balancer, account, path string) rig.Reply {
	r, err := http.NewRequest(http.MethodPost, "http://"+b.gateway+path, strings.NewReader("{}"))
	if err != nil {
		s.t.Fatal(err)
	}
	r.Header.Set("X-Account", account)
	r.Header.Set("Idempotency-Key", path)
	return rig.SendToGateway(r)
}
