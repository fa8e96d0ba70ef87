package grpctest

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	_ "google.golang.org/grpc/encoding/gzip" // registers the compressor
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/gateway/routes"
)

const binary = "\x00\xff\r\n"

func TestReplay(t *testing.T) {
	for _, contract := range []string{"default", "ietf", "stripe", "realtime", "acp"} {
		t.Run(contract, func(t *testing.T) {
			s := &service{charge: func(ctx context.Context, n int32) (string, error) {
				grpc.SetHeader(ctx, metadata.Pairs("both", "header", "onced-trailer-grpc-status", "5"))
				grpc.SetTrailer(ctx, metadata.Pairs("both", "1", "both", "2", "proof-bin", binary, "set-cookie", "a=b", "onced-outcome", "executed"))
				return fmt.Sprint("receipt ", n), nil
			}}
			gw := start(t, s.start(t), gateway.Route{Contract: contract})
			for i, cookie := range []string{"a=b", ""} {
				r := gw.charge().expect(codes.OK, "")
				if r.value != "receipt 1" || fmt.Sprint(r.header["both"], r.trailer["both"]) != "[header] [1 2]" || r.get("proof-bin") != binary ||
					r.get("set-cookie") != cookie || r.get("onced-outcome") != "" || r.get("content-length") != "" {
					t.Errorf("call %d: got %+v", i, r)
				}
			}
			gw.call(keyed(t), "order 2").expect(codes.InvalidArgument, onced.CodeConflict)
			s.expectRuns(t, 1)
		})
	}
}

// TestReplayOfError covers both forms of an error: only trailers, or headers and then trailers.
func TestReplayOfError(t *testing.T) {
	declined, _ := status.New(codes.FailedPrecondition, "100% abgelehnt – sorry").WithDetails(wrapperspb.Bytes([]byte(binary)))
	for _, onlyTrailers := range []bool{true, false} {
		s := &service{charge: func(ctx context.Context, _ int32) (string, error) {
			if !onlyTrailers {
				grpc.SendHeader(ctx, nil)
			}
			return "", declined.Err()
		}}
		gw := start(t, s.start(t), gateway.Route{})
		for _, replayed := range []string{"false", "true"} {
			r := gw.charge()
			if !proto.Equal(r.status.Proto(), declined.Proto()) || r.get("idempotency-replayed") != replayed || (len(r.header) == 0) != onlyTrailers {
				t.Errorf("got %v with %v and %v", r.status, r.header, r.trailer)
			}
		}
		s.expectRuns(t, 1)
	}
}

// failsOnce returns a service whose first run has this status.
func failsOnce(code codes.Code, header, trailer string) *service {
	return &service{charge: func(ctx context.Context, n int32) (string, error) {
		if n > 1 {
			return "second", nil
		}
		if header != "" {
			grpc.SetHeader(ctx, metadata.Pairs("onced-outcome", header))
		}
		if trailer != "" {
			grpc.SetTrailer(ctx, metadata.Pairs("onced-outcome", trailer))
		}
		return "first", status.Error(code, "from the service")
	}}
}

func TestOutcomes(t *testing.T) {
	states := map[codes.Code]onced.State{
		codes.OK: onced.StateCompleted, codes.InvalidArgument: onced.StateCompleted, codes.NotFound: onced.StateCompleted,
		codes.AlreadyExists: onced.StateCompleted, codes.PermissionDenied: onced.StateCompleted, codes.FailedPrecondition: onced.StateCompleted,
		codes.Aborted: onced.StateCompleted, codes.OutOfRange: onced.StateCompleted,
	}
	for code := range codes.Code(18) {
		for _, onUnknown := range []string{"hold", "retry"} {
			t.Run(code.String()+"/"+onUnknown, func(t *testing.T) {
				s := failsOnce(code, "", "")
				gw := start(t, s.start(t), gateway.Route{OnUnknown: onUnknown})
				switch first := gw.charge(); {
				case code != codes.Unauthenticated:
					first.expect(code, "")
				case onUnknown == "retry":
					first.expect(codes.Unavailable, onced.CodeOutcomeUnknown)
				default:
					first.expect(codes.Unknown, onced.CodeOutcomeUnknown)
				}
				switch {
				case states[code] == onced.StateCompleted:
					gw.charge().expect(code, "")
					s.expectRuns(t, 1)
				case onUnknown == "retry":
					gw.charge().expectValue("second", false)
					s.expectRuns(t, 2)
				default:
					gw.charge().expect(codes.Unknown, onced.CodeOutcomeUnknown)
					s.expectRuns(t, 1)
				}
			})
		}
	}
}

