//go:build e2e && linux

package monitoring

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
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// notification is a request that waits for its status.
type notification struct {
	rig.Delivery
	status chan int
}

// TestNotifications kills the leader during each delivery and between the two events, and restarts the whole cluster. The
// library of Standard Webhooks verifies each request.
func TestNotifications(t *testing.T) {
	testenv.Processes(t)
	testenv.NodeModules(t, "standardwebhooks")
	t.Parallel()
	secretFile := filepath.Join(t.TempDir(), "notify.secret")
	rig.Run(t, "secret", secretFile).Want(t, 0)
	secret := strings.TrimSpace(string(rig.ContentOf(t, secretFile)))

	requests := make(chan notification)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		n := notification{rig.Delivery{Library: "standard", Secret: secret, Body: string(body), Headers: map[string]string{}}, make(chan int, 1)}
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
	c := rig.StartCluster(t, func(n *harness.Node) {
		n.Settings["notify_url"] = "http://onced:hidden@" + server.Listener.Addr().String() + "/hidden?token=hidden"
		n.Settings["notify_secret_file"], n.Settings["notify_after"], n.Settings["log_level"] = secretFile, "1s", "debug"
	})
	library := rig.StartSigner(c, "node", "-e", rig.NodeSigner)

	bodies := map[string]string{} // by webhook-id
	accepted := false             // outcome.unknown has been accepted
	next := func(want string) notification {
		t.Helper()
		for deadline := time.After(rig.Timeout); ; {
			select {
			case <-deadline:
				t.Fatalf("got no event %s", want)
			case n := <-requests:
				var e struct{ Type string }
				c.Must(json.Unmarshal([]byte(n.Body), &e))
				id := n.Headers["webhook-id"]
				if _, valid := library.Sign(n.Delivery); !valid || bodies[id] != "" && bodies[id] != n.Body {
					t.Fatalf("the signature is invalid, or the body has changed: %+v", n.Delivery)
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
		old := c.AwaitLeader()
		old.Kill()
		c.AwaitLeader(old)
		c.StartNodes(old)
	}

	_, err := c.Reserve(t.Context(), onced.ReserveRequest{ID: rig.ID("order-42"), Lease: onced.MinLease})
	c.Must(err)
	next("outcome.unknown")
	killLeader()
	next("outcome.unknown").status <- http.StatusOK
	accepted = true
	killLeader()

	_, err = c.Resolve(t.Context(), onced.ResolveRequest{ID: rig.ID("order-42"), Response: &onced.Response{Status: 201, Body: []byte("hidden")}, Reason: "checked"})
	c.Must(err)
	next("outcome.settled")
	c.Kill()
	c.StartNodes()
	rig.Eventually(t, func() error {
		next("outcome.settled").status <- http.StatusUnauthorized
		if out := rig.Run(t, "status", "--nodes", c.URLs()[0]); !strings.Contains(out.Text, "cannot deliver notifications (status 401; 1 waiting)") {
			return fmt.Errorf("the status does not report the receiver:\n%s", out.Text)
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
		if log := string(rig.ContentOf(t, n.Log)); strings.Contains(log, "hidden") || strings.Contains(log, secret) {
			t.Errorf("the log of %s contains credentials", n.Name)
		}
	}

	n3 := c.Nodes[2]
	n3.Kill()
	n3.Settings["notify_url"] = "off"
	c.StartNodes(n3)
	rig.Eventually(t, func() error {
		if out := rig.Run(t, "status", "--nodes", c.URLs()[0]); !strings.Contains(out.Text, "notify_url is set on n1 and n2, but not on n3") {
			return fmt.Errorf("the status does not report n3:\n%s", out.Text)
		}
		return nil
	})
	for n, want := range map[*harness.Node]float64{c.Nodes[0]: 1, n3: 0} {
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
	rig.Run(t, "secret", file).Want(t, 0)
	oldSecret := strings.TrimSpace(string(rig.ContentOf(t, file)))
	rig.Run(t, "secret", "--add-new", file).Want(t, 0, "restart")
	_, rest, _ := strings.Cut(string(rig.ContentOf(t, file)), "\ncluster ")
	newSecret := strings.Fields(rest)[0]

	var events sync.Map // by key
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		d := rig.Event("standard", string(body))
		for name := range r.Header {
			d.Headers[strings.ToLower(name)] = r.Header.Get(name)
		}
		var e struct{ Data struct{ Key string } }
		if json.Unmarshal(body, &e) == nil {
			events.Store(e.Data.Key, d)
		}
	}))
	t.Cleanup(server.Close)
	c := rig.NewCluster(t, 1, func(n *harness.Node) {
		n.Settings["notify_url"], n.Settings["notify_secret_file"], n.Settings["notify_after"] = server.URL, file, "1s"
	})
	library := rig.StartSigner(c, "node", "-e", rig.NodeSigner)
	wantValid := func(key string, secrets map[string]bool) {
		t.Helper()
		c.StartNodes()
		defer c.Kill()
		_, err := c.Reserve(t.Context(), onced.ReserveRequest{ID: rig.ID(key), Lease: onced.MinLease})
		c.Must(err)
		var d rig.Delivery
		rig.Eventually(t, func() error {
			got, ok := events.Load(key)
			if !ok {
				return fmt.Errorf("got no event for %s", key)
			}
			d = got.(rig.Delivery)
			return nil
		})
		for secret, want := range secrets {
			d.Secret = secret
			if _, valid := library.Sign(d); valid != want {
				t.Errorf("%s: the signature %q is valid: %t, want %t", key, d.Headers["webhook-signature"], valid, want)
			}
		}
	}
	wantValid("during", map[string]bool{oldSecret: true, newSecret: true})
	rig.Run(t, "secret", "--remove-old", "--nodes", c.URLs()[0], "--force", file).Want(t, 0)
	wantValid("after", map[string]bool{oldSecret: false, newSecret: true})
}
