package notify

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

const (
	after = 10 * time.Second // Config.After
	soon  = 4 * time.Second  // enough for all loops to notice a change
)

var result = &onced.Response{Status: 201, Body: []byte(`"confidential"`)}

// fixture is a real node in virtual time, with a notifier and its receiver.
type fixture struct {
	*cluster.Node
	t        *testing.T
	ctx      context.Context
	notifier *Notifier
	stop     func() // stops the notifier

	mu       sync.Mutex
	respond  func(context.Context, event) int // returns the status; nil = 204
	requests int
	accepted []event
	bodies   map[string]string // by webhook-id
}

func inVirtualTime(t *testing.T, test func(f *fixture)) {
	dir, err := os.MkdirTemp("/dev/shm", "onced-notify-") // The test waits for each sync.
	if err != nil {
		dir = t.TempDir()
	}
	defer os.RemoveAll(dir)
	testenv.InVirtualTime(t, func(t *testing.T) {
		f, network := &fixture{t: t, ctx: t.Context(), bodies: map[string]string{}}, memnet.New()
		f.Node, err = cluster.Open(f.ctx, cluster.Config{
			NodeID: "n1", DataDir: dir, ClusterAddr: "n1.test:8481", ElectionTimeout: 4 * time.Second, CommitTimeout: time.Second,
			Listen: func(serverID string) (peer.Link, error) { return network.Join(serverID, "n1.test:8481", nil) },
		})
		f.must(err)
		for f.Role() != "leader" {
			time.Sleep(time.Second)
		}
		time.Sleep(time.Second) // for the feature level
		f.start(f.Node, maxWaiting)
		defer func() {
			f.stop()
			if err := f.Shutdown(f.ctx); err != nil {
				t.Error(err)
			}
			network.Close()
			time.Sleep(time.Minute) // until Raft's timers have fired
		}()
		test(f)
	})
}

// start runs a new notifier, which remembers nothing, instead of the current one.
func (f *fixture) start(node Node, maxWaiting int64) {
	if f.stop != nil {
		f.stop()
	}
	n := New(Config{
		Node: node, NodeID: "n1", Receiver: &Receiver{URL: &url.URL{Scheme: "http", Host: "receiver.test"}}, After: after,
		Console: "http://n1.test/ui/", Logger: slog.New(slog.DiscardHandler), Registry: prometheus.NewRegistry(),
	})
	n.transport, n.maxWaiting = f, maxWaiting
	ctx, cancel := context.WithCancel(f.ctx)
	var running sync.WaitGroup
	running.Go(func() { n.Run(ctx) })
	f.notifier, f.stop = n, func() { cancel(); running.Wait() }
	// Tests wait for whole ticks, so from here on they act between two runs of the loops. Virtual time does not order what
	// happens at one instant: a loop could read a record before the test changes it, and act on it afterward.
	time.Sleep(tick / 2)
}

// RoundTrip is the receiver.
func (f *fixture) RoundTrip(r *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(r.Body)
	var e event
	if err := json.Unmarshal(body, &e); err != nil || strings.Contains(string(body), string(result.Body)) {
		f.t.Errorf("the body is invalid or contains a response: %s", body)
	}
	f.mu.Lock()
	f.requests++
	respond, status := f.respond, http.StatusNoContent
	f.mu.Unlock()
	if respond != nil {
		status = respond(r.Context(), e)
	}
	if err := context.Cause(r.Context()); err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if id := r.Header.Get("Webhook-Id"); status == http.StatusNoContent {
		if first := predecessor(id); first != "" && f.bodies[first] == "" {
			f.t.Errorf("%s arrived before %s", id, first)
		}
		f.accepted, f.bodies[id] = append(f.accepted, e), string(body)
	}
	return &http.Response{StatusCode: status, Body: http.NoBody}, nil
}

func (f *fixture) setReceiver(respond func(context.Context, event) int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.respond, f.requests = respond, 0
}

func (f *fixture) requestCount() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.requests
}

// take waits, and returns the events that the receiver has accepted since the last call.
func (f *fixture) take(wait time.Duration) (events []event) {
	time.Sleep(wait)
	f.mu.Lock()
	defer f.mu.Unlock()
	events, f.accepted = f.accepted, nil
	return events
}

// want is like take, and compares the events with summaries in any order.
func (f *fixture) want(wait time.Duration, want ...string) []event {
	f.t.Helper()
	events := f.take(wait)
	var got []string
	for _, e := range events {
		d, name := e.Data, string(e.Data.Key)
		if d.Step != nil {
			name = string(d.Step.Key) + "/" + d.Step.Name
		}
		words := []string{strings.TrimPrefix(e.Type, "outcome."), name, d.Outcome, d.SettledBy, d.Operator, d.OperatorReason}
		got = append(got, strings.Join(strings.Fields(strings.Join(words, " ")), " "))
	}
	if diff := cmp.Diff(slices.Sorted(slices.Values(want)), slices.Sorted(slices.Values(got))); diff != "" {
		f.t.Fatalf("events (-want +got):\n%s", diff)
	}
	return events
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func id(key string) onced.ID { return onced.ID{Tenant: "acme", Key: onced.Key(key)} }

func (f *fixture) reserve(r onced.ReserveRequest) onced.ReserveResult {
	f.t.Helper()
	reserved, err := f.Reserve(f.ctx, r)
	f.must(err)
	return reserved
}

// end completes a record, or reports an unknown outcome if response is nil.
func (f *fixture) end(r onced.Record, response *onced.Response) onced.Record {
	f.t.Helper()
	_, err := f.Complete(f.ctx, onced.CompleteRequest{ID: r.ID, Token: r.Token, Response: response, Unknown: response == nil})
	f.must(err)
	return r
}

// fail makes the outcome of a key unknown.
func (f *fixture) fail(key string) onced.Record {
	f.t.Helper()
	return f.end(f.reserve(onced.ReserveRequest{ID: id(key)}).Record, nil)
}

func (f *fixture) resolve(id onced.ID, response *onced.Response) {
	f.t.Helper()
	_, err := f.Resolve(f.ctx, onced.ResolveRequest{ID: id, Response: response, Who: "ops", Reason: "checked"})
	f.must(err)
}

func (f *fixture) forget(id onced.ID) {
	f.t.Helper()
	f.must(f.Forget(f.ctx, onced.ForgetRequest{ID: id, Force: true, Who: "admin"}))
}

func (f *fixture) list(r onced.ListRequest) []onced.Record {
	f.t.Helper()
	r.Limit = onced.MaxListLimit
	page, err := f.List(f.ctx, r)
	f.must(err)
	return page.Records
}

// finding returns the text of the notifier's finding, or "".
func (f *fixture) finding() string {
	for _, finding := range f.Status(f.ctx).Members[0].Findings {
		if finding.Kind == admin.FindingNotifications {
			return finding.Text
		}
	}
	return ""
}