func TestReportedOutcomes(t *testing.T) {
	for name, c := range map[string]struct {
		code            codes.Code
		header, trailer string
		route           gateway.Route
		problem         onced.Code // of the first call
		state           onced.State
	}{
		"in the header":          {code: codes.Unavailable, header: "not-executed", state: onced.StateAbsent},
		"in the trailer":         {code: codes.ResourceExhausted, trailer: "not-executed", state: onced.StateAbsent},
		"the trailer comes last": {code: codes.Internal, header: "not-executed", trailer: "executed", state: onced.StateCompleted},
		"after a charge":         {code: codes.Unauthenticated, trailer: "executed", state: onced.StateCompleted},
		"an unknown success":     {code: codes.OK, trailer: "unknown", problem: onced.CodeOutcomeUnknown, state: onced.StateUnknown},
		"a typo":                 {code: codes.NotFound, trailer: "not_executed", problem: onced.CodeOutcomeUnknown, state: onced.StateUnknown},
		"a rejected login":       {code: codes.Unauthenticated, trailer: "not-executed", state: onced.StateAbsent},
	} {
		t.Run(name, func(t *testing.T) {
			gw := start(t, failsOnce(c.code, c.header, c.trailer).start(t), c.route)
			if c.problem != "" {
				c.code = codes.Unknown
			}
			gw.charge().expect(c.code, c.problem)
			if rec := gw.record(); rec.State != c.state {
				t.Errorf("the record is %+v", rec)
			}
		})
	}
}

// TestResultTooLargeForServer shows why RESOURCE_EXHAUSTED does not free the key.
func TestResultTooLargeForServer(t *testing.T) {
	s := &service{options: []grpc.ServerOption{grpc.MaxSendMsgSize(1)}}
	gw := start(t, s.start(t), gateway.Route{})
	gw.charge().expect(codes.ResourceExhausted, "")
	gw.charge().expect(codes.Unknown, onced.CodeOutcomeUnknown)
	s.expectRuns(t, 1)
}

// TestRejectionAfterUnknown verifies that a client does not learn "nothing happened" while an earlier attempt may have.
func TestRejectionAfterUnknown(t *testing.T) {
	s := &service{charge: func(ctx context.Context, n int32) (string, error) {
		if n == 1 {
			return "", status.Error(codes.Unavailable, "")
		}
		grpc.SetTrailer(ctx, metadata.Pairs("onced-outcome", "not-executed"))
		return "", status.Error(codes.Unauthenticated, "")
	}}
	gw := start(t, s.start(t), gateway.Route{OnUnknown: "retry"})
	gw.charge().expect(codes.Unavailable, "")
	gw.charge().expect(codes.Unavailable, onced.CodeOutcomeUnknown)
}

// TestResponsesWithoutStatus covers proxies, broken servers, and services that are not for gRPC.
func TestResponsesWithoutStatus(t *testing.T) {
	const empty = "\x00\x00\x00\x00\x00" // a message
	for name, c := range map[string]struct {
		status                             int
		contentType, header, body, trailer string
		code                               codes.Code // 0 means the gateway's outcome_unknown
		released                           bool
	}{
		"no trailers":           {body: empty},
		"a status too early":    {header: "0", body: empty},
		"an invalid status":     {body: empty, trailer: "ok"},
		"half a message":        {body: "\x00\x00\x00\x00\x09abc", trailer: "0"},
		"not a message":         {body: "<html>", trailer: "0"},
		"a page":                {contentType: "text/html", body: "<html>"},
		"404":                   {status: 404, contentType: "text/html"},
		"503 with status OK":    {status: 503, header: "0", code: codes.Unavailable},
		"a message, then a 401": {body: empty, trailer: "16"},
		"401":                   {status: 401, contentType: "text/html", code: codes.Unauthenticated, released: true},
		"429":                   {status: 429, contentType: "text/html", code: codes.Unavailable, released: true},
	} {
		t.Run(name, func(t *testing.T) {
			gw := start(t, startHTTP(t, func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Te") != "trailers" {
					t.Errorf("the request has the headers %v", r.Header)
				}
				w.Header().Set("Content-Type", cmp.Or(c.contentType, "application/grpc"))
				for name, value := range map[string]string{"Grpc-Status": c.header, http.TrailerPrefix + "Grpc-Status": c.trailer} {
					if value != "" {
						w.Header().Set(name, value)
					}
				}
				w.WriteHeader(cmp.Or(c.status, 200))
				io.WriteString(w, c.body)
			}), gateway.Route{})
			if c.code == 0 {
				gw.charge().expect(codes.Unknown, onced.CodeOutcomeUnknown)
			} else {
				gw.charge().expect(c.code, "").mentions("without a gRPC status")
			}
			if rec := gw.record(); c.released != (rec.State == onced.StateAbsent) || rec.State == onced.StateCompleted {
				t.Errorf("the record is %+v", rec)
			}
		})
	}
}

