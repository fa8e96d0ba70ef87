package grpctest

import (
	"context"
	"io"
	"net/http"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway"
)

var oncePerOrder = gateway.Route{Labels: map[string]string{"order": "header:x-order"}, OncePer: &gateway.Guard{Label: "order"}}

// pay calls the unary method for the order 7.
func (gw *testGateway) pay(key string) result {
	return gw.call(withMetadata(gw.t, "x-account", "acme", "idempotency-key", key, "x-order", "7"), "order 7")
}

func TestWhichResultsBlockANewKey(t *testing.T) {
	for _, c := range []struct {
		code            codes.Code
		header, trailer string
		refusal         onced.Code
	}{
		{code: codes.OK, refusal: onced.CodeGuardDone},
		{code: codes.FailedPrecondition},
		{code: codes.InvalidArgument},
		{code: codes.AlreadyExists, refusal: onced.CodeGuardDone},
		{code: codes.Aborted, refusal: onced.CodeGuardDone},
		{code: codes.Internal, refusal: onced.CodeGuardUnknown},
		{code: codes.OK, trailer: "declined"},
		{code: codes.ResourceExhausted, header: "declined"},
		{code: codes.FailedPrecondition, header: "executed", refusal: onced.CodeGuardDone},
		{code: codes.FailedPrecondition, header: "declined", trailer: "executed", refusal: onced.CodeGuardDone},
	} {
		t.Run(c.code.String()+" "+c.header+" "+c.trailer, func(t *testing.T) {
			s := &service{charge: func(ctx context.Context, n int32) (string, error) {
				if n > 1 {
					return "receipt", nil
				}
				if c.header != "" {
					grpc.SetHeader(ctx, metadata.Pairs("onced-outcome", c.header))
				}
				if c.trailer != "" {
					grpc.SetTrailer(ctx, metadata.Pairs("onced-outcome", c.trailer))
				}
				return "first", status.Error(c.code, "first")
			}}
			gw := start(t, s.start(t), oncePerOrder)
			gw.pay("a").expect(c.code, "")
			gw.dial(retryPolicy("UNAVAILABLE", "UNKNOWN", "FAILED_PRECONDITION"))
			switch c.refusal {
			case "":
				gw.pay("b").expectValue("receipt", false)
			case onced.CodeGuardUnknown:
				gw.pay("b").expect(codes.Unknown, c.refusal)
				return
			default:
				gw.pay("b").expect(codes.FailedPrecondition, c.refusal)
				s.expectRuns(t, 1)
			}
			gw.dial()
			if r := gw.pay("a").expect(c.code, ""); r.get("idempotency-replayed") != "true" || r.get("onced-outcome") != "" {
				t.Errorf("the replay has %v and %v", r.header, r.trailer)
			}
		})
	}
}

func TestRetryPolicyWaitsForItsTurn(t *testing.T) {
	started, finish := make(chan struct{}), make(chan struct{})
	s := &service{charge: func(_ context.Context, n int32) (string, error) {
		if n == 1 {
			close(started)
			<-finish
		}
		return "refund", nil
	}}
	gw := start(t, s.start(t), gateway.Route{Labels: oncePerOrder.Labels, OneAtATime: oncePerOrder.OncePer})
	gw.dial(retryPolicy("UNAVAILABLE"))
	results := make(chan result, 2)
	go func() { results <- gw.pay("a") }()
	<-started
	go func() { results <- gw.pay("b") }()
	gw.await(gateway.Guarded)
	s.expectRuns(t, 1)
	close(finish)
	for range 2 {
		(<-results).expectValue("refund", false)
	}
	gw.charge().expect(codes.InvalidArgument, onced.CodeInvalidRequest).mentions("X-Order")
}

func TestPays(t *testing.T) {
	s := &service{}
	server := s.server()
	upstream := startHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodPost:
			server.ServeHTTP(w, r)
		case r.URL.Path != "/orders/7":
			w.WriteHeader(http.StatusForbidden)
		default:
			io.WriteString(w, `{"status":"unpaid"}`)
		}
	})
	gw := start(t, upstream, gateway.Route{Pays: &gateway.Pays{Order: []string{"header:x-order"}, Lookup: "GET /orders/{order}"}})
	gw.pay("a").expectValue("receipt 1", false)
	gw.pay("b").expect(codes.FailedPrecondition, onced.CodeGuardDone)
	gw.call(withMetadata(t, "x-account", "acme", "idempotency-key", "c", "x-order", "8"), "order 8").expect(codes.PermissionDenied, onced.CodeForbidden)
	s.expectRuns(t, 1)
}
