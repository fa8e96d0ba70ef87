//go:build e2e && linux

package monitoring

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
	"github.com/onced/onced/lab/testenv"
)

// TestRefusedServices restores a cluster, and forgets to reconnect billing and one of the shop's two gateways. A third
// gateway has a token that the nodes lack. Strangers call the nodes all the time.
func TestRefusedServices(t *testing.T) {
	testenv.Programs(t, "prometheus", "python3")
	t.Parallel()
	u, c := rig.NewUpstream(t), startWithServices(t)
	revoked := c.Create("former", "--role", "gateway", "--service", "default")
	c.AsRoot("token", "revoke", "former").Want(t, 0)
	old := clusterID(c)
	startGateway := func(name, token, id string) *harness.Node {
		return c.LaunchGateway(&harness.Node{Name: name}, u, c.URLs(), "--token", token, "--cluster-id", id)
	}
	missed, billing := startGateway("missed", "shop-token", old), startBilling(c, old)
	awaitCharge(t, missed)
	awaitCharge(t, billing)

	restored := restore(c)
	reconnected, unknown := startGateway("reconnected", "shop-token", restored), startGateway("unknown", "lost-token", restored)
	p := startPrometheus(c.Cluster, unknown)
	awaitCharge(t, reconnected)
	everydayCalls := func() {
		for _, n := range c.Nodes {
			for _, token := range []string{"", "wrong", revoked} {
				reserveAs(c, n, token, old, http.StatusServiceUnavailable)
				reserveAs(c, n, token, restored, http.StatusUnauthorized)
			}
		}
		if r := rig.Charge(reconnected.Gateway, "/"+rand.Text()); r.Status != http.StatusCreated {
			t.Fatalf("the reconnected gateway responds with %s", r)
		}
	}

	refusal := `the nodes keep refusing the service %q: it sends the ID of another cluster, as after a restore; run onced reconnect`
	awaitProblems(c, func() {
		everydayCalls()
		if r := rig.Charge(billing.Gateway, "/"+rand.Text()); r.Status != http.StatusServiceUnavailable {
			t.Fatalf("billing responds with %s", r)
		}
	}, fmt.Sprintf(refusal, "billing"), fmt.Sprintf(refusal, "shop"))
	c.AsRoot("status").Want(t, 3, `service "billing"`, `service "shop"`, `revoked token "former"`)
	c.AsRoot("status", "--ready").Want(t, 0)
	for _, n := range append(c.Except(), reconnected) {
		c.Must(n.Get(t.Context(), "/readyz", nil))
		c.Must(n.Get(t.Context(), "/healthz", nil))
	}
	rig.Eventually(t, func() error { // Another node can have reached its third count first.
		return rig.ContainsAll(c.Read(c.Nodes[0].Log), "keep refusing the service", "who=billing", "verb=other_cluster")
	})
	p.load = everydayCalls
	for _, job := range []string{"onced", "onced-gateway"} {
		p.waitForData(`ALERTS{alertstate="firing", alertname="OncedServiceRefused", job="` + job + `"}`)
	}
	c.Must(rig.ContainsAll(c.Read(unknown.Log), "keeps refusing this gateway's token"))

	missed.Kill()
	billing.Kill()
	awaitCharge(t, startBilling(c, restored))
	awaitProblems(c, everydayCalls)
	p.waitForData(`max(onced_finding{kind="refused_service", job="onced"}) == 0`)
}

// startWithServices starts a cluster whose tokens file has the shop, the private service billing, and Prometheus.
func startWithServices(t *testing.T) rig.SecuredCluster {
	var lines []string
	for token, credential := range map[string]tokens.Credential{
		"root-token":    {Name: "root", Tenant: "default", Roles: tokens.FirstOperator},
		"shop-token":    {Name: "shop", Tenant: "shop", Roles: tokens.RoleGateway},
		"billing-token": {Name: "billing", Tenant: "billing/default", Roles: tokens.RoleGateway, Creates: true},
		"any":           {Name: "prometheus", Tenant: "default", Roles: tokens.RoleMetrics},
	} {
		lines = append(lines, credential.Line(token))
	}
	file := rig.WriteFile(t, strings.Join(lines, "\n"))
	c := rig.StartCluster(t, func(n *harness.Node) { n.Settings["no_auth"], n.Settings["tokens_file"] = false, file })
	return rig.SecuredCluster{Cluster: c, Root: "root-token"}
}

