package tracing

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/tracehook"
	"github.com/onced/onced/lab/collector"
	"github.com/onced/onced/lab/testenv"
)

func newTracer(t *testing.T, endpoint string, ratio float64) *Tracer {
	t.Helper()
	tracer, err := New(t.Context(), Config{Endpoint: endpoint, Ratio: ratio, Service: "onced", Logger: slog.Default()})
	if err != nil {
		t.Fatal(err)
	}
	return tracer
}

func closeTracer(t *testing.T, tracer *Tracer) {
	t.Helper()
	if err := tracer.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func TestProposals(t *testing.T) {
	sent := time.Unix(0, 20)
	for _, c := range []struct {
		name        string
		proposal    tracehook.Proposal
		tree, times string
	}{
		{"leader", tracehook.Proposal{Sent: sent, Commit: 50, Apply: 5}, "queue commit apply", "10-20 20-70 70-75"},
		{"follower", tracehook.Proposal{Sent: sent, Forwarded: true, LeaderQueue: 5, Commit: 50, Apply: 5},
			"queue forward(queue commit apply)", "10-20 20-100 30-35 35-85 85-90"},
		{"older leader", tracehook.Proposal{Sent: sent, Forwarded: true}, "queue forward", "10-20 20-100"},
		{"no leader", tracehook.Proposal{Failed: true}, "queue!", "10-100"},
		{"no majority", tracehook.Proposal{Sent: sent, Failed: true}, "queue commit!", "10-20 20-100"},
		{"lost leader", tracehook.Proposal{Sent: sent, Forwarded: true, Failed: true}, "queue forward!", "10-20 20-100"},
	} {
		t.Run(c.name, func(t *testing.T) {
			received := collector.New(t)
			tracer := newTracer(t, received.URL, 1)
			r := tracer.Start(nil)
			c.proposal.Queued, c.proposal.Finished = time.Unix(0, 10), time.Unix(0, 100)
			r.Proposed(c.proposal)
			r.End(tracehook.Result{Status: http.StatusConflict})
			closeTracer(t, tracer)
			if got := received.Tree(r.TraceID(), ""); got != "request("+c.tree+")" {
				t.Errorf("got %s, want request(%s)", got, c.tree)
			}
			var times []string
			for _, s := range received.Spans() {
				if s.Name != "request" {
					times = append(times, fmt.Sprintf("%d-%d", s.StartTimeUnixNano, s.EndTimeUnixNano))
				}
			}
			if got := strings.Join(times, " "); got != c.times {
				t.Errorf("got the times %s, want %s", got, c.times)
			}
		})
	}
}

func TestSampling(t *testing.T) {
	const parent = "00-11111111111111111111111111111111-2222222222222222-"
	for _, c := range []struct {
		traceparent string
		ratio       float64
		sampled     bool
		tracestate  string // at the upstream
	}{
		{"", 0, false, "a=b"},
		{"invalid", 1, true, ""},
		{parent + "01", 0, true, "a=b"},
		{parent + "00", 1, false, "a=b"},
	} {
		received := collector.New(t)
		tracer := newTracer(t, received.URL+tracesPath, c.ratio)
		upstream, node := http.Header{"Traceparent": {c.traceparent}, "Tracestate": {"a=b"}}, http.Header{}
		r := tracer.Start(upstream)
		r.CallNode(node)
		r.CallUpstream(upstream, false)(http.StatusOK)
		r.End(tracehook.Result{Status: http.StatusOK})
		closeTracer(t, tracer)
		if n := len(received.Spans()); (n > 0) != c.sampled || (r.TraceID() != "") != c.sampled {
			t.Errorf("%+v: got %d spans and the trace ID %q", c, n, r.TraceID())
		}
		if (upstream.Get("Traceparent") != c.traceparent) != c.sampled || upstream.Get("Tracestate") != c.tracestate {
			t.Errorf("%+v: the upstream receives %v", c, upstream)
		}
		atNode := newTracer(t, received.URL, 1)
		if got := atNode.Start(node).TraceID(); got != r.TraceID() {
			t.Errorf("%+v: the node has the trace ID %q, want %q", c, got, r.TraceID())
		}
		closeTracer(t, atNode)
	}
}

// TestCollectorHangs ends more spans than the queue holds. If they waited for room, all of them would be exported.
func TestCollectorHangs(t *testing.T) {
	const requests = 10_000
	resume, exports := make(chan struct{}), make(chan struct{}, requests)
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		exports <- struct{}{}
		<-resume
	}))
	defer server.Close()
	t.Setenv("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "1000")
	tracer := newTracer(t, server.URL, 1)
	for range requests {
		tracer.Start(nil).End(tracehook.Result{})
	}
	close(resume)
	closeTracer(t, tracer)
	if n := len(exports); n == 0 || n >= requests/1000 {
		t.Errorf("got %d batches of 1,000 spans, want some spans to be dropped", n)
	}
}

