package client_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/lab/testenv"
)

// member is a node of a cluster whose ID repeats one digit.
type member struct {
	oneCluster
	digit   string
	members int
}

func (m member) id() string                        { return strings.Repeat(m.digit, 32) }
func (m member) Membership() (string, string, int) { return "n", m.id(), m.members }

// hosts is a transport to the API of real handlers. A host without one hangs.
type hosts struct {
	handlers sync.Map
	delay    map[string]time.Duration
}

// start puts a node with an empty table at the hosts.
func (h *hosts) start(m member, names ...string) *fsmtest.Keeper {
	keeper := fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) })
	for _, name := range names {
		h.handlers.Store(name, httpapi.New(httpapi.Config{Keeper: keeper, Cluster: m, Authenticator: httpapi.NoAuth{IsHost: func(string) bool { return true }}}))
	}
	return keeper
}

// RoundTrip implements http.RoundTripper.
func (h *hosts) RoundTrip(r *http.Request) (*http.Response, error) {
	handler, ok := h.handlers.Load(r.URL.Hostname())
	delay := h.delay[r.URL.Hostname()]
	if !ok {
		delay = time.Hour
	}
	select {
	case <-time.After(delay):
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
	in := httptest.NewRequest(r.Method, r.URL.String(), r.Body)
	in.Header = r.Header
	w := httptest.NewRecorder()
	handler.(http.Handler).ServeHTTP(w, in)
	return w.Result(), nil
}

func (h *hosts) client(t *testing.T, urls ...string) *client.Client {
	c, err := client.New(client.Config{Nodes: urls, Transport: h, Rounds: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close(context.Background()) })
	return c
}

// TestFirstResponseDoesNotDecide makes another cluster respond first. It is large enough, but has no majority.
func TestFirstResponseDoesNotDecide(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		h := &hosts{delay: map[string]time.Duration{"n2": time.Second, "n3": time.Second}}
		ours := member{digit: "a", members: 3}
		h.start(member{digit: "b", members: 3}, "n1")
		h.start(ours, "n2", "n3")
		c := h.client(t, threeNodes...)
		_, err := c.Reserve(within(t, 100*time.Millisecond), reserveOf("k")) // The choice continues after this call.
		wantCode(t, err, onced.CodeUnavailable)
		time.Sleep(time.Second)
		if c.ClusterID() != ours.id() {
			t.Errorf("got the cluster %q", c.ClusterID())
		}
	})
}

func TestMajorityDoesNotWait(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		h := new(hosts)
		h.start(member{digit: "a", members: 3}, "n1", "n2")
		_, err := h.client(t, threeNodes...).Reserve(within(t, time.Millisecond), reserveOf("k"))
		wantCode(t, err, "")
	})
}

// TestReplacedSingleNode verifies that only a node on loopback counts as a developer's.
func TestReplacedSingleNode(t *testing.T) {
	for host, want := range map[string]onced.Code{"localhost": "", "127.0.0.2": "", "n1": onced.CodeUnavailable} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			h := new(hosts)
			h.start(member{digit: "a", members: 1}, host)
			c := h.client(t, "http://"+host)
			wantCode(t, c.Ready(t.Context(), false), "")
			h.start(member{digit: "b", members: 1}, host)
			_ = c.Ready(t.Context(), false) // starts to look for the old node
			time.Sleep(time.Second)
			wantCode(t, c.Ready(t.Context(), false), want)
		})
	}
}

// TestTokenOfReplacedNode verifies that a holder cannot end the reservation that has its token on the next node.
func TestTokenOfReplacedNode(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		h := new(hosts)
		h.start(member{digit: "a", members: 1}, "localhost")
		c := h.client(t, "http://localhost")
		old, err := c.Reserve(t.Context(), reserveOf("k"))
		wantCode(t, err, "")
		next := h.start(member{digit: "b", members: 1}, "localhost")
		theirs := reserveOf("k")
		theirs.Owner = "another process"
		if got, err := next.Reserve(t.Context(), theirs); err != nil || got.Record.Token != old.Record.Token {
			t.Fatalf("got %+v, %v; want the same token", got, err)
		}
		id, token := keyOf("k"), old.Record.Token
		_, err = c.Complete(t.Context(), onced.CompleteRequest{ID: id, Token: token, Response: ok()})
		wantCode(t, err, onced.CodeStaleToken)
		_, err = c.Renew(t.Context(), onced.RenewRequest{ID: id, Token: token})
		wantCode(t, err, onced.CodeStaleToken)
		wantCode(t, c.Release(t.Context(), onced.ReleaseRequest{ID: id, Token: token}), onced.CodeStaleToken)
		if record, err := c.Get(t.Context(), onced.GetRequest{ID: id}); err != nil || record.State != onced.StateInProgress {
			t.Errorf("got %+v, %v", record, err)
		}
	})
}

func TestClusterIDFromEnvironment(t *testing.T) {
	a, b := strings.Repeat("a", 32), strings.Repeat("b", 32)
	t.Setenv("ONCED_CLUSTER_ID", a+"\n")
	for want, cfg := range map[string]client.Config{a: {}, b: {ClusterID: b}, "": {Nodes: threeNodes}} {
		if c, err := client.New(cfg); err != nil || c.ClusterID() != want {
			t.Errorf("%+v: want the cluster %q; error: %v", cfg, want, err)
		}
	}
	t.Setenv("ONCED_CLUSTER_ID", "production")
	for want, cfg := range map[string]client.Config{"ONCED_CLUSTER_ID: ": {}, "32 hexadecimal": {ClusterID: strings.ToUpper(a)}} {
		if _, err := client.New(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