// TestClientLeaves verifies that neither the client's deadline nor its cancellation reaches the service.
func TestClientLeaves(t *testing.T) {
	ctx, leave := context.WithCancel(keyed(t))
	left := make(chan struct{})
	s := &service{charge: func(ctx context.Context, _ int32) (string, error) {
		leave()
		<-left
		_, hasDeadline := ctx.Deadline()
		return fmt.Sprint(hasDeadline, ctx.Err()), nil
	}}
	gw := start(t, s.start(t), gateway.Route{})
	gw.call(ctx, "order 1").expect(codes.Canceled, "")
	close(left)
	gw.await(gateway.Executed)
	gw.charge().expectValue("false <nil>", true)
	s.expectRuns(t, 1)
}

func TestTimeoutOfRoute(t *testing.T) {
	s := &service{charge: func(ctx context.Context, _ int32) (string, error) {
		<-ctx.Done()
		return "", ctx.Err()
	}}
	gw := start(t, s.start(t), gateway.Route{Timeout: "100ms", ProbeAfter: "0s"})
	r := gw.charge()
	for r.get("onced-code") == string(onced.CodeUpstreamUnavailable) { // on a busy machine, even connecting can take that long
		r = gw.charge()
	}
	r.expect(codes.Unknown, onced.CodeOutcomeUnknown)
}

func TestLateResponse(t *testing.T) {
	finish := make(chan struct{})
	s := &service{charge: func(context.Context, int32) (string, error) {
		<-finish
		return "receipt", nil
	}}
	gw := start(t, s.start(t), gateway.Route{Timeout: "100ms", ProbeAfter: "1m", Wait: "30s"})
	r := gw.charge()
	for r.get("onced-code") == string(onced.CodeUpstreamUnavailable) {
		r = gw.charge()
	}
	close(finish)
	r.expect(codes.Unavailable, onced.CodeOutcomeUnknown)
	gw.charge().expectValue("receipt", true)
	s.expectRuns(t, 1)
}

// TestRetryPolicy verifies that a client's policy repeats a call only for the advice same_key.
func TestRetryPolicy(t *testing.T) {
	started, finish, first := make(chan struct{}), make(chan struct{}), make(chan result)
	s := &service{charge: func(context.Context, int32) (string, error) {
		close(started)
		<-finish
		return "receipt", nil
	}}
	gw := start(t, s.start(t), gateway.Route{})
	gw.dial(retryPolicy("UNAVAILABLE", "INVALID_ARGUMENT"))
	go func() { first <- gw.charge() }()
	<-started
	go func() {
		gw.await(gateway.InProgress)
		close(finish)
	}()
	gw.charge().expectValue("receipt", true)
	(<-first).expectValue("receipt", false)
	gw.call(keyed(t), "order 2").expect(codes.InvalidArgument, onced.CodeConflict)
	s.expectRuns(t, 1)
}

func TestErrors(t *testing.T) {
	s := &service{}
	gw := start(t, s.start(t), gateway.Route{MaxRequest: "1KiB"})
	check := func(r result, code codes.Code, problem onced.Code, advice string) {
		t.Helper()
		if got := r.expect(code, problem).get("onced-retry") + " " + r.get("grpc-retry-pushback-ms"); got != advice || r.get("x-request-id") == "" {
			t.Errorf("got %v, want the advice %s", r.trailer, advice)
		}
	}
	check(gw.call(withMetadata(t, "x-account", "acme"), ""), codes.InvalidArgument, onced.CodeKeyRequired, "fix -1")
	check(gw.call(withMetadata(t, "idempotency-key", "k"), ""), codes.Unauthenticated, onced.CodeUnauthenticated, "fix -1")
	check(gw.call(keyed(t), strings.Repeat("x", 2000)), codes.ResourceExhausted, onced.CodeRequestTooLarge, "fix -1")
	ambiguous := gw.call(keyed(t, "x-original-url", "/.onced/operations/k"), "")
	check(ambiguous, codes.InvalidArgument, onced.CodeInvalidRequest, "fix -1")
	gw.drain()
	check(gw.charge(), codes.Unavailable, onced.CodeUnavailable, "same_key 1000")
	s.expectRuns(t, 0)
}