func TestCollectorRefuses(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/otlp/v1/traces" || r.Header.Get("Authorization") != "Basic c2Vj==" || r.Header.Get("Team") != "a" {
			t.Errorf("got a request for %s with %v", r.URL, r.Header)
		}
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer server.Close()
	var log strings.Builder
	c, err := newClient(server.URL+"/otlp/", "authorization=Basic%20c2Vj==, team = a", slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		c.UploadTraces(t.Context(), nil)
	}
	if strings.Count(log.String(), "status 401") != 1 {
		t.Errorf("want one warning with the status, got:\n%s", &log)
	}
}

func TestCollectorRejectsSomeSpans(t *testing.T) {
	for response, want := range map[string]string{
		"\x0a\x0b\x08\x02\x12\x07too old": `rejected 2 spans: \"too old\"`,
		"\x0a\x0b\x12\x07too old\x08\x02": `rejected 2 spans: \"too old\"`,
		"\x0a\x00":                        "", // as OpenTelemetry's collector reports a full success
		"\x0a\x06\x12\x04hint":            "",
		"\x0a\x0b\x08":                    "",
		"{}":                              "",
		"":                                "",
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte(response)) }))
		var log strings.Builder
		c, err := newClient(server.URL, "", slog.New(slog.NewTextHandler(&log, nil)))
		if err != nil {
			t.Fatal(err)
		}
		c.UploadTraces(t.Context(), nil)
		server.Close()
		if !strings.Contains(log.String(), want) || want == "" && log.Len() > 0 {
			t.Errorf("%q: got the log %q, want %q", response, &log, want)
		}
	}
}

func TestInvalidSettings(t *testing.T) {
	for _, c := range []struct{ endpoint, headers, want string }{
		{"localhost:4318", "", "trace_endpoint: "},
		{"grpc://me:secret@localhost:4317", "", "trace_endpoint: "},
		{"http://localhost", "a=b,Authorization: secret", headersVariable + ": item 2"},
		{"http://localhost", "a=secret%0A", headersVariable + ": item 1"},
	} {
		_, err := newClient(c.endpoint, c.headers, nil)
		if err == nil || !strings.HasPrefix(err.Error(), c.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%+v: got the error %v", c, err)
		}
	}
}

// TestDependencies keeps OpenTelemetry out of the other packages, and gRPC out of the binary.
func TestDependencies(t *testing.T) {
	testenv.Processes(t)
	const module = "github.com/onced/onced"
	out, err := exec.Command("go", "list", "-deps", "-f", "{{.ImportPath}} {{.Deps}}", module+"/cmd/onced").Output()
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(out)) {
		name, deps, _ := strings.Cut(line, " ")
		if name == "google.golang.org/grpc" {
			t.Error("the binary contains gRPC")
		}
		want := name == module+"/cmd/onced/internal/tracing" || name == module+"/cmd/onced" || name == module+"/cmd/onced/internal/server"
		if got := strings.Contains(deps, "go.opentelemetry.io/"); strings.HasPrefix(name, module) && got != want {
			t.Errorf("%s depends on OpenTelemetry: %t, want %t", name, got, want)
		}
	}
}
