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

// TestReplacedSingleNode verifies that an empty node gets no call, even on loopback.
func TestReplacedSingleNode(t *testing.T) {
	for _, host := range []string{"localhost", "127.0.0.2", "n1"} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			h := new(hosts)
			h.start(member{digit: "a", members: 1}, host)
			c := h.client(t, "http://"+host)
			_, err := c.Reserve(t.Context(), reserveOf("k"))
			wantCode(t, err, "")
			h.start(member{digit: "b", members: 1}, host)
			for range 3 {
				_, err = c.Reserve(t.Context(), reserveOf("k"))
				wantCode(t, err, onced.CodeUnavailable)
				if !strings.Contains(err.Error(), "restart the caller") {
					t.Errorf("%s: got %v, want the advice to restart", host, err)
				}
				time.Sleep(time.Minute)
			}
		})
	}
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
