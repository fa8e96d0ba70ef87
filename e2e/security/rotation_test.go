//go:build e2e && linux

package security

import (
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/certtest"
)

var (
	secretID   = regexp.MustCompile(`\b[0-9a-f]{8}\b`)
	anyToken   = regexp.MustCompile(`(?m)^\S{30,}$`)
	longSecret = regexp.MustCompile(`[0-9a-f]{64}`)
)

func (s *rotationSite) rotateSecret() {
	file := s.file(nil, "secret")
	distribute := func(n *harness.Node) { s.Save(s.file(n, "secret"), s.Read(file)) }
	old := longSecret.FindString(s.Read(file))
	intruder, err := peer.SecretTLS([]byte(old), "old")
	s.Must(err)

	id := secretID.FindString(rig.Run(s.T, "secret", "--add-new", file).Want(s.T, 0).Text)
	s.step(distribute)
	s.awaitStatus("cluster secret: all nodes use " + id + ", and also accept ")
	s.wantAccepted(intruder, true)

	s.command("secret", "--remove-old", file).Want(s.T, 0, id)
	s.step(distribute)
	s.awaitStatus("cluster secret: all nodes accept only " + id)
	s.wantAccepted(intruder, false)
}

// wantAccepted connects to the cluster port of each node.
func (s *rotationSite) wantAccepted(credentials *peer.TLS, want bool) {
	s.T.Helper()
	port, err := peer.Listen(peer.Config{ServerID: "old", Addr: "127.0.0.1:0", TLS: credentials})
	s.Must(err)
	defer port.Close()
	for _, n := range s.Nodes {
		if err := port.CheckDial(s.T.Context(), n.Peer); want && err != nil || !want && !strings.Contains(fmt.Sprint(err), "differs") {
			s.T.Errorf("connecting to %s with the old credentials: got the error %v, want a connection: %v", n.Name, err, want)
		}
	}
}

func (s *rotationSite) useClusterCertificates(n *harness.Node) {
	n.Settings["cluster_tls_cert"], n.Settings["cluster_tls_key"], n.Settings["cluster_tls_ca"] = s.file(n, "cert"), s.file(n, "key"), s.file(n, "ca")
}

// rotateAuthority replaces the authority of the cluster ports, the APIs, and the gateways.
func (s *rotationSite) rotateAuthority() {
	const reloaded = "reloaded the certificate authorities"
	old, next := s.authority, s.future[0]
	s.future = s.future[1:]
	oldID, nextID := s.fingerprint(old), s.fingerprint(next)
	s.Save(s.file(nil, "both"), s.Read(old.File)+s.Read(next.File))
	// This caller has an old certificate, but accepts the new ones of the nodes.
	intruder, err := peer.FileTLS(s.file(s.edge, "cert"), s.file(s.edge, "key"), s.file(nil, "both"))
	s.Must(err)

	addNext := func(n *harness.Node) { s.Save(s.file(n, "ca"), s.Read(s.file(nil, "both"))) }
	addNext(s.edge)
	s.reloadEdge(reloaded)
	s.step(addNext)
	s.awaitStatus("cluster authority: all nodes use " + oldID + ", and also accept " + nextID)

	s.authority = next
	s.issue(s.edge)
	s.reloadEdge(reloaded)
	s.step(s.issue)
	s.awaitStatus("cluster authority: all nodes use " + nextID + ", and also accept " + oldID)
	s.wantAccepted(intruder, true)

	removeOld := func(n *harness.Node) { s.Save(s.file(n, "ca"), s.Read(next.File)) }
	removeOld(s.edge)
	s.reloadEdge(reloaded)
	s.step(removeOld)
	status := s.awaitStatus("cluster authority: all nodes accept only "+nextID, "--certificates")
	s.wantAccepted(intruder, false)

	for _, n := range s.processes() {
		addrs := []string{n.Gateway, n.API}
		if n == s.edge {
			addrs = addrs[:1]
		}
		for _, addr := range addrs {
			c, err := tls.Dial("tcp", addr, &tls.Config{RootCAs: next.Pool()})
			s.Must(err)
			served := certificate.Fingerprint(c.ConnectionState().PeerCertificates[0])
			if c.Close(); n != s.edge && strings.Count(status, served) != 3 {
				s.T.Errorf("the status does not list %s for the three ports of %s:\n%s", served, n.Name, status)
			}
		}
	}
}

