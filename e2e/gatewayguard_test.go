//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/onced/onced/lab/nodes"
)

// TestGuardLooksUpTheOperationOfAKilledGateway sends a new key to another gateway, which has never seen the first one.
func TestGuardLooksUpTheOperationOfAKilledGateway(t *testing.T) {
	t.Parallel()
	u, c := newUpstream(t), startCluster(t, nil)
	route := nodes.Settings{
		"match": "POST /slow/{order}", "labels": nodes.Settings{"order": "path:order"}, "once_per": "order", "wait": "10s",
		"lease": "5s", "timeout": "10s", "on_unknown": "probe", "probe": "GET /slow/{order}?key={key}", "probe_after": "1s",
	}
	first, second := c.startGateway(u.URL, route), c.startGateway(u.URL, route)
	lost := make(chan reply, 2)
	for _, path := range []string{"/slow/charged", "/slow/lost"} {
		go func() { lost <- post(first.Gateway, path, "a"+path[6:8], "{}") }()
		<-u.slow
	}
	first.Kill()
	<-lost
	<-lost
	settled := func(path, key string) (r reply) {
		eventually(t, func() error {
			if r = post(second.Gateway, path, key, "{}"); r.err != nil || r.header.Get("Retry-After") != "" {
				return fmt.Errorf("%s: %s", path, r)
			}
			return nil
		})
		return r
	}
	if r := settled("/slow/charged", "b"); r.code() != "guard_already_done" || u.count("/slow/charged") != 1 {
		t.Errorf("the order that was charged: %s after %d requests", r, u.count("/slow/charged"))
	}
	if r := settled("/slow/charged", "ach"); r.body != "looked up" {
		t.Errorf("the retry of its first key: %s", r)
	}
	if r := settled("/slow/lost", "b"); r.status != http.StatusCreated {
		t.Errorf("the order that was not charged: %s", r)
	}
	if r := settled("/slow/lost", "alo"); r.code() != "guard_already_done" || u.count("/slow/lost") != 2 {
		t.Errorf("the retry of its first key: %s after %d requests", r, u.count("/slow/lost"))
	}
}

func TestGatewaysTakeTurns(t *testing.T) {
	t.Parallel()
	u := newUpstream(t)
	c := startCluster(t, func(n *nodes.Node) {
		guarded := func(match, guard string) nodes.Settings {
			return nodes.Settings{"match": match, "labels": nodes.Settings{"order": "body:/order"}, "wait": "10s",
				guard: nodes.Settings{"label": "order", "across_accounts": true}}
		}
		n.Settings["gateway"] = gatewaySettings(n.Gateway, u.URL, guarded("POST /pay", "once_per"), guarded("POST /refund", "one_at_a_time"))
	})
	const keys = 9
	for path, want := range map[string]int{"/pay": 1, "/refund": keys} {
		replies := make(chan reply, keys)
		for i := range keys {
			go func() {
				send := func() reply {
					return post(c.Nodes[i%len(c.Nodes)].Gateway, path, fmt.Sprint(path, i), []string{`{"order":7}`, `{"order":"7"}`}[i%2])
				}
				r := send()
				for r.header.Get("Retry-After") != "" && t.Context().Err() == nil {
					r = send()
				}
				replies <- r
			}()
		}
		created := 0
		for range keys {
			if r := <-replies; r.status == http.StatusCreated {
				created++
			} else if r.code() != "guard_already_done" {
				t.Errorf("%s: %s", path, r)
			}
		}
		if created != want || u.count(path) != want {
			t.Errorf("%s: %d keys succeeded, and %d ran, want %d", path, created, u.count(path), want)
		}
	}
}
