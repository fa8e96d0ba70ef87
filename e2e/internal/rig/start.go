//go:build e2e

package rig

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

// StartNode starts a node on free ports and waits until it is ready.
func StartNode(t *testing.T, env []string, args ...string) *Process {
	t.Helper()
	r := LaunchNode(t, env, args...)
	WaitReady(t, r.API)
	return r
}

// LaunchNode is like StartNode, but does not wait until the node is ready.
func LaunchNode(t *testing.T, env []string, args ...string) *Process {
	t.Helper()
	args = append([]string{"serve", "--data-dir", t.TempDir(), "--node-id", "n1"}, args...)
	return StartProcess(t, append([]string{"ONCED_HTTP_ADDR=127.0.0.1:0", "ONCED_CLUSTER_ADDR=" + FreeAddr(t)}, env...), args...)
}

// StartThree starts a cluster of three nodes, and also returns their addresses for --nodes.
func StartThree(t *testing.T) (string, []*Process) {
	t.Helper()
	var addresses, peers []string
	for i := range 3 {
		addresses = append(addresses, FreeAddr(t))
		peers = append(peers, fmt.Sprintf("n%d=%s", i+1, addresses[i]))
	}
	nodes := make([]*Process, 3)
	var starting sync.WaitGroup
	for i := range nodes {
		starting.Go(func() {
			nodes[i] = StartNode(t, []string{"ONCED_CLUSTER_ADDR=" + addresses[i]}, "--node-id", fmt.Sprintf("n%d", i+1), "--peers", strings.Join(peers, ","))
		})
	}
	starting.Wait()
	var urls []string
	for _, n := range nodes {
		if n == nil {
			t.Fatal("a node did not start")
		}
		urls = append(urls, n.API)
	}
	return strings.Join(urls, ","), nodes
}

// StartGateway starts a standalone gateway on free ports.
func StartGateway(t *testing.T, nodes, file string, args ...string) *Process {
	t.Helper()
	args = append([]string{"gateway", "--nodes", nodes, "--http-addr", "127.0.0.1:0", "--config", file}, args...)
	return StartProcess(t, nil, args...)
}

// StartProcess starts onced and waits until it has logged its addresses.
func StartProcess(t *testing.T, env []string, args ...string) *Process {
	t.Helper()
	r := LaunchProcess(t, env, args...)
	r.WaitServing(t)
	return r
}

// WaitServing waits for the log line with the addresses.
func (r *Process) WaitServing(t *testing.T) {
	t.Helper()
	line := r.WaitLine(t, "msg=serving", `"msg":"serving"`)
	r.API, r.Gateway = attribute(line, "api")+attribute(line, "health"), attribute(line, "gateway")
}

// attribute returns a value from a log line in the text or JSON format.
func attribute(line, name string) string {
	for _, form := range []string{" " + name + "=", `"` + name + `":"`} {
		if _, rest, ok := strings.Cut(line, form); ok {
			return rest[:strings.IndexAny(rest+" ", ` ",`)]
		}
	}
	return ""
}

// WaitReady waits until the process at a base URL reports that it is ready.
func WaitReady(t *testing.T, api string) {
	t.Helper()
	for end := time.Now().Add(Timeout); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if response, err := http.Get(api + "/readyz"); err == nil {
			response.Body.Close()
			if response.StatusCode == http.StatusOK {
				return
			}
		}
	}
	t.Fatal("the node does not become ready")
}
