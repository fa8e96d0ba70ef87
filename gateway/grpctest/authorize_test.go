package grpctest

import (
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway"
)

func TestAuthorize(t *testing.T) {
	var verdict atomic.Uint32 // a code, for callers with a token
	whoami := grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		if err := stream.RecvMsg(new(text)); err != nil {
			return err
		}
		code := codes.Code(verdict.Load())
		if metadata.ValueFromIncomingContext(stream.Context(), "authorization") == nil {
			code = codes.Unauthenticated
		}
		if code != codes.OK {
			return status.Error(code, "no")
		}
		return stream.SendMsg(new(text))
	})
	s := &service{options: []grpc.ServerOption{whoami}}
	gw := startWith(t, newKeeper(), gateway.Config{Upstream: s.start(t), Authorize: "GRPC /shop.Accounts/WhoAmI", AuthorizeCache: "0s"}, gateway.Route{})
	charge := func(code codes.Code) result {
		verdict.Store(uint32(code))
		return gw.call(keyed(t, "authorization", "Bearer a"), "order 1")
	}
	charge(codes.Internal).expect(codes.Unavailable, onced.CodeUnavailable)
	charge(codes.OK).expectValue("receipt 1", false)
	charge(codes.Unauthenticated).expect(codes.Unauthenticated, onced.CodeUnauthenticated)
	charge(codes.PermissionDenied).expect(codes.PermissionDenied, onced.CodeForbidden)
	charge(codes.Unimplemented).expect(codes.Unavailable, onced.CodeUnavailable)
	gw.charge().expect(codes.Unauthenticated, onced.CodeUnauthenticated)
	charge(codes.OK).expectValue("receipt 1", true)
	s.expectRuns(t, 1)

	// A gRPC server has no endpoint for GET.
	start(t, s.start(t), gateway.Route{Authorize: "GET /whoami"}).charge().expect(codes.Unavailable, onced.CodeUnavailable)
	s.expectRuns(t, 1)
}

func TestOmitResponse(t *testing.T) {
	for _, limit := range []gateway.Route{{}, {MaxResponse: "4"}} { // The second one streams the message.
		s := &service{}
		limit.OmitResponse = true
		gw := start(t, s.start(t), limit)
		gw.charge().expectValue("receipt 1", false)
		gw.charge().expect(codes.FailedPrecondition, onced.CodeResponseNotKept)
		if r := gw.record().Response; len(r.Headers) > 0 || strings.Contains(string(r.Body), "receipt") {
			t.Errorf("the record has %+v", r)
		}
		s.expectRuns(t, 1)
	}
}
