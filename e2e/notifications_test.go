//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/nodes"
	"github.com/onced/onced/lab/testenv"
)

// notification is a request that waits for its status.
type notification struct {
	delivery
	status chan int
}

// TestNotifications kills the leader during each delivery and between the two events, and restarts the whole cluster. The
// library of Standard Webhooks verifies each request.
func TestNotifications(t *testing.T) {
	testenv.Processes(t)
	testenv.NodeModules(t, "standardwebhooks")
	t.Parallel()
	secretFile := filepath.Join(t.TempDir(), "notify.secret")
	run(t, "secret", secretFile).want(t, 0)
	secret := strings.TrimSpace(string(contentOf(t, secretFile)))

	requests := make(chan notification)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		n := notification{delivery{Library: "standard", Secret: secret, Body: string(body), Headers: map[string]string{}}, make(chan int, 1)}
		for name := range r.Header {
			n.Headers[strings.ToLower(name)] = r.Header.Get(name)
		}
		for send := requests; ; send = nil {
			select {
			case send <- n:
			case status := <-n.status:
				w.WriteHeader(status)
				return
			case <-r.Context().Done():
				return
			}
		}
	}))
	t.Cleanup(server.Close)
	c := startCluster(t, func(n *nodes.Node) {
		n.Settings["notify_url"] = "http://onced:hidden@" + server.Listener.Addr().String() + "/hidden?token=hidden"
		n.Settings["notify_secret_file"], n.Settings["notify_after"], n.Settings["log_level"] = secretFile, "1s", "debug"
	})
	library := startSigner(c, "node", "-e", nodeSigner)

	bodies := map[string]string{} // by webhook-id
	accepted := false             // outcome.unknown has been accepted
	next := func(want string) notification {
		t.Helper()
		for deadline := time.After(timeout); ; {
			select {
			case <-deadline:
				t.Fatalf("got no event %s", want)
			case n := <-requests:
				var e struct{ Type string }
				c.must(json.Unmarshal([]byte(n.Body), &e))
				id := n.Headers["webhook-id"]
				if _, valid := library.sign(n.delivery); !valid || bodies[id] != "" && bodies[id] != n.Body {
					t.Fatalf("the signature is invalid, or the body has changed: %+v", n.delivery)
				}
				if bodies[id] = n.Body; e.Type == want {
					return n
				}
				if !accepted {
					t.Fatalf("got %s before outcome.unknown was accepted", n.Body)
				}
				n.status <- http.StatusOK // a duplicate
			}
		}
	}
	killLeader := func() {
		old := c.leader()
		old.Kill()
		c.leader(old)
		c.start(old)
	}

	_, err := c.Reserve(t.Context(), onced.ReserveRequest{ID: id("order-42"), Lease: onced.MinLease})
	c.must(err)
	next("outcome.unknown")
	killLeader()
	next("outcome.unknown").status <- http.StatusOK
	accepted = true
	killLeader()

	_, err = c.Resolve(t.Context(), onced.ResolveRequest{ID: id("order-42"), Response: &onced.Response{Status: 201, Body: []byte("hidden")}, Reason: "checked"})
	c.must(err)
	next("outcome.settled")
	c.Kill()
	c.start()
	eventually(t, func() error {
		next("outcome.settled").status <- http.StatusUnauthorized
		if out := run(t, "status", "--nodes", c.URLs()[0]); !strings.Contains(out.text, "cannot deliver notifications (status 401; 1 waiting)") {
			return fmt.Errorf("the status does not report the receiver:\n%s", out.text)
		}
		return nil
	})
	killLeader()
	settled := next("outcome.settled")
	settled.status <- http.StatusOK
	if len(bodies) != 2 || !strings.Contains(settled.Body, `"outcome":"executed","settled_by":"operator"`) || strings.Contains(settled.Body, "hidden") {
		t.Errorf("got %v, want two events, of which the second names the operator and lacks the response", bodies)
	}
	for _, n := range c.Nodes {
		if log := string(contentOf(t, n.Log)); strings.Contains(log, "hidden") || strings.Contains(log, secret) {
			t.Errorf("the log of %s contains credentials", n.Name)
		}
	}

	n3 := c.Nodes[2]
	n3.Kill()
	n3.Settings["notify_url"] = "off"
	c.start(n3)
	eventually(t, func() error {
		if out := run(t, "status", "--nodes", c.URLs()[0]); !strings.Contains(out.text, "notify_url is set on n1 and n2, but not on n3") {
			return fmt.Errorf("the status does not report n3:\n%s", out.text)
		}
		return nil
	})
	for n, want := range map[*nodes.Node]float64{c.Nodes[0]: 1, n3: 0} {
		m, err := n.Metrics(t.Context())
		if got, ok := m["onced_notifications_enabled"]; !ok || got != want {
			t.Errorf("onced_notifications_enabled of %s is %g (%v), want %g", n.Name, got, err, want)
		}
	}
}

// TestNotificationSecretRotates takes the steps of docs/monitoring.md#rotate-the-secret. After each, the library of Standard Webhooks must accept
// an event with exactly the secrets that are valid then.
func TestNotificationSecretRotates(t *testing.T) {
	testenv.Processes(t)
	testenv.NodeModules(t, "standardwebhooks")
	t.Parallel()
	file := filepath.Join(t.TempDir(), "notify.secret")
	run(t, "secret", file).want(t, 0)
	oldSecret := strings.TrimSpace(string(contentOf(t, file)))
	run(t, "secret", "--add-new", file).want(t, 0, "restart")
	_, rest, _ := strings.Cut(string(contentOf(t, file)), "\ncluster ")
	newSecret := strings.Fields(rest)[0]

	var events sync.Map // by key
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		d := event("standard", string(body))
		for name := range r.Header {
			d.Headers[strings.ToLower(name)] = r.Header.Get(name)
		}
		var e struct{ Data struct{ Key string } }
		if json.Unmarshal(body, &e) == nil {
			events.Store(e.Data.Key, d)
		}
	}))
	t.Cleanup(server.Close)
	c := newCluster(t, 1, func(n *nodes.Node) {
		n.Settings["notify_url"], n.Settings["notify_secret_file"], n.Settings["notify_after"] = server.URL, file, "1s"
	})
	library := startSigner(c, "node", "-e", nodeSigner)
	wantValid := func(key string, secrets map[string]bool) {
		t.Helper()
		c.start()
		defer c.Kill()
		_, err := c.Reserve(t.Context(), onced.ReserveRequest{ID: id(key), Lease: onced.MinLease})
		c.must(err)
		var d delivery
		eventually(t, func() error {
			got, ok := events.Load(key)
			if !ok {
				return fmt.Errorf("got no event for %s", key)
			}
			d = got.(delivery)
			return nil
		})
		for secret, want := range secrets {
			d.Secret = secret
			if _, valid := library.sign(d); valid != want {
				t.Errorf("%s: the signature %q is valid: %t, want %t", key, d.Headers["webhook-signature"], valid, want)
			}
		}
	}
	wantValid("during", map[string]bool{oldSecret: true, newSecret: true})
	run(t, "secret", "--remove-old", "--nodes", c.URLs()[0], "--force", file).want(t, 0)
	wantValid("after", map[string]bool{oldSecret: false, newSecret: true})
}
