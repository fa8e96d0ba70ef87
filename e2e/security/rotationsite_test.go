//go:build e2e && linux

package security

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/certtest"
)

// maxRotations is how often the long test repeats a rotation.
const maxRotations = 3

// rotationSite is a cluster with tokens and HTTPS. It has a gateway in each node, which uses the cluster's secret by default,
// and a standalone one with a copy of that secret. Each process has its own files.
type rotationSite struct {
	*rig.Cluster
	edge      *harness.Node // the standalone gateway
	shop      *rotationShop
	authority *certtest.Authority   // of all current certificates
	future    []*certtest.Authority // for the next rotations
	token     string                // of an operator
	https     *http.Client          // accepts every authority of the site
}

// startRotationSite starts a site. configure can be nil.
func startRotationSite(t *testing.T, configure func(*rotationSite, *harness.Node)) *rotationSite {
	s := &rotationSite{Cluster: rig.NewCluster(t, 3, nil), authority: certtest.New(t)}
	s.edge = &harness.Node{Name: "edge", API: rig.FreeAddr(t), Gateway: rig.FreeAddr(t)}
	all := s.Read(s.authority.File)
	for i := range maxRotations {
		s.future = append(s.future, certtest.New(t))
		all += s.Read(s.future[i].File)
	}
	s.Save(s.file(nil, "ca"), all)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(all))
	s.https = &http.Client{Timeout: rig.Timeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, MaxIdleConnsPerHost: 64}}
	s.Must(os.Mkdir(s.file(nil, "blobs"), 0o700))
	s.shop = newRotationShop(s)

	var operator, edgeToken, edgeLine string
	s.token, operator, _ = strings.Cut(rig.Run(t, "token", "new", "--tenant", "ops", "--role", "operator,admin,backup").Want(t, 0).Text, "\n")
	edgeToken, edgeLine, _ = strings.Cut(rig.Run(t, "token", "new", "--tenant", "edge", "--role", "gateway").Want(t, 0).Text, "\n")
	s.Save(s.file(nil, "tokens"), operator+edgeLine)
	rig.Run(t, "secret", s.file(nil, "secret")).Want(t, 0)
	for _, n := range s.processes() {
		s.Save(s.file(n, "secret"), s.Read(s.file(nil, "secret")))
		s.Save(s.file(n, "ca"), s.Read(s.authority.File))
		s.issue(n)
	}
	for _, n := range s.Nodes {
		n.Settings = harness.Settings{
			"no_auth": false, "tokens_file": s.file(nil, "tokens"), "cluster_secret_file": s.file(n, "secret"), "request_timeout": "30s",
			"http_tls_cert": s.file(n, "cert"), "http_tls_key": s.file(n, "key"), "gateway": s.gatewayBlock(n), "shutdown_delay": "0s",
		}
		if configure != nil {
			configure(s, n)
		}
	}
	s.restart(s.Nodes...)

	s.Save(s.file(s.edge, "token"), edgeToken)
	settings, err := yaml.Marshal(harness.Settings{
		"nodes": s.urls(), "ca": s.file(s.edge, "ca"), "token_file": s.file(s.edge, "token"), "gateway_secret_file": s.file(s.edge, "secret"),
		"http_addr": s.edge.API, "request_timeout": "30s", "gateway": s.gatewayBlock(s.edge),
	})
	s.Must(err)
	s.Save(s.file(s.edge, "yaml"), string(settings))
	s.edge.Args, s.edge.Log = []string{rig.Binary, "gateway", "--config", s.file(s.edge, "yaml")}, s.file(s.edge, "log")
	t.Cleanup(func() {
		if s.edge.Kill(); t.Failed() {
			t.Logf("the log of the standalone gateway ends with:\n%s", s.edge.LogTail(15))
		}
	})
	s.RestartGateway(s.edge)
	return s
}

// oncePerOrder is the form of a guard that account: authorization requires.
var oncePerOrder = harness.Settings{"label": "order", "across_accounts": true}

func (s *rotationSite) gatewayBlock(n *harness.Node) harness.Settings {
	return harness.Settings{
		"addr": n.Gateway, "upstream": s.shop.service.URL, "service": "shop", "account": "authorization",
		"tls_cert": s.file(n, "cert"), "tls_key": s.file(n, "key"), "blobs": harness.Settings{"dir": s.file(nil, "blobs")},
		"routes": []harness.Settings{
			{"match": "POST /orders/{order}/pay", "labels": harness.Settings{"order": "path:order"}, "once_per": oncePerOrder, "lease": "1m"},
			{"match": "POST /charges/{charge}", "lease": "1m"},
			{"match": "POST /reports/{report}", "lease": "1m", "max_response": "1KiB"},
		},
	}
}

