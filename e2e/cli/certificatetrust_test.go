//go:build e2e

package cli

import (
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/testenv"
)

const newIssuerWarning = `warning: the API certificate of "n1" got a new issuer`

// selfSign writes a self-signed certificate for an IP address, and a new key.
func selfSign(t *testing.T, cert, key, ip string) {
	t.Helper()
	testenv.Programs(t, "openssl")
	out, err := exec.Command("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=onced",
		"-keyout", key, "-out", cert, "-addext", "subjectAltName=IP:"+ip).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// TestGatewayReportsRejectedCertificate renews a self-signed certificate while the gateway trusts only the old one.
func TestGatewayReportsRejectedCertificate(t *testing.T) {
	t.Parallel()
	cert, key := rig.WriteFile(t, ""), rig.WriteFile(t, "")
	selfSign(t, cert, key, "127.0.0.1")
	ca := rig.WriteFile(t, rig.ReadFile(t, cert))
	node := rig.LaunchNode(t, nil, "--http-tls-cert", cert, "--http-tls-key", key)
	args := []string{"--nodes", node.API, "--ca", cert}
	rig.AwaitStatus(t, rig.ExitDone, "ealthy", args...)
	upstream, _ := rig.CountingUpstream(t)
	g := rig.StartGateway(t, node.API, rig.WriteFile(t, rig.RouteConfig(upstream, "POST /charge")), "--ca", ca)
	g.WaitLine(t, "connected to the cluster")

	selfSign(t, cert, key, "127.0.0.1")
	node.Signal(t, syscall.SIGHUP)
	node.WaitLine(t, "http_tls_cert has a new issuer")
	g.WaitLine(t, "cannot open new connections to "+node.API+" (x509: certificate signed by unknown authority")
	rig.AwaitStatus(t, rig.ExitDegraded, `the gateway "`+g.Gateway, args...)
	rig.AwaitStatus(t, rig.ExitDegraded, newIssuerWarning, args...)
	if _, metrics := rig.Request(t, "GET", g.API+"/metrics", "", ""); !strings.Contains(metrics, `onced_finding{kind="node_certificate"} 1`) {
		t.Error("the metric of the alert is not set")
	}

	hangUpWith(g, t, ca, rig.ReadFile(t, cert))
	g.WaitLine(t, `"a problem has ended" finding=node_certificate`)
}

func TestGatewayNamesWhyItRejectsCertificates(t *testing.T) {
	t.Parallel()
	authority, expired, expiredKey := certtest.New(t), rig.WriteFile(t, ""), rig.WriteFile(t, "")
	authority.Issue(t, expired, expiredKey, "node", time.Now().Add(-time.Minute))
	misnamed, misnamedKey := rig.WriteFile(t, ""), rig.WriteFile(t, "")
	selfSign(t, misnamed, misnamedKey, "127.0.0.2")
	first := rig.LaunchNode(t, nil, "--http-tls-cert", expired, "--http-tls-key", expiredKey)
	second := rig.LaunchNode(t, nil, "--http-tls-cert", misnamed, "--http-tls-key", misnamedKey)
	upstream, _ := rig.CountingUpstream(t)
	ca := rig.WriteFile(t, rig.ReadFile(t, authority.File)+rig.ReadFile(t, misnamed))
	g := rig.StartGateway(t, first.API+","+second.API, rig.WriteFile(t, rig.RouteConfig(upstream, "POST /charge")), "--ca", ca, "--request-timeout=1s")
	g.WaitLine(t, first.API+" (x509: certificate has expired")
	g.WaitLine(t, second.API+" (x509: certificate is valid for 127.0.0.2, not 127.0.0.1")
}

// TestNodeWarnsOfNewIssuer uses authorities that have the same name.
func TestNodeWarnsOfNewIssuer(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("SSL_CERT_FILE does not set the system's authorities")
	}
	private, otherPrivate, public, otherPublic := certtest.New(t), certtest.New(t), certtest.New(t), certtest.New(t)
	system := rig.WriteFile(t, rig.ReadFile(t, public.File)+rig.ReadFile(t, otherPublic.File))
	for name, c := range map[string]struct {
		old, next *certtest.Authority
		warns     bool
	}{
		"same authority":     {private, private, false},
		"other authority":    {private, otherPrivate, true},
		"private to public":  {private, public, true},
		"public to private":  {public, private, true},
		"two public issuers": {public, otherPublic, false},
	} {
		t.Run(name, func(t *testing.T) {
			cert, key, expiry := rig.WriteFile(t, ""), rig.WriteFile(t, ""), time.Now().Add(55*time.Minute)
			c.old.Issue(t, cert, key, "node", expiry)
			node := rig.LaunchNode(t, []string{"SSL_CERT_FILE=" + system}, "--http-tls-cert", cert, "--http-tls-key", key)
			c.next.Issue(t, cert, key, "node", expiry)
			reloadTwice(node, t)
			args := []string{"--nodes", node.API, "--ca", c.next.File}
			rig.AwaitStatus(t, rig.ExitDone, "ealthy", args...)
			stdout, _, _ := rig.Invoke(t, nil, append([]string{"status"}, args...)...)
			if strings.Contains(stdout, newIssuerWarning) != c.warns {
				t.Errorf("want a warning: %t, got:\n%s", c.warns, stdout)
			}
		})
	}
}

// reloadTwice sends SIGHUP twice. When the second reload has begun, the first one has ended.
func reloadTwice(r *rig.Process, t *testing.T) {
	for i := range 2 {
		r.Signal(t, syscall.SIGHUP)
		r.WaitCount(t, "reloaded the API certificate", i+1)
	}
}
