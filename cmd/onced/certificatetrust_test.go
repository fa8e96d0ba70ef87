package main

import (
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/internal/certificate/certtest"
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
	cert, key := writeFile(t, ""), writeFile(t, "")
	selfSign(t, cert, key, "127.0.0.1")
	ca := writeFile(t, readFile(t, cert))
	node := launchNode(t, nil, "--http-tls-cert", cert, "--http-tls-key", key)
	args := []string{"--nodes", node.api, "--ca", cert}
	awaitStatus(t, exitDone, "ealthy", args...)
	upstream, _ := countingUpstream(t)
	g := startGateway(t, node.api, writeFile(t, routes(upstream, "POST /charge")), "--ca", ca)
	g.waitLine(t, "connected to the cluster")

	selfSign(t, cert, key, "127.0.0.1")
	node.signal(t, syscall.SIGHUP)
	node.waitLine(t, "http_tls_cert has a new issuer")
	g.waitLine(t, "cannot open new connections to "+node.api+" (x509: certificate signed by unknown authority")
	awaitStatus(t, exitDegraded, `the gateway "`+g.gateway, args...)
	awaitStatus(t, exitDegraded, newIssuerWarning, args...)
	if _, metrics := request(t, "GET", g.api+"/metrics", "", ""); !strings.Contains(metrics, `onced_finding{kind="node_certificate"} 1`) {
		t.Error("the metric of the alert is not set")
	}

	g.hangUpWith(t, ca, readFile(t, cert))
	g.waitLine(t, `"a problem has ended" finding=node_certificate`)
}

func TestGatewayNamesWhyItRejectsCertificates(t *testing.T) {
	t.Parallel()
	authority, expired, expiredKey := certtest.New(t), writeFile(t, ""), writeFile(t, "")
	authority.Issue(t, expired, expiredKey, "node", time.Now().Add(-time.Minute))
	misnamed, misnamedKey := writeFile(t, ""), writeFile(t, "")
	selfSign(t, misnamed, misnamedKey, "127.0.0.2")
	first := launchNode(t, nil, "--http-tls-cert", expired, "--http-tls-key", expiredKey)
	second := launchNode(t, nil, "--http-tls-cert", misnamed, "--http-tls-key", misnamedKey)
	upstream, _ := countingUpstream(t)
	ca := writeFile(t, readFile(t, authority.File)+readFile(t, misnamed))
	g := startGateway(t, first.api+","+second.api, writeFile(t, routes(upstream, "POST /charge")), "--ca", ca, "--request-timeout=1s")
	g.waitLine(t, first.api+" (x509: certificate has expired")
	g.waitLine(t, second.api+" (x509: certificate is valid for 127.0.0.2, not 127.0.0.1")
}

// TestNodeWarnsOfNewIssuer uses authorities that have the same name.
func TestNodeWarnsOfNewIssuer(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("SSL_CERT_FILE does not set the system's authorities")
	}
	private, otherPrivate, public, otherPublic := certtest.New(t), certtest.New(t), certtest.New(t), certtest.New(t)
	system := writeFile(t, readFile(t, public.File)+readFile(t, otherPublic.File))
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
			cert, key, expiry := writeFile(t, ""), writeFile(t, ""), time.Now().Add(55*time.Minute)
			c.old.Issue(t, cert, key, "node", expiry)
			node := launchNode(t, []string{"SSL_CERT_FILE=" + system}, "--http-tls-cert", cert, "--http-tls-key", key)
			c.next.Issue(t, cert, key, "node", expiry)
			node.reloadTwice(t)
			args := []string{"--nodes", node.api, "--ca", c.next.File}
			awaitStatus(t, exitDone, "ealthy", args...)
			stdout, _, _ := invoke(t, nil, append([]string{"status"}, args...)...)
			if strings.Contains(stdout, newIssuerWarning) != c.warns {
				t.Errorf("want a warning: %t, got:\n%s", c.warns, stdout)
			}
		})
	}
}

// reloadTwice sends SIGHUP twice. When the second reload has begun, the first one has ended.
func (r *process) reloadTwice(t *testing.T) {
	for i := range 2 {
		r.signal(t, syscall.SIGHUP)
		r.waitCount(t, "reloaded the API certificate", i+1)
	}
}
