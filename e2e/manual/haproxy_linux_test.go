//go:build e2e

package manual

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

// TestHAProxyWithTLS runs deploy/haproxy.cfg on the machine 10.0.0.9, in front of the nodes and a gateway that the
// manual sets up. The tests in e2e/gateway run the same file with nodes that have no TLS.
func TestHAProxyWithTLS(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	g := newGuide(t)
	g.tls = true
	for i, command := range g.commands {
		g.commands[i] = strings.Replace(command, "subjectAltName=", "subjectAltName=IP:10.0.0.9,", 1)
	}
	g.setUp()
	g.waitFor("cat tls.crt tls.key | tee site.pem >haproxy.pem")
	g.run(1, "openssl req", "", "tls.", "other.")
	const replay = "curl -si --cacert ca.crt --interface 10.0.0.8 -d 1 -H 'X-Account: acme' -H 'Idempotency-Key: order-42' " +
		"https://10.0.0.9:8443/charge | grep -i 'replayed: true'"

	stop := g.startHAProxy("ca.crt")
	g.waitForChecks("api", "L7OK", 6)
	g.waitForChecks("gateway", "L7OK", 2) // Only the first machine has a gateway.
	g.waitForChecks("gateway", "L4CON", 4)
	g.waitFor(replay)
	g.waitFor("onced members list --nodes https://10.0.0.9:8480")
	stop()

	// Gateways inside the nodes are checked with TLS, but get their requests without it.
	inNodes := []string{"port 8482 no-check-ssl", "port 8480"}
	stop = g.startHAProxy("ca.crt", append(inNodes, "10.0.1.2", "10.0.0.1", "10.0.1.3", "10.0.0.1")...)
	g.waitForChecks("(api|gateway)", "L7OK", 12)
	g.waitFor(replay)
	stop()

	// L6RSP is a failed TLS handshake.
	stop = g.startHAProxy("other.crt", inNodes...)
	g.waitForChecks("(api|gateway)", "L6RSP", 12)
	stop()
	g.startHAProxy("ca.crt", append(inNodes, "verifyhost onced", "verifyhost other")...)
	g.waitForChecks("(api|gateway)", "L6RSP", 12)
}

// startHAProxy runs deploy/haproxy.cfg with a CA file, and with statistics on port 8404. The service shares the machines
// of the nodes, and 10.0.0.8 is the authentication proxy. The pairs in edits change the file.
func (g *guide) startHAProxy(ca string, edits ...string) (stop func()) {
	config := "global\n\tmaxconn 200\n" + rig.ReadFile(g.t, rig.Root+"/deploy/haproxy.cfg") + "frontend stats\n\tbind :8404\n\tstats uri /\n"
	config = strings.NewReplacer(edits...).Replace(config)
	local := strings.NewReplacer("bind :443", "bind 10.0.0.9:8443", "bind :", "bind 10.0.0.9:", "10.0.1.", "10.0.0.", "/etc/haproxy", "/etc/onced")
	g.write(9, "/etc/onced/haproxy.cfg", local.Replace(config))
	cmd := exec.Command("haproxy", "-db", "-dW", "-f", "haproxy.cfg") // -dW refuses a file that causes warnings.
	cmd.Dir, cmd.Stderr = g.dir, g.t.Output()
	cmd.Env = []string{"ONCED_CLUSTER_ID=" + g.clusterID, "ONCED_CA=" + ca, "ONCED_API=yes", g.on(9, "ONCED_AUTH_PROXY=10.0.0.8")}
	if err := cmd.Start(); err != nil {
		g.t.Fatal(err)
	}
	stop = func() {
		cmd.Process.Kill()
		cmd.Wait()
	}
	g.t.Cleanup(stop)
	return stop
}

// waitForChecks waits until HAProxy reports this check result for the given number of servers. It counts only the
// backends whose names start with the regular expression prefix.
func (g *guide) waitForChecks(prefix, result string, servers int) {
	g.t.Helper()
	g.waitFor(fmt.Sprintf(`curl -sS 'http://10.0.0.9:8404/;csv' | grep -cE '^%s-.*%s,' | grep -x %d`, prefix, result, servers))
}
