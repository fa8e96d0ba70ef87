//go:build e2e && linux

package monitoring

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	otlp "go.opentelemetry.io/proto/otlp/trace/v1"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/collector"
)

// clientSpan is the span of the client that sends a traced request.
const clientSpan = "00000000000000c1"

// TestTraces follows requests through the gateways of a leader and a follower, a standalone gateway, and the API.
func TestTraces(t *testing.T) {
	t.Parallel()
	u, received := rig.NewUpstream(t), collector.New(t)
	env := []string{"ONCED_TRACE_ENDPOINT=" + received.URL, "ONCED_TRACE_RATIO=0", "OTEL_BSP_SCHEDULE_DELAY=20"}
	routes := []harness.Settings{
		{"match": "POST /slow/{name}", "timeout": "1s", "on_unknown": "lookup", "lookup": "GET /lookup/{key}", "lookup_after": "1h"},
		{"match": "POST /{path}"},
	}
	c := rig.StartCluster(t, func(n *harness.Node) {
		n.Env = env
		n.Settings["election_timeout"] = "2s" // An election would add spans.
		n.Settings["gateway"] = rig.GatewaySettings(n.Gateway, u.URL, routes...)
	})
	leader := c.AwaitLeader()
	follower := c.Except(leader)[0]
	claimRoutes(t, leader)
	claimRoutes(t, follower)
	wantTree := func(trace, want string) {
		t.Helper()
		rig.Eventually(t, func() error {
			if got := received.Tree(trace, clientSpan); got != want {
				return fmt.Errorf("got the spans %s, want %s", got, want)
			}
			return nil
		})
	}
	const local, forwarded = "queue commit apply", "queue forward(queue commit apply)"

	trace := sendTraced(t, leader.Gateway, "/private-1")
	wantTree(trace, "request("+local+" upstream "+local+")")
	wantExemplars(t, leader, trace, "onced_gateway_request_duration_seconds", "onced_write_duration_seconds")
	header := u.Of("/private-1")[0].Get("Traceparent")
	if !slices.ContainsFunc(received.Spans(), func(s *otlp.Span) bool {
		return s.Name == "upstream" && header == fmt.Sprintf("00-%s-%x-01", trace, s.SpanId)
	}) {
		t.Errorf("the service received the traceparent %q, which is not that of the upstream span", header)
	}
	wantTree(sendTraced(t, leader.Gateway, "/private-1"), "request") // a replay
	wantTree(sendTraced(t, follower.Gateway, "/private-2"), "request("+forwarded+" upstream "+forwarded+")")
	trace = sendTraced(t, follower.API, "/v1/keys/private-3/reserve")
	wantTree(trace, "request("+forwarded+")")
	wantExemplars(t, follower, trace, "onced_request_duration_seconds")
	wantTree(sendTraced(t, leader.Gateway, "/slow/private"), "request!("+local+" upstream! "+local+")")
	var retries []string
	rig.Eventually(t, func() error { // Retries take turns with the lookups in the background.
		retries = append(retries, sendTraced(t, leader.Gateway, "/slow/private"))
		if !slices.ContainsFunc(retries, func(trace string) bool { return strings.Contains(received.Tree(trace, clientSpan), " upstream ") }) {
			return fmt.Errorf("none of %d retries has a span for its lookup", len(retries))
		}
		return nil
	})

	// A gateway without tracing passes the header on, and so does a route that is not protected.
	gateway := c.StartGateway(u.URL, routes...)
	for addr, path := range map[string]string{gateway.Gateway: "/private-4", leader.Gateway: "/not/protected"} {
		trace = sendTraced(t, addr, path)
		if got := u.Of(path)[0].Get("Traceparent"); got != traceparent(trace) {
			t.Errorf("%s: the service received the traceparent %q, want the client's", path, got)
		}
	}

	// This gateway exports its spans only when it stops.
	gateway.Kill()
	gateway.Env = append(env, "ONCED_NODES=http://"+leader.API, "OTEL_BSP_SCHEDULE_DELAY=3600000")
	c.RestartGateway(gateway)
	claimRoutes(t, gateway)
	trace = sendTraced(t, gateway.Gateway, "/private-5")
	c.Must(gateway.Stop(rig.Timeout))
	wantTree(trace, "request(request("+local+") upstream request("+local+"))")

	for text, want := range map[string]bool{"private": false, "onced-gateway": true, "POST /{path}": true, "replayed": true} {
		if received.Contains(text) != want {
			t.Errorf("the spans contain %q: %t, want %t", text, !want, want)
		}
	}
	wantNested(t, received.Spans())
}

// claimRoutes runs an operation that is not traced. A gateway's first one reserves twice if it arrives before the cluster
// has judged the routes.
func claimRoutes(t *testing.T, n *harness.Node) {
	t.Helper()
	if r := rig.Charge(n.Gateway, "/first-"+n.Name); r.Status != http.StatusCreated {
		t.Fatalf("the first request to %s: %s", n.Name, r)
	}
}

func traceparent(trace string) string { return "00-" + trace + "-" + clientSpan + "-01" }

// sendTraced sends a request that has the word "private" in all of its parts, and returns the ID of its trace.
func sendTraced(t *testing.T, addr, path string) string {
	t.Helper()
	trace := fmt.Sprintf("%032x", rand.Uint64())
	rig.Fetch(t, http.MethodPost, "http://"+addr+path+"?scope=private", `{"fingerprint":"private"}`, http.Header{
		"Traceparent": {traceparent(trace)}, "Content-Type": {"application/json"}, "Idempotency-Key": {strings.ReplaceAll(path, "/", "-")},
		"X-Account": {"private"}, "Onced-Tenant": {"private"}, "Authorization": {"Bearer private"},
	})
	return trace
}

func wantExemplars(t *testing.T, n *harness.Node, trace string, histograms ...string) {
	t.Helper()
	rig.Eventually(t, func() error {
		text := rig.Fetch(t, http.MethodGet, "http://"+n.API+"/metrics", "", http.Header{"Accept": {"application/openmetrics-text"}})
		for _, name := range histograms {
			if !regexp.MustCompile(name + `_bucket.* # \{trace_id="` + trace).MatchString(text) {
				return fmt.Errorf("%s has no exemplar of the trace %s", name, trace)
			}
		}
		return nil
	})
}

// wantNested verifies that the durations of the leader are not empty, and that they fit into the follower's call.
func wantNested(t *testing.T, spans []*otlp.Span) {
	t.Helper()
	for _, parent := range spans {
		for _, s := range spans {
			if parent.Name != "forward" || !slices.Equal(s.ParentSpanId, parent.SpanId) {
				continue
			}
			if start, end := s.StartTimeUnixNano, s.EndTimeUnixNano; start < parent.StartTimeUnixNano || end <= start || end > parent.EndTimeUnixNano {
				t.Errorf("the span %v is empty, or not within %v", s, parent)
			}
		}
	}
}
