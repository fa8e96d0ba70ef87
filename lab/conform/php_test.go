//go:build e2e

package main

import (
	"bufio"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"testing"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// phpNode is a node for the cases in testdata/cases.php.
type phpNode struct{ address, clusterID string }

func startPHPNode(t *testing.T) phpNode {
	t.Helper()
	binary, err := testenv.Binary(t.TempDir())
	must(t, err)
	cluster, err := harness.NewCluster(harness.ClusterOptions{Binary: binary, Dir: t.TempDir(), Count: 1})
	must(t, err)
	node := cluster.Nodes[0]
	node.Settings["max_response_bytes"] = "64KiB"
	t.Cleanup(node.Kill)
	must(t, cluster.Start())
	must(t, cluster.WaitReady(t.Context()))
	status, err := node.Status(t.Context())
	must(t, err)
	return phpNode{node.API, status.ClusterID}
}

func (n phpNode) command(t *testing.T, args ...string) *exec.Cmd {
	php := exec.CommandContext(t.Context(), "php", append([]string{"testdata/cases.php"}, args...)...)
	php.Env = append(os.Environ(), "ONCED_NODES=http://"+n.address, "ONCED_CLUSTER_ID="+n.clusterID)
	return php
}

func TestPHP(t *testing.T) {
	testenv.Programs(t, "php")
	node := startPHPNode(t)
	for _, name := range []string{"nested", "emptyLookups", "largeResults", "waitEnds"} {
		t.Run(name, func(t *testing.T) {
			if out, err := node.command(t, name).CombinedOutput(); err != nil {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
	t.Run("waits for its key", func(t *testing.T) { node.clickTwice(t, "a", "a", `["paid"]`) })
	t.Run("waits for its order", func(t *testing.T) { node.clickTwice(t, "b", "c", `"guard_already_done stop"`) })
}

// clickTwice pays one order with two keys. The first payment ends only after the node has refused the second click.
func (n phpNode) clickTwice(t *testing.T, firstKey, secondKey, want string) {
	first := n.command(t, "click", firstKey, t.Name())
	payment, err := first.StdinPipe()
	must(t, err)
	progress, err := first.StdoutPipe()
	must(t, err)
	must(t, first.Start())
	_, err = bufio.NewReader(progress).ReadString('\n')
	must(t, err)

	relay := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.address})
	relay.ModifyResponse = func(response *http.Response) error {
		if response.StatusCode == http.StatusConflict {
			payment.Close()
		}
		return nil
	}
	server := httptest.NewServer(relay)
	defer server.Close()
	n.address = server.Listener.Addr().String()
	out, err := n.command(t, "click", secondKey, t.Name()).CombinedOutput()
	if err != nil || string(out) != want {
		t.Errorf("the second click got %s (%v), want %s", out, err, want)
	}
	payment.Close()
	must(t, first.Wait())
}
