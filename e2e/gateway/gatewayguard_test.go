//go:build e2e && linux

package gateway

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// TestGuardLooksUpTheOperationOfAKilledGateway sends a new key to another gateway, which has never seen the first one.
func TestGuardLooksUpTheOperationOfAKilledGateway(t *testing.T) {
	t.Parallel()
	u, c := rig.NewUpstream(t), rig.StartCluster(t, nil)
	route := harness.Settings{
		"match": "POST /slow/{order}", "labels": harness.Settings{"order": "path:order"}, "once_per": "order", "wait": "10s",
		"lease": "5s", "timeout": "10s", "on_unknown": "lookup", "lookup": "GET /slow/{order}?key={key}", "lookup_after": "1s",
	}
	first, second := c.StartGateway(u.URL, route), c.StartGateway(u.URL, route)
	lost := make(chan rig.Reply, 2)
	for _, path := range []string{"/slow/charged", "/slow/lost"} {
		go func() { lost <- rig.Post(first.Gateway, path, "a"+path[6:8], "{}") }()
		<-u.Slow
	}
	first.Kill()
	<-lost
	<-lost
	settled := func(path, key string) (r rig.Reply) {
		rig.Eventually(t, func() error {
			if r = rig.Post(second.Gateway, path, key, "{}"); r.Err != nil || r.Header.Get("Retry-After") != "" {
				return fmt.Errorf("%s: %s", path, r)
			}
			return nil
		})
		return r
	}
	if r := settled("/slow/charged", "b"); r.Code() != "guard_already_done" || u.Count("/slow/charged") != 1 {
		t.Errorf("the order that was charged: %s after %d requests", r, u.Count("/slow/charged"))
	}
	if r := settled("/slow/charged", "ach"); r.Body != "looked up" {
		t.Errorf("the retry of its first key: %s", r)
	}
	if r := settled("/slow/lost", "b"); r.Status != http.StatusCreated {
		t.Errorf("the order that was not charged: %s", r)
	}
	if r := settled("/slow/lost", "alo"); r.Code() != "guard_already_done" || u.Count("/slow/lost") != 2 {
		t.Errorf("the retry of its first key: %s after %d requests", r, u.Count("/slow/lost"))
	}
}

func TestGatewaysTakeTurns(t *testing.T) {
	t.Parallel()
	u := rig.NewUpstream(t)
	c := rig.StartCluster(t, func(n *harness.Node) {
		guarded := func(match, guard string) harness.Settings {
			return harness.Settings{"match": match, "labels": harness.Settings{"order": "body:/order"}, "wait": "10s",
				guard: harness.Settings{"label": "order", "across_accounts": true}}
		}
		n.Settings["gateway"] = rig.GatewaySettings(n.Gateway, u.URL, guarded("POST /pay", "once_per"), guarded("POST /refund", "one_at_a_time"))
	})
	const keys = 9
	for path, want := range map[string]int{"/pay": 1, "/refund": keys} {
		replies := make(chan rig.Reply, keys)
		for i := range keys {
			go func() {
				send := func() rig.Reply {
					return rig.Post(c.Nodes[i%len(c.Nodes)].Gateway, path, fmt.Sprint(path, i), []string{`{"order":7}`, `{"order":"7"}`}[i%2])
				}
				r := send()
				for r.Header.Get("Retry-After") != "" && t.Context().Err() == nil {
					r = send()
				}
				replies <- r
			}()
		}
		created := 0
		for range keys {
			if r := <-replies; r.Status == http.StatusCreated {
				created++
			} else if r.Code() != "guard_already_done" {
				t.Errorf("%s: %s", path, r)
			}
		}
		if created != want || u.Count(path) != want {
			t.Errorf("%s: %d keys succeeded, and %d ran, want %d", path, created, u.Count(path), want)
		}
	}
}
