//go:build e2e && linux

package storage

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// TestExitCodesAtStart verifies that a server exits with 1 if waiting can help, and otherwise with 2, after which systemd does
// not restart it.
func TestExitCodesAtStart(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, 1, nil)
	n, config := c.Nodes[0], filepath.Join(c.Dir, "gateway.yaml")
	c.Must(os.WriteFile(config, []byte("gateway: {upstream: 'http://127.0.0.1:1', account: single, routes: [{match: POST /charge}]}\n"), 0o600))
	other, err := net.Listen("tcp", "127.0.0.1:0")
	c.Must(err)
	defer other.Close()
	busy := other.Addr().String()
	_, apiPort, _ := net.SplitHostPort(n.API)
	servers := map[string][]string{
		"serve":   {"--node-id=n1", "--data-dir=" + n.Data, "--cluster-addr=" + n.Peer, "--no-auth"},
		"gateway": {"--nodes=http://" + n.Peer},
	}
	for _, tc := range []struct {
		commands, flag string
		code           int
		want           string
	}{
		{"serve gateway", "--http-addr=" + busy, 1, "http_addr: listen tcp " + busy},
		{"serve gateway", "--gateway-addr=" + busy, 1, "gateway_addr: listen tcp " + busy},
		{"serve", "--redis-addr=" + busy, 1, "redis_addr: listen tcp " + busy},
		{"serve", "--cluster-addr=" + busy, 1, "cluster_addr: listen tcp " + busy},
		{"serve gateway", "--gateway-addr=203.0.113.1:" + apiPort, 1, "no network interface of this machine has that IP address"},
		// A name with an empty label is unknown without a query to a name server.
		{"serve gateway", "--gateway-addr=late..test:" + apiPort, 1, "the name late..test is unknown"},

		{"serve gateway", "--gateway-addr=" + n.API, 2, "gateway_addr: " + n.API + " is already in use as http_addr"},
		{"serve", "--cluster-addr=" + n.Gateway, 2, "cluster_addr: " + n.Gateway + " is already in use as gateway_addr"},
		{"serve gateway", "--gateway-addr=127.0.0.1:http", 2, "is not HOST:PORT"},
		{"serve gateway", "--gateway-secret-file=" + n.Data, 2, "no such file"},
	} {
		for command := range strings.FieldsSeq(tc.commands) {
			args := append([]string{command, "--config=" + config, "--http-addr=" + n.API, "--gateway-addr=" + n.Gateway}, servers[command]...)
			if o := rig.Run(t, append(args, tc.flag)...).Want(t, tc.code, tc.want); strings.Count(o.Text, "\n") != 1 {
				t.Errorf("%s %s: got %q, want one line", command, tc.flag, o.Text)
			}
		}
	}
	if _, err := os.Stat(n.Data); err == nil {
		t.Error("a node that did not start has created its data directory")
	}
}

// TestGatewayWithoutFiles starts a gateway that cannot open enough files. TestLimitsOfTheMachine does that for a node.
func TestGatewayWithoutFiles(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, 1, nil)
	n, config := c.Nodes[0], filepath.Join(c.Dir, "gateway.yaml")
	c.Must(os.WriteFile(config, fmt.Appendf(nil, "nodes: http://%s\nhttp_addr: %s\n"+
		"gateway: {addr: %q, upstream: 'http://127.0.0.1:1', account: single, routes: [{match: POST /charge}]}\n", n.Peer, n.API, n.Gateway), 0o600))
	gateway := &harness.Process{Log: filepath.Join(c.Dir, "gateway.log"), Env: []string{"GOTRACEBACK=crash"}} // as in the unit
	defer gateway.Kill()
	// How many files the Go runtime needs depends on the machine. With fewer, it aborts.
	for files := 4; !strings.Contains(gateway.LogTail(1), "listen tcp"); files++ {
		gateway.Args = []string{"sh", "-c", `ulimit -c 0; ulimit -n $2; exec "$0" gateway --config "$1"`, rig.Binary, config, fmt.Sprint(files)}
		c.Must(gateway.Start())
		select {
		case <-gateway.Done():
		case <-time.After(rig.Timeout):
			t.Fatalf("the gateway runs with %d files", files)
		}
		if gateway.ExitCode() == 2 {
			t.Fatalf("the gateway exits with 2 if it can open %d files: %s", files, gateway.LogTail(1))
		}
	}
	rig.WantExit(t, gateway, 1, "ulimit -n")
}