func TestPreferAsync(t *testing.T) {
	s := &service{charge: func(ctx context.Context, _ int32) (string, error) {
		return fmt.Sprint(metadata.ValueFromIncomingContext(ctx, "prefer")), nil
	}}
	gw := start(t, s.start(t), gateway.Route{})
	gw.call(keyed(t, "prefer", "respond-async"), "").expectValue("[]", false)

	r, _ := http.NewRequest("GET", "http://"+gw.addr+"/.onced/operations/k", nil)
	r.Header.Set("X-Account", "acme")
	resp, err := http.DefaultClient.Do(r)
	if err != nil || resp.Header.Get("Onced-Trailer-Grpc-Status") != "0" {
		t.Fatalf("the status of the operation is %v, %v", resp, err)
	}
	resp.Body.Close()
}

func TestUpstreamProtocols(t *testing.T) {
	for name, c := range map[string]struct{ tls, http2 bool }{"http": {}, "https with HTTP/1.1": {tls: true}, "https": {true, true}} {
		t.Run(name, func(t *testing.T) {
			var requests atomic.Int32
			handler := (&service{}).server()
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				requests.Add(1)
				handler.ServeHTTP(w, r)
			}))
			defer server.Close()
			var config gateway.Config
			if server.EnableHTTP2, server.TLS = c.http2, new(tls.Config); c.tls {
				server.StartTLS()
				config.UpstreamCA = filepath.Join(t.TempDir(), "ca.pem")
				if err := os.WriteFile(config.UpstreamCA, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
					t.Fatal(err)
				}
			} else {
				server.Start()
			}
			config.Upstream = server.URL
			gw := startWith(t, newKeeper(), config, gateway.Route{ReuseConnections: true})
			if c.http2 {
				gw.charge().expectValue("receipt 1", false)
				gw.charge().expectValue("receipt 1", true)
				return
			}
			gw.charge().expect(codes.Unavailable, onced.CodeUpstreamUnavailable).mentions("h2c://")
			if rec := gw.record(); rec.State != onced.StateAbsent || requests.Load() != 0 {
				t.Errorf("after %d requests, the record is %+v", requests.Load(), rec)
			}
		})
	}
}

func TestLargeResponse(t *testing.T) {
	large := strings.Repeat("0123456789", 20_000)
	for name, c := range map[string]struct {
		blobs  bool
		report string
	}{"not kept": {}, "in a blob": {blobs: true}, "unknown": {true, "unknown"}} {
		t.Run(name, func(t *testing.T) {
			s := &service{charge: func(ctx context.Context, _ int32) (string, error) {
				return large, grpc.SetTrailer(ctx, metadata.Pairs("proof-bin", binary, "onced-outcome", cmp.Or(c.report, "executed")))
			}}
			config := gateway.Config{Upstream: s.start(t)}
			if c.blobs {
				config.Blobs = &routes.Blobs{Dir: t.TempDir()}
			}
			gw := startWith(t, newKeeper(), config, gateway.Route{MaxResponse: "1KiB"})
			for _, replayed := range []bool{false, true} {
				switch r := gw.charge(); {
				case c.report != "":
					r.expect(codes.Unknown, onced.CodeOutcomeUnknown)
				case replayed && !c.blobs:
					r.expect(codes.FailedPrecondition, onced.CodeResponseNotKept)
				case r.expectValue(large, replayed).get("proof-bin") != binary:
					t.Errorf("the trailers are %v", r.trailer)
				}
			}
			s.expectRuns(t, 1)
		})
	}
}

func TestRouteThatStoresNoResults(t *testing.T) {
	gw := start(t, (&service{}).start(t), gateway.Route{Store: []string{"4xx"}})
	gw.charge().expectValue("receipt 1", false)
	gw.charge().expect(codes.FailedPrecondition, onced.CodeResponseNotKept)
}

