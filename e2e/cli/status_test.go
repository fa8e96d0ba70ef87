//go:build e2e

package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
)

// TestStatus checks a cluster of one, with and without an address that does not respond.
func TestStatus(t *testing.T) {
	t.Parallel()
	r := rig.StartNode(t, nil)
	unused := "http://" + rig.FreeAddr(t)
	stdout, stderr, code := rig.Invoke(t, []string{"ONCED_NODES=" + r.API}, "status")
	if code != rig.ExitDone || stderr != "" || !strings.HasPrefix(stdout, "healthy\n") {
		t.Errorf("exit code %d, stderr %q, stdout\n%s", code, stderr, stdout)
	}
	rig.WantFields(t, stdout, "NODE ROLE VOTER ADDRESS APPLIED LAG DISK FREE VERSION\nn1 leader yes")

	stdout, stderr, code = rig.Invoke(t, nil, "status", "--nodes", unused+","+r.API, "--cluster-id", clusterOf(t, r.API))
	if code != rig.ExitDegraded || stderr != "" || !strings.HasPrefix(stdout, "degraded: "+unused+" does not respond\n") {
		t.Errorf("exit code %d, stderr %q, stdout\n%s", code, stderr, stdout)
	}
	rig.WantFields(t, stdout, "n1 leader yes\nno response: Get")

	stdout, _, code = rig.Invoke(t, nil, "status", "--nodes", r.API, "--output", "json")
	var s admin.ClusterStatus
	if err := json.Unmarshal([]byte(stdout), &s); err != nil || code != rig.ExitDone || s.Health != admin.Healthy || s.Problems == nil || s.Leader != "n1" || len(s.Members) != 1 {
		t.Errorf("exit code %d, %v, %s", code, err, stdout)
	}
	stdout, stderr, code = rig.Invoke(t, nil, "status", "--nodes", unused)
	if code != rig.ExitFailed || stdout != "" || !strings.HasPrefix(stderr, "onced: NO NODE RESPONDS\nGet ") {
		t.Errorf("exit code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
}

// TestStatusOfEmptyNodes starts two of three nodes without data.
func TestStatusOfEmptyNodes(t *testing.T) {
	t.Parallel()
	id := strings.Repeat("a", 32)
	for name, lost := range map[string]bool{"first start": false, "lost disks": true} {
		t.Run(name, func(t *testing.T) {
			addresses := map[string]string{"n1": rig.FreeAddr(t), "n2": rig.FreeAddr(t), "n3": rig.FreeAddr(t)}
			peers := "n1=" + addresses["n1"] + ",n2=" + addresses["n2"] + ",n3=" + addresses["n3"]
			var urls []string
			for _, node := range []string{"n1", "n2"} {
				args := []string{"--node-id", node, "--peers", peers}
				if lost {
					args = append(args, "--cluster-id", id, "--replace", node)
				}
				urls = append(urls, rig.LaunchNode(t, []string{"ONCED_CLUSTER_ADDR=" + addresses[node]}, args...).API)
			}
			for _, env := range [][]string{nil, {"ONCED_CLUSTER_ID=" + id}} {
				stdout, stderr, code := rig.Invoke(t, env, "status", "--nodes", strings.Join(urls, ","))
				if code != rig.ExitFailed || !strings.HasPrefix(stdout, "NO MAJORITY") || !strings.Contains(stdout, "has any data: n1, n2\n") {
					t.Errorf("%q: exit code %d, stderr %q, stdout\n%s", env, code, stderr, stdout)
				}
				for _, advice := range []string{"would run retries again", "#restore-a-backup"} {
					if strings.Contains(stdout, advice) != lost {
						t.Errorf("%q: want %q only after a loss, got\n%s", env, advice, stdout)
					}
				}
			}
		})
	}
}

// TestStatusAfterKills kills one node after the other, and asks the last one.
func TestStatusAfterKills(t *testing.T) {
	t.Parallel()
	_, nodes := rig.StartThree(t)
	for _, want := range []struct {
		line string
		code int
	}{
		{"healthy", rig.ExitDone},
		{"degraded: n3 is down: start it again, or replace it if its disk is lost", rig.ExitDegraded},
		{"NO MAJORITY: protected requests are refused", rig.ExitFailed},
	} {
		var stdout, line string
		var code int
		for end := time.Now().Add(rig.Timeout); line != want.line && time.Now().Before(end); { // There may be an election.
			stdout, _, code = rig.Invoke(t, nil, "status", "--nodes", nodes[0].API)
			line, _, _ = strings.Cut(stdout, "\n")
		}
		if line != want.line || code != want.code {
			t.Errorf("exit code %d, want %d and the first line %q in\n%s", code, want.code, want.line, stdout)
		}
		last := nodes[len(nodes)-1]
		last.Signal(t, syscall.SIGKILL)
		<-last.Done()
		nodes = nodes[:len(nodes)-1]
	}
}

// TestStatusReady checks a node that is ready, one that is not, and one that is not running.
func TestStatusReady(t *testing.T) {
	t.Parallel()
	ready := rig.StartNode(t, nil)
	waiting := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusServiceUnavailable)
		io.WriteString(w, `{"code":"unavailable","detail":"there is no leader"}`)
	}))
	t.Cleanup(waiting.Close)
	stopped := "http://" + rig.FreeAddr(t)
	stdout, stderr, code := rig.Invoke(t, nil, "status", "--ready", "--nodes", ready.API)
	if code != rig.ExitDone || stderr != "" || stdout != ready.API+"  ready\n" {
		t.Errorf("exit code %d, stderr %q, stdout %q", code, stderr, stdout)
	}
	stdout, stderr, code = rig.Invoke(t, nil, "status", "--ready", "--nodes", ready.API+","+waiting.URL+","+stopped)
	if code != rig.ExitFailed || stderr != "onced: 2 of 3 nodes not ready\n" {
		t.Errorf("exit code %d, stderr %q", code, stderr)
	}
	lines := strings.Split(strings.TrimSpace(stdout), "\n")
	for i, want := range []string{" ready", " not ready: " + waiting.URL + ": unavailable: there is no leader", " not ready: Get "} {
		if len(lines) != 3 || !strings.Contains(lines[i], want) {
			t.Fatalf("%q is missing in line %d of\n%s", want, i+1, stdout)
		}
	}
	stdout, _, code = rig.Invoke(t, nil, "status", "--ready", "--output", "json", "--nodes", ready.API+","+waiting.URL)
	var all []struct {
		Node, Why string
		Ready     bool
	}
	if err := json.Unmarshal([]byte(stdout), &all); err != nil || code != rig.ExitFailed || len(all) != 2 || !all[0].Ready || all[1].Ready || all[1].Why == "" {
		t.Errorf("exit code %d, %v, %s", code, err, stdout)
	}
}

// TestStatusReadyWithoutToken checks the health check of containers, which have no token.
func TestStatusReadyWithoutToken(t *testing.T) {
	t.Parallel()
	r := rig.StartNode(t, nil, "--tokens-file", rig.WriteFile(t, ""))
	if _, stderr, code := rig.Invoke(t, nil, "status", "--ready", "--nodes", r.API); code != rig.ExitDone {
		t.Errorf("status --ready: exit code %d, %s", code, stderr)
	}
	if _, _, code := rig.Invoke(t, nil, "status", "--nodes", r.API); code != rig.ExitFailed {
		t.Errorf("status: exit code %d, want %d", code, rig.ExitFailed)
	}
}
