//go:build e2e

package cli

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
)

// TestClientFailover kills the leader while callers use the Go client. No call fails, and every key is granted once.
func TestClientFailover(t *testing.T) {
	t.Parallel()
	nodes, running := rig.StartThree(t)
	k, err := client.New(client.Config{Nodes: strings.Split(nodes, ","), TryTimeout: 2 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	var callers sync.WaitGroup
	var done atomic.Int64
	stop := make(chan struct{})
	for w := range 8 {
		callers.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				reserveAndComplete(t, k, fmt.Sprintf("k-%d-%d", w, i))
				done.Add(1)
			}
		})
	}
	leader := leaderOf(t, running)
	leader.Signal(t, syscall.SIGKILL)
	<-leader.Done()
	for before := done.Load(); done.Load() < before+100 && !t.Failed(); {
		time.Sleep(5 * time.Millisecond)
	}
	close(stop)
	callers.Wait()
	if err := k.Close(context.Background()); err != nil {
		t.Error(err)
	}
	for _, state := range []string{"in_progress", "unknown"} {
		rig.WantFields(t, rig.RunOK(t, nodes, "keys", "list", "--state", state), "0 records")
	}
}

// TestClientFindsLeader verifies that the Go client begins with a follower and then calls the leader.
func TestClientFindsLeader(t *testing.T) {
	t.Parallel()
	nodes, running := rig.StartThree(t)
	leader := leaderOf(t, running)
	others := slices.DeleteFunc(strings.Split(nodes, ","), func(url string) bool { return url == leader.API })
	k, err := client.New(client.Config{Nodes: append(others, leader.API)})
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close(context.Background())
	for deadline := time.Now().Add(rig.Timeout); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		reserveAndComplete(t, k, rand.Text())
		if _, metrics := rig.Request(t, "GET", leader.API+"/metrics", "", ""); strings.Contains(metrics, `onced_request_duration_seconds_count{call="reserve"`) {
			return
		}
	}
	t.Error("the leader got no calls")
}

// reserveAndComplete uses a new key, and checks that its response is replayed.
func reserveAndComplete(t *testing.T, k onced.Keeper, key string) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	r := onced.ReserveRequest{ID: onced.ID{Key: onced.Key(key)}, Fingerprint: "f"}
	granted, err := k.Reserve(ctx, r)
	if err != nil || granted.Replayed || granted.Record.Attempt != 1 {
		t.Errorf("%s: reserve: %+v, %v", key, granted, err)
		return
	}
	response := &onced.Response{Status: 201, Body: []byte(key)}
	if _, err := k.Complete(ctx, onced.CompleteRequest{ID: r.ID, Token: granted.Record.Token, Response: response}); err != nil {
		t.Errorf("%s: complete: %v", key, err)
		return
	}
	if again, err := k.Reserve(ctx, r); err != nil || !again.Replayed || !again.Record.Response.Equal(response) {
		t.Errorf("%s: replay: %+v, %v", key, again, err)
	}
}

func leaderOf(t *testing.T, nodes []*rig.Process) *rig.Process {
	t.Helper()
	for end := time.Now().Add(rig.Timeout); time.Now().Before(end); { // There may be an election.
		for _, n := range nodes {
			stdout, _, _ := rig.Invoke(t, nil, "status", "--nodes", n.API, "--output", "json")
			var s admin.ClusterStatus
			if err := json.Unmarshal([]byte(stdout), &s); err == nil && s.Role == "leader" {
				return n
			}
		}
	}
	t.Fatal("there is no leader")
	return nil
}