// TestResponsesOfOthers verifies that a stored response is replayed only if it has a gRPC status.
func TestResponsesOfOthers(t *testing.T) {
	message := []byte("\x00\x00\x00\x00\x04\x0a\x02ok")
	contentType, ok := onced.Header{Name: "Content-Type", Value: "application/grpc"}, onced.Header{Name: "onced-trailer-grpc-status", Value: "0"}
	for name, response := range map[string]onced.Response{
		"an earlier release":      {Headers: []onced.Header{contentType}, Body: message},
		"an earlier error":        {Headers: []onced.Header{contentType}},
		"a status in the headers": {Headers: []onced.Header{contentType, {Name: "Grpc-Status", Value: "0"}}, Body: message},
		"JSON":                    {Headers: []onced.Header{{Name: "Content-Type", Value: "application/json"}}, Body: []byte("{}")},
		"JSON with a status":      {Headers: []onced.Header{contentType, ok}, Body: []byte("{}")},
		"valid":                   {Headers: []onced.Header{contentType, ok}, Body: message},
	} {
		t.Run(name, func(t *testing.T) {
			s := failsOnce(codes.Unavailable, "", "")
			gw := start(t, s.start(t), gateway.Route{})
			gw.charge().expect(codes.Unavailable, "")
			response.Status = 200
			if _, err := gw.keeper.Resolve(t.Context(), onced.ResolveRequest{ID: keyID, Response: &response}); err != nil {
				t.Fatal(err)
			}
			if name == "valid" {
				gw.charge().expectValue("ok", true)
			} else {
				gw.charge().expect(codes.FailedPrecondition, onced.CodeResponseNotKept)
			}
			s.expectRuns(t, 1)
		})
	}
}

func TestLookups(t *testing.T) {
	for _, found := range []string{"JSON", "gRPC", "by a gRPC server"} {
		t.Run(found, func(t *testing.T) {
			s := failsOnce(codes.Unavailable, "", "")
			handler := s.server()
			gw := start(t, startHTTP(t, func(w http.ResponseWriter, r *http.Request) {
				switch {
				case r.Method == "POST":
					handler.ServeHTTP(w, r)
				case found == "by a gRPC server": // some reject every GET like this
					w.Header().Set("Content-Type", "application/grpc")
					w.Header().Set("Grpc-Status", "2")
				case r.URL.Path != "/charges/k":
					w.Header().Set("Onced-Outcome", "not-executed")
					w.WriteHeader(404)
				case found == "JSON":
					io.WriteString(w, `{"id":1}`)
				default:
					w.Header().Set("Content-Type", "application/grpc")
					w.Header().Set("Onced-Trailer-Grpc-Status", "0")
					io.WriteString(w, "\x00\x00\x00\x00\x04\x0a\x02ok")
				}
			}), gateway.Route{OnUnknown: "probe", Probe: "GET /charges/{key}"})
			gw.charge().expect(codes.Unavailable, "")
			if found == "by a gRPC server" {
				gw.charge().expect(codes.Unavailable, onced.CodeOutcomeUnknown)
			} else if gw.dial(retryPolicy("UNAVAILABLE")); found == "JSON" { // a lookup in the background can delay that of the retry
				gw.charge().expect(codes.FailedPrecondition, onced.CodeResponseNotKept)
			} else {
				gw.charge().expectValue("ok", true)
			}
			s.expectRuns(t, 1)
		})
	}
}

// TestCompression verifies that a retry matches with any compression, and that its client can read the replay.
func TestCompression(t *testing.T) {
	gzip, none := grpc.UseCompressor("gzip"), grpc.UseCompressor("identity")
	for _, order := range [][]grpc.CallOption{{gzip, none}, {none, gzip}} {
		s := &service{}
		gw := start(t, s.start(t), gateway.Route{})
		gw.charge(order[0]).expectValue("receipt 1", false)
		gw.charge(order[1]).expectValue("receipt 1", true)
		gw.call(keyed(t), "order 2", order[1]).expect(codes.InvalidArgument, onced.CodeConflict)

		const request = "\x00\x00\x00\x00\x09\x0a\x07order 1"
		r, _ := http.NewRequest("POST", "http://"+gw.addr+chargeMethod, strings.NewReader(request))
		r.Header = http.Header{"Content-Type": {"application/grpc"}, "X-Account": {"acme"}, "Idempotency-Key": {"k"}} // it accepts no compression
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		if body, _ := io.ReadAll(resp.Body); string(body) != "\x00\x00\x00\x00\x0b\x0a\x09receipt 1" || resp.Trailer.Get("Grpc-Status") != "0" {
			t.Errorf("got %q with %v", body, resp.Trailer)
		}
		resp.Body.Close()
		s.expectRuns(t, 1)
	}
}