func (s *rotationSite) fingerprint(a *certtest.Authority) string {
	all, err := certificate.Authorities(a.File)
	s.Must(err)
	return certificate.Fingerprint(all[0])
}

// rotateEncryptionKey turns encryption on if it is off, and then replaces its key.
func (s *rotationSite) rotateEncryptionKey() {
	const complete = "encryption at rest: on, and all files of the nodes have the current key"
	file := s.file(nil, "encryption")
	if s.Nodes[0].Settings["encryption_key_file"] == nil {
		rig.Run(s.T, "secret", file).Want(s.T, 0)
		for _, n := range s.Nodes {
			s.shop.close(n)
			s.Must(n.Stop(harness.StopTimeout))
			s.Save(s.file(n, "encryption"), s.Read(file))
			n.Settings["encryption_key_file"] = s.file(n, "encryption")
			s.restart(n)
			s.shop.awaitOrders()
		}
		s.restart(s.killLeader())
		s.awaitStatus(complete)
	}
	old := s.Read(file)
	s.Must(os.Remove(file))
	rig.Run(s.T, "secret", file).Want(s.T, 0)
	s.step(func(n *harness.Node) { s.Save(s.file(n, "encryption"), s.Read(file)+old) })
	s.restart(s.killLeader()) // while the nodes rewrite their files
	s.awaitStatus("can be removed from the key files")
	s.step(func(n *harness.Node) { s.Save(s.file(n, "encryption"), s.Read(file)) })
	rig.Eventually(s.T, func() error {
		if text := s.awaitStatus(complete); strings.Contains(text, "can be removed") {
			return fmt.Errorf("a node still has the old key:\n%s", text)
		}
		return nil
	})
}

// rotateGatewayToken replaces a token of the cluster that the standalone gateway uses.
func (s *rotationSite) rotateGatewayToken() {
	use := func() (name, token string) {
		name = fmt.Sprint("edge-", rand.Int32())
		token = anyToken.FindString(s.command("token", "create", "--role", "gateway", "--name", name).Want(s.T, 0).Text)
		killed := s.killLeader()
		s.Save(s.file(s.edge, "token"), token)
		s.reloadEdge("reloaded the token")
		s.restart(killed)
		return name, token
	}
	name, old := use()
	use()
	s.command("token", "revoke", name).Want(s.T, 0)
	s.restart(s.killLeader())
	for _, n := range s.Nodes {
		if o := rig.Run(s.T, "status", "--nodes", "https://"+n.API, "--ca", s.file(nil, "ca"), "--token", old); !strings.Contains(o.Text, "ONCED_TOKEN") {
			s.T.Errorf("%s does not refuse the revoked token: %s", n.Name, o.Text)
		}
	}
}

func testRotationUnderLoad(t *testing.T, form rig.Form) {
	for _, rotation := range []struct {
		name      string
		configure func(*rotationSite, *harness.Node)
		rotate    func(*rotationSite)
	}{
		{"cluster secret", nil, (*rotationSite).rotateSecret},
		{"certificates", (*rotationSite).useClusterCertificates, (*rotationSite).rotateAuthority},
		{"encryption key", nil, (*rotationSite).rotateEncryptionKey},
		{"gateway token", nil, (*rotationSite).rotateGatewayToken},
	} {
		t.Run(rotation.name, func(t *testing.T) {
			s := startRotationSite(t, rotation.configure)
			s.shop.ordersPerStep = form.Pick(10, 50)
			finish := s.shop.start()
			s.shop.awaitOrders()
			for range form.Pick(1, maxRotations) {
				rotation.rotate(s)
				s.shop.awaitOrders()
			}
			finish()
			for _, n := range s.processes() {
				if failed := regexp.MustCompile(`reload failed.*`).FindString(s.Read(n.Log)); failed != "" {
					t.Errorf("%s: %s", n.Name, failed)
				}
			}
		})
	}
}