func (s *rotationSite) processes() []*harness.Node { return append(slices.Clone(s.Nodes), s.edge) }

// file returns the path of a file of a process, or of the operator if n is nil.
func (s *rotationSite) file(n *harness.Node, kind string) string {
	if n == nil {
		return filepath.Join(s.Dir, "operator."+kind)
	}
	return filepath.Join(s.Dir, n.Name+"."+kind)
}

// issue gives a process a certificate from the current authority, for all its ports.
func (s *rotationSite) issue(n *harness.Node) {
	s.authority.IssueNode(s.T, s.file(n, "cert"), s.file(n, "key"), n.Name, time.Now().Add(24*time.Hour))
}

func (s *rotationSite) urls() string {
	return strings.ReplaceAll(strings.Join(s.URLs(), ","), "http://", "https://")
}

// command runs an onced command as the operator.
func (s *rotationSite) command(args ...string) rig.Output {
	s.T.Helper()
	return rig.Run(s.T, append(args, "--nodes", s.urls(), "--ca", s.file(nil, "ca"), "--token", s.token)...)
}

// awaitStatus waits until onced status is healthy and prints a text.
func (s *rotationSite) awaitStatus(text string, flags ...string) (printed string) {
	s.T.Helper()
	rig.Eventually(s.T, func() error {
		o := s.command(append([]string{"status"}, flags...)...)
		if printed = o.Text; o.Code != 0 || !strings.Contains(o.Text, text) {
			return fmt.Errorf("want a healthy cluster and %q, got:\n%s", text, o.Text)
		}
		return nil
	})
	return printed
}

func (s *rotationSite) get(n *harness.Node, path string, v any) error {
	ctx, cancel := context.WithTimeout(s.T.Context(), 5*time.Second)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+n.API+path, nil)
	s.Must(err)
	r.Header.Set("Authorization", "Bearer "+s.token)
	got, err := s.https.Do(r)
	if err != nil {
		return err
	}
	defer got.Body.Close()
	switch {
	case got.StatusCode != http.StatusOK:
		return fmt.Errorf("%s of %s: status %d", path, n.Name, got.StatusCode)
	case v == nil:
		return nil
	}
	return json.NewDecoder(got.Body).Decode(v)
}

// restart starts nodes that are not running, and gives their gateways requests once they are ready.
func (s *rotationSite) restart(list ...*harness.Node) {
	s.T.Helper()
	for _, n := range list {
		s.Must(n.Start())
	}
	for _, n := range list {
		rig.Eventually(s.T, func() error {
			if !n.Running() {
				return harness.Permanent(errors.New(n.LogTail(5)))
			}
			return s.get(n, "/readyz", nil)
		})
		s.shop.open(n)
	}
}

// killLeader kills the leader after its own gateway has finished its requests. No retry could repair those before their
// leases end, with or without a rotation. The other gateways keep their requests in flight.
func (s *rotationSite) killLeader() (leader *harness.Node) {
	s.T.Helper()
	rig.Eventually(s.T, func() error {
		var status admin.ClusterStatus
		err := s.get(s.Nodes[rig.Choices.IntN(len(s.Nodes))], "/v1/cluster", &status)
		i := slices.IndexFunc(s.Nodes, func(n *harness.Node) bool { return n.Name == status.Leader })
		if i < 0 {
			return errors.Join(errors.New("there is no leader"), err)
		}
		leader = s.Nodes[i]
		return nil
	})
	s.shop.close(leader)
	leader.Kill()
	return leader
}

// hangUp sends SIGHUP to a process if it is running.
func (s *rotationSite) hangUp(n *harness.Node) {
	if n.Running() {
		s.Must(n.Signal(syscall.SIGHUP))
	}
}

// step changes the files of the nodes in a random order, and reloads each. The leader is killed after the first, and
// returns before the last.
func (s *rotationSite) step(change func(*harness.Node)) {
	s.T.Helper()
	var killed *harness.Node
	for i, at := range rig.Choices.Perm(len(s.Nodes)) {
		change(s.Nodes[at])
		s.hangUp(s.Nodes[at])
		s.shop.awaitOrders()
		switch i {
		case 0:
			killed = s.killLeader()
		case 1:
			s.restart(killed)
		}
	}
}

// reloadEdge sends SIGHUP to the standalone gateway, and waits until it has logged a text once more.
func (s *rotationSite) reloadEdge(text string) {
	s.T.Helper()
	before := strings.Count(s.Read(s.edge.Log), text)
	s.hangUp(s.edge)
	rig.Eventually(s.T, func() error {
		if strings.Count(s.Read(s.edge.Log), text) == before {
			return fmt.Errorf("the standalone gateway has not logged %q", text)
		}
		return nil
	})
	s.shop.awaitOrders()
}