func clusterID(c rig.SecuredCluster) string {
	return c.Open(c.Nodes[0], c.Root, "/v1/whoami").Header.Get(wire.ClusterHeader)
}

// restore replaces the cluster by its backup, and returns the new ID.
func restore(c rig.SecuredCluster) string {
	backup := filepath.Join(c.Dir, "backup")
	c.AsRoot("backup", backup).Want(c.T, 0)
	c.Kill()
	first := c.Nodes[0]
	output := rig.Run(c.T, "restore", "--data-dir", first.Data+"-restored", "--node-id", first.Name, backup).Want(c.T, 0)
	id := regexp.MustCompile(`[0-9a-f]{32}`).FindString(output.Text)
	for _, n := range c.Nodes {
		n.Data += "-restored"
		n.Settings["cluster_id"], n.Settings["peers"] = id, ""
		if n != first {
			n.Settings["join"] = first.Peer
		}
	}
	c.StartNodes()
	return id
}

func startBilling(c rig.SecuredCluster, clusterID string) *harness.Node {
	addr := rig.FreeAddr(c.T)
	n := &harness.Node{Name: "billing", Gateway: addr, Process: harness.Process{
		Args: []string{"python3", "-B", "testdata/billing.py", addr},
		Env: []string{
			"PYTHONPATH=../../clients/python", "ONCED_NODES=" + strings.Join(c.URLs(), ","),
			"ONCED_TOKEN=billing-token", "ONCED_CLUSTER_ID=" + clusterID,
		},
		Log: filepath.Join(c.Dir, "billing.log"),
	}}
	c.Must(n.Process.Start())
	c.T.Cleanup(n.Kill)
	return n
}

func awaitCharge(t *testing.T, service *harness.Node) {
	t.Helper()
	rig.Eventually(t, func() error {
		if r := rig.Charge(service.Gateway, "/"+rand.Text()); r.Status != http.StatusCreated {
			return fmt.Errorf("%s responds with %s", service.Name, r)
		}
		return nil
	})
}

func reserveAs(c rig.SecuredCluster, n *harness.Node, token, clusterID string, want int) {
	r, err := http.NewRequestWithContext(c.T.Context(), http.MethodPost, "http://"+n.API+"/v1/keys/k/reserve", nil)
	c.Must(err)
	r.Header.Set(wire.ClusterHeader, clusterID)
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	if reply := rig.SendToGateway(r); reply.Status != want {
		c.T.Fatalf("%s responds to a stranger with %s, want %d", n.Name, reply, want)
	}
}

// awaitProblems calls load until the status of each node has exactly the problems with these beginnings.
func awaitProblems(c rig.SecuredCluster, load func(), want ...string) {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(c.T.Context(), 4*rig.Timeout) // A finding outlasts its cause.
	defer cancel()
	start, pace := time.Now(), time.Tick(time.Second)
	c.Must(harness.Poll(ctx, func() error {
		<-pace // The wait is long, so faster polls would slow down the other tests.
		load()
		for _, n := range c.Nodes {
			var status admin.ClusterStatus
			_, body := rig.Request(c.T, http.MethodGet, "http://"+n.API+"/v1/cluster", c.Root, "")
			c.Must(json.Unmarshal([]byte(body), &status))
			if len(status.Problems) != len(want) || rig.ContainsAll(strings.Join(status.Problems, "\n"), want...) != nil {
				return fmt.Errorf("%s has the problems %q, want %q", n.Name, status.Problems, want)
			}
		}
		return nil
	}))
	c.T.Logf("the status had %d problems after %s", len(want), time.Since(start).Round(time.Second))
}
