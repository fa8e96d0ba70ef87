//go:build e2e

package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/tokens"
)

// clusterOf returns the ID of a node's cluster.
func clusterOf(t *testing.T, api string, args ...string) string {
	t.Helper()
	stdout, stderr, _ := rig.Invoke(t, nil, append([]string{"status", "--output=json", "--nodes", api}, args...)...)
	var status admin.ClusterStatus
	if err := json.Unmarshal([]byte(stdout), &status); err != nil || status.ClusterID == "" {
		t.Fatalf("no cluster ID: %v\n%s%s", err, stdout, stderr)
	}
	return status.ClusterID
}

// TestStrayNodeAlone lists three addresses. Two nodes of the cluster are down, and an empty single node has the third.
func TestStrayNodeAlone(t *testing.T) {
	t.Parallel()
	_, nodes := rig.StartThree(t)
	var reserved struct{ Token uint64 }
	rig.CallAPI(t, nodes[0].API, "paid", "reserve", `{"fingerprint":"f"}`, &reserved)
	rig.CallAPI(t, nodes[0].API, "paid", "complete", fmt.Sprintf(`{"token":%d,"response":{"status":201}}`, reserved.Token), nil)
	stray := rig.StartNode(t, nil)
	ours, theirs := clusterOf(t, nodes[0].API), clusterOf(t, stray.API)
	list := []string{"ONCED_NODES=" + nodes[0].API + "," + nodes[1].API + "," + stray.API}
	rig.WantOutput(t, list, "keys get paid", rig.ExitDone, "completed")
	for _, n := range nodes {
		n.Signal(t, syscall.SIGKILL)
		<-n.Done()
	}

	dir, secret := t.TempDir(), filepath.Join(t.TempDir(), "secret")
	rig.WantOutput(t, nil, "secret "+secret, rig.ExitDone)
	rig.WantOutput(t, nil, "secret --add-new "+secret, rig.ExitDone)
	const undecided = "cannot tell which cluster to use"
	cause := stray.API + " is in cluster " + theirs + " (members: 1)"
	for _, command := range []string{
		"backup " + dir + "/backup", "backup --stale " + dir + "/backup", "export " + dir + "/export", "import jsonl " + rig.WriteFile(t, ""),
		"keys get paid", "keys list", "keys list --label order=1", "keys forget paid", "keys resolve paid --outcome released --reason r",
		"keys erase paid --reason r", "keys allow paid --reason r", "keys resume paid --reason r", "keys check --all --reason r",
		"routes", "routes accept --yes", "gap start --yes", "gap end --yes",
		"token list", "token create --name a --role admin", "token revoke a", "token confirm --all",
		"compare", "incident clear", "members list", "members remove n1", "upgrade check", "bench", "secret --remove-old " + secret,
	} {
		rig.WantOutput(t, list, command, rig.ExitRefused, undecided, cause, nodes[0].API+" names no cluster", "set --cluster-id")
		rig.WantOutput(t, list, command+" --cluster-id "+ours, rig.ExitRefused, "no node of cluster "+ours, cause)
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("the commands left %v, %v", files, err)
	}
	rig.WantOutput(t, nil, "members list --nodes "+stray.API+","+stray.API+","+nodes[0].API, rig.ExitRefused, undecided)
	rig.WantOutput(t, list, "status", rig.ExitDegraded, "degraded: "+undecided)
	rig.WantOutput(t, list, "doctor", rig.ExitFailed, "warning: "+undecided) // The errors are the addresses that do not respond.

	single := []string{"ONCED_NODES=" + stray.API, "ONCED_CLUSTER_ID=" + ours}
	rig.WantOutput(t, single, "backup "+dir+"/backup", rig.ExitRefused, "no node of cluster "+ours)
	rig.WantOutput(t, single, "status", rig.ExitFailed, "NO MAJORITY", "no node of cluster "+ours)
	rig.WantOutput(t, single, "status --cluster-id production", rig.ExitRefused, "32 hexadecimal digits")

	pinned := append(list, "ONCED_CLUSTER_ID="+theirs+" \n") // Clients trim it too.
	rig.WantOutput(t, pinned, "backup "+dir+"/backup", rig.ExitDone, "records of cluster "+theirs)
	rig.WantOutput(t, pinned, "export "+dir+"/export", rig.ExitDone, "0 in total")
	rig.WantOutput(t, pinned, "keys get paid", rig.ExitFailed, "key_not_found")
}

// proxyTo returns the address of a proxy that asks pick for the node of each request. pick returns "" for no node.
func proxyTo(t *testing.T, pick func(*http.Request) string) string {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if target, _ := url.Parse(pick(r)); target.Host != "" {
			httputil.NewSingleHostReverseProxy(target).ServeHTTP(w, r)
		} else {
			w.WriteHeader(http.StatusBadGateway)
		}
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}

// TestStrayNodeIsNeverUsed covers the ways in which a stray node could get a call although it was not chosen.
func TestStrayNodeIsNeverUsed(t *testing.T) {
	t.Parallel()
	token, line, err := tokens.New("ops", tokens.RoleAdmin, "")
	if err != nil {
		t.Fatal(err)
	}
	node, stray := rig.StartNode(t, nil, "--tokens-file", rig.WriteFile(t, line)), rig.StartNode(t, nil)
	backup := func(nodes ...string) string {
		return "backup " + filepath.Join(t.TempDir(), "backup") + " --nodes " + strings.Join(nodes, ",")
	}
	// Only the stray node responds without a token.
	second := proxyTo(t, func(*http.Request) string { return node.API })
	rig.WantOutput(t, nil, backup(stray.API, node.API, second), rig.ExitFailed, "skipping n1", "set ONCED_TOKEN")

	// It gets the address after the choice.
	later := func(first string) string {
		return proxyTo(t, func(r *http.Request) string {
			if r.URL.Path == "/v1/backup" {
				return stray.API
			}
			return first
		})
	}
	env := []string{"ONCED_TOKEN=" + token}
	rig.WantOutput(t, env, backup(later(node.API)), rig.ExitFailed, "the call is for cluster")
	rig.WantOutput(t, env, backup(later(""), later("")), rig.ExitFailed, "does not know its cluster yet")

	// A load balancer has both.
	var calls atomic.Int64
	balancer := proxyTo(t, func(*http.Request) string { return []string{node.API, stray.API}[calls.Add(1)%2] })
	rig.WantOutput(t, env, backup(balancer), rig.ExitRefused, "cannot tell which cluster to use")
}
