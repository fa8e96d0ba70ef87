package vectors_test

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/testenv"
)

// backend is a node behind an address.
type backend struct {
	Cluster string // a name in the file's IDs
	Members int
	Kind    string
}

// addresses is a transport to the addresses of a case. The port is the index plus one.
type addresses struct {
	file vectors

	mu       sync.Mutex
	nodes    [][]backend
	turns    map[int]int
	accepted []string // the clusters that have accepted a call
	probes   atomic.Int32
}

// RoundTrip implements http.RoundTripper.
func (a *addresses) RoundTrip(r *http.Request) (*http.Response, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	port, _ := strconv.Atoi(r.URL.Port())
	backends := a.nodes[port-1]
	if len(backends) == 0 {
		return nil, io.ErrUnexpectedEOF
	}
	w := httptest.NewRecorder()
	status, body := a.serve(backends[a.turns[port]%len(backends)], w.Header(), r)
	a.turns[port]++
	w.WriteHeader(status)
	_, _ = w.WriteString(body)
	return w.Result(), nil
}

func (a *addresses) serve(b backend, h http.Header, r *http.Request) (status int, body string) {
	id, named, isCall := a.file.IDs[b.Cluster], r.Header.Get("Onced-Cluster"), r.Method == http.MethodPost
	if !isCall {
		a.probes.Add(1)
	}
	if !isCall && (b.Kind == "mute" || b.Kind == "keys") {
		return http.StatusNotFound, ""
	}
	enforces := b.Kind != "mute" && b.Kind != "old"
	if enforces && b.Kind != "stripped" && b.Kind != "keys" {
		h.Set("Onced-Cluster", id)
		h.Set("Onced-Members", strconv.Itoa(b.Members))
	}
	switch {
	case enforces && named != "" && named != id:
		return http.StatusServiceUnavailable, fmt.Sprintf(`{"code":"unavailable","cluster":{"id":%q,"members":%d}}`, id, b.Members)
	case b.Kind == "unready":
		return http.StatusServiceUnavailable, `{"code":"unavailable"}`
	case r.URL.Path == "/v1/cluster":
		return http.StatusOK, fmt.Sprintf(`{"cluster_id":%q,"members":[{}%s]}`, id, strings.Repeat(",{}", b.Members-1))
	case !strings.HasSuffix(r.URL.Path, "/reserve"):
		return http.StatusOK, `{"key":"k"}`
	}
	a.accepted = append(a.accepted, b.Cluster)
	return a.file.Accepted["reserve"].Status, string(a.file.Accepted["reserve"].Body)
}

// become replaces the nodes, and returns the clusters that have accepted a call since the last time.
func (a *addresses) become(nodes [][]backend) (accepted []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	accepted, a.accepted, a.nodes, a.turns = a.accepted, nil, nodes, map[int]int{}
	return accepted
}

func TestClusters(t *testing.T) {
	file := read(t, "clusters.json")
	run(t, file.Cases, func(t *testing.T, c struct {
		Name      string
		ClusterID string `json:"cluster_id"`
		Steps     []struct {
			Nodes    [][]backend
			Cluster  string
			NoProbes bool `json:"no_probes"`
		}
	}) {
		testenv.InVirtualTime(t, func(t *testing.T) {
			a := &addresses{file: file}
			cfg := client.Config{Transport: a, ClusterID: file.IDs[c.ClusterID]}
			for i := range c.Steps[0].Nodes {
				cfg.Nodes = append(cfg.Nodes, fmt.Sprint("http://127.0.0.1:", i+1))
			}
			k, err := client.New(cfg)
			if err != nil {
				t.Fatal(err)
			}
			defer k.Close(context.Background())
			for i, step := range c.Steps {
				a.become(step.Nodes)
				ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
				_, err := k.Reserve(ctx, onced.ReserveRequest{ID: onced.ID{Key: onced.Key(fmt.Sprint("k", i))}, Owner: "o"})
				cancel()
				got, want, code := a.become(step.Nodes), []string{step.Cluster}, onced.Code("")
				if step.Cluster == "" {
					want, code = nil, onced.CodeUnavailable
				}
				if !slices.Equal(got, want) || onced.CodeOf(err) != code {
					t.Fatalf("step %d: accepted by %q with the error %v, want %s", i+1, got, err, cmp.Or(step.Cluster, "none"))
				}
				if probes := a.probes.Swap(0); step.NoProbes && probes > 0 {
					t.Errorf("step %d: %d probes", i+1, probes)
				}
				if err == nil && k.ClusterID() != file.IDs[step.Cluster] {
					t.Errorf("step %d: ClusterID returns %q", i+1, k.ClusterID())
				}
			}
		})
	})
}
