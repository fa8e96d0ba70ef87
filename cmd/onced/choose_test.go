package main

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

	"github.com/onced/onced"
	"github.com/onced/onced/internal/tokens"
)

// clusterOf returns the ID of a node's cluster.
func clusterOf(t *testing.T, api string, args ...string) string {
	t.Helper()
	stdout, stderr, _ := invoke(t, nil, append([]string{"status", "--output=json", "--nodes", api}, args...)...)
	var status onced.ClusterStatus
	if err := json.Unmarshal([]byte(stdout), &status); err != nil || status.ClusterID == "" {
		t.Fatalf("no cluster ID: %v\n%s%s", err, stdout, stderr)
	}
	return status.ClusterID
}

// TestStrayNodeAlone lists three addresses. Two nodes of the cluster are down, and an empty single node has the third.
func TestStrayNodeAlone(t *testing.T) {
	t.Parallel()
	_, nodes := startThree(t)
	var reserved struct{ Token uint64 }
	callAPI(t, nodes[0].api, "paid", "reserve", `{"fingerprint":"f"}`, &reserved)
	callAPI(t, nodes[0].api, "paid", "complete", fmt.Sprintf(`{"token":%d,"response":{"status":201}}`, reserved.Token), nil)
	stray := startNode(t, nil)
	ours, theirs := clusterOf(t, nodes[0].api), clusterOf(t, stray.api)
	list := []string{"ONCED_NODES=" + nodes[0].api + "," + nodes[1].api + "," + stray.api}
	wantOutput(t, list, "keys get paid", exitDone, "completed")
	for _, n := range nodes {
		n.signal(t, syscall.SIGKILL)
		<-n.done
	}

	dir, secret := t.TempDir(), filepath.Join(t.TempDir(), "secret")
	wantOutput(t, nil, "secret "+secret, exitDone)
	wantOutput(t, nil, "secret --add-new "+secret, exitDone)
	const undecided = "cannot tell which cluster to use"
	cause := stray.api + " is in cluster " + theirs + " (members: 1)"
	for _, command := range []string{
		"backup " + dir + "/backup", "backup --stale " + dir + "/backup", "export " + dir + "/export", "import jsonl " + writeFile(t, ""),
		"keys get paid", "keys list", "keys list --label order=1", "keys forget paid", "keys resolve paid --outcome released --reason r",
		"keys erase paid --reason r", "keys allow paid --reason r", "keys resume paid --reason r", "routes", "routes accept --yes", "gap start --yes", "gap end --yes",
		"token list", "token create --name a --role admin", "token revoke a", "token confirm --all",
		"members list", "members add n4 127.0.0.1:1", "members remove n1", "upgrade check", "bench", "secret --remove-old " + secret,
	} {
		wantOutput(t, list, command, exitRefused, undecided, cause, nodes[0].api+" names no cluster", "set --cluster-id")
		wantOutput(t, list, command+" --cluster-id "+ours, exitRefused, "no node of cluster "+ours, cause)
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("the commands left %v, %v", files, err)
	}
	wantOutput(t, nil, "members list --nodes "+stray.api+","+stray.api+","+nodes[0].api, exitRefused, undecided)
	wantOutput(t, list, "status", exitDegraded, "degraded: "+undecided)
	wantOutput(t, list, "doctor", exitFailed, "warning: "+undecided) // The errors are the addresses that do not respond.

	single := []string{"ONCED_NODES=" + stray.api, "ONCED_CLUSTER_ID=" + ours}
	wantOutput(t, single, "backup "+dir+"/backup", exitRefused, "no node of cluster "+ours)
	wantOutput(t, single, "status", exitFailed, "NO MAJORITY", "no node of cluster "+ours)
	wantOutput(t, single, "status --cluster-id production", exitRefused, "32 hexadecimal digits")

	pinned := append(list, "ONCED_CLUSTER_ID="+theirs+" \n") // Clients trim it too.
	wantOutput(t, pinned, "backup "+dir+"/backup", exitDone, "records of cluster "+theirs)
	wantOutput(t, pinned, "export "+dir+"/export", exitDone, "0 in total")
	wantOutput(t, pinned, "keys get paid", exitFailed, "key_not_found")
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
	node, stray := startNode(t, nil, "--tokens-file", writeFile(t, line)), startNode(t, nil)
	backup := func(nodes ...string) string {
		return "backup " + filepath.Join(t.TempDir(), "backup") + " --nodes " + strings.Join(nodes, ",")
	}
	// Only the stray node responds without a token.
	second := proxyTo(t, func(*http.Request) string { return node.api })
	wantOutput(t, nil, backup(stray.api, node.api, second), exitFailed, "skipping n1", "set ONCED_TOKEN")

	// It gets the address after the choice.
	later := func(first string) string {
		return proxyTo(t, func(r *http.Request) string {
			if r.URL.Path == "/v1/backup" {
				return stray.api
			}
			return first
		})
	}
	env := []string{"ONCED_TOKEN=" + token}
	wantOutput(t, env, backup(later(node.api)), exitFailed, "the call is for cluster")
	wantOutput(t, env, backup(later(""), later("")), exitFailed, "does not know its cluster yet")

	// A load balancer has both.
	var calls atomic.Int64
	balancer := proxyTo(t, func(*http.Request) string { return []string{node.api, stray.api}[calls.Add(1)%2] })
	wantOutput(t, env, backup(balancer), exitRefused, "cannot tell which cluster to use")
}
