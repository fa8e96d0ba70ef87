package grpctest

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/lab/testenv"
)

const (
	chargeMethod = "/shop.Payments/Charge"
	streamMethod = "/shop.Payments/Stream"
	patience     = time.Minute
)

type text = wrapperspb.StringValue

// service is a gRPC service that counts how often its handlers run, and does not deduplicate calls.
type service struct {
	// charge handles run n of the unary method, starting at 1. nil means a receipt.
	charge  func(ctx context.Context, n int32) (string, error)
	stream  func(s grpc.ServerStream) error
	options []grpc.ServerOption
	runs    atomic.Int32
}

// server returns a server that is not started.
func (s *service) server() *grpc.Server {
	server := grpc.NewServer(s.options...)
	server.RegisterService(&grpc.ServiceDesc{
		ServiceName: "shop.Payments",
		Methods: []grpc.MethodDesc{{MethodName: "Charge", Handler: func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			if err := decode(new(text)); err != nil {
				return nil, err
			}
			n := s.runs.Add(1)
			if s.charge == nil {
				return wrapperspb.String(fmt.Sprint("receipt ", n)), nil
			}
			result, err := s.charge(ctx, n)
			return wrapperspb.String(result), err
		}}},
		Streams: []grpc.StreamDesc{{StreamName: "Stream", ClientStreams: true, ServerStreams: true, Handler: func(_ any, stream grpc.ServerStream) error {
			s.runs.Add(1)
			return s.stream(stream)
		}}},
	}, nil)
	return server
}

// start returns the URL of the service for a gateway.
func (s *service) start(t *testing.T) string {
	server, ln := s.server(), listen(t)
	go server.Serve(ln)
	t.Cleanup(server.Stop)
	return "h2c://" + ln.Addr().String()
}

func (s *service) expectRuns(t *testing.T, want int32) {
	t.Helper()
	if got := s.runs.Load(); got != want {
		t.Fatalf("the service ran %d times, want %d", got, want)
	}
}

// startHTTP starts a service that is not a gRPC server, with HTTP/2 and without TLS. It returns its URL for a gateway.
func startHTTP(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewUnstartedServer(handler)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	return "h2c://" + server.Listener.Addr().String()
}

func listen(t *testing.T) net.Listener {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return ln
}

func newKeeper() *fsmtest.Keeper {
	return fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) })
}

// testGateway is a gateway with a client.
type testGateway struct {
	*gateway.Gateway
	t      *testing.T
	keeper *fsmtest.Keeper
	addr   string
	conn   *grpc.ClientConn
	events chan gateway.Event // the first 100
}

// start starts a gateway whose only route has the options of route.
func start(t *testing.T, upstream string, route gateway.Route) *testGateway {
	return startWith(t, newKeeper(), gateway.Config{Upstream: upstream}, route)
}

func startWith(t *testing.T, keeper *fsmtest.Keeper, c gateway.Config, route gateway.Route) *testGateway {
	testenv.Processes(t)
	t.Helper()
	route.Match = cmp.Or(route.Match, "POST /shop.Payments/*")
	c.Tenant, c.Routes = "header:X-Account", []gateway.Route{route}
	gw := &testGateway{t: t, keeper: keeper, events: make(chan gateway.Event, 100)}
	var err error
	gw.Gateway, err = gateway.New(c, gateway.Deps{
		Keeper: keeper, Secret: []byte("a secret of thirty-two bytes, or so"), Logger: slog.New(slog.DiscardHandler), RequestTimeout: patience,
		Observe: func(e gateway.Event) {
			select {
			case gw.events <- e:
			default:
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	server, ln := gw.Server(c), listen(t)
	go server.Serve(ln)
	t.Cleanup(func() {
		server.Close()
		gw.drain()
	})
	gw.addr = ln.Addr().String()
	gw.dial()
	return gw
}

// drain waits until all operations are recorded. Then the gateway refuses protected calls.
func (gw *testGateway) drain() {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := gw.Drain(ctx); err != nil {
		gw.t.Error(err)
	}
}

// dial replaces the client.
func (gw *testGateway) dial(options ...grpc.DialOption) {
	conn, err := grpc.NewClient("passthrough:///"+gw.addr, append(options, grpc.WithNoProxy(), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		gw.t.Fatal(err)
	}
	gw.t.Cleanup(func() { conn.Close() })
	gw.conn = conn
}

// retryPolicy makes a client repeat calls that fail with these codes. Its own backoff is too long for a test, so it retries
// only after a pushback.
func retryPolicy(codes ...string) grpc.DialOption {
	return grpc.WithDefaultServiceConfig(`{"methodConfig":[{"name":[{}],"retryPolicy":{"maxAttempts":5,"initialBackoff":"1000s",` +
		`"maxBackoff":"1000s","backoffMultiplier":1,"retryableStatusCodes":["` + strings.Join(codes, `","`) + `"]}}]}`)
}

// await waits for an event with this outcome.
func (gw *testGateway) await(outcome gateway.Outcome) {
	gw.t.Helper()
	for limit := time.After(patience); ; {
		select {
		case e := <-gw.events:
			if e.Outcome == outcome {
				return
			}
		case <-limit:
			gw.t.Fatalf("no request was %s", outcome)
		}
	}
}

// keyed returns a context with the account acme, the key k, and more metadata.
func keyed(t *testing.T, more ...string) context.Context {
	return withMetadata(t, append(more, "x-account", "acme", "idempotency-key", "k")...)
}

func withMetadata(t *testing.T, pairs ...string) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return metadata.AppendToOutgoingContext(ctx, pairs...)
}

var keyID = onced.ID{Tenant: "acme", Key: "k"}

// record returns the record of the key k.
func (gw *testGateway) record() onced.Record {
	rec, _ := gw.keeper.Get(context.Background(), onced.GetRequest{ID: keyID})
	return rec
}

// result is what a client has received.
type result struct {
	t               *testing.T
	value           string
	status          *status.Status
	header, trailer metadata.MD
}

// charge calls the unary method with the key k.
func (gw *testGateway) charge(options ...grpc.CallOption) result {
	return gw.call(keyed(gw.t), "order 1", options...)
}

func (gw *testGateway) call(ctx context.Context, request string, options ...grpc.CallOption) result {
	r, out := result{t: gw.t}, new(text)
	err := gw.conn.Invoke(ctx, chargeMethod, wrapperspb.String(request), out, append(options, grpc.Header(&r.header), grpc.Trailer(&r.trailer))...)
	r.value, r.status = out.Value, status.Convert(err)
	return r
}

// get returns the metadata with this name from the headers and the trailers.
func (r result) get(name string) string {
	return strings.Join(metadata.Join(r.header, r.trailer)[name], ",")
}

// expect fails the test unless the call has this status. problem is the gateway's code, or "" for a status of the service.
func (r result) expect(code codes.Code, problem onced.Code) result {
	r.t.Helper()
	if r.status.Code() != code || r.get("onced-code") != string(problem) {
		r.t.Fatalf("got %v with %v and %v, want %v %s", r.status, r.header, r.trailer, code, problem)
	}
	return r
}

// expectValue fails the test unless the call has succeeded with this value.
func (r result) expectValue(value string, replayed bool) result {
	r.t.Helper()
	if r.expect(codes.OK, ""); r.value != value || r.get("idempotency-replayed") != fmt.Sprint(replayed) {
		r.t.Fatalf("got %.40q with %v, want %.40q, replayed: %v", r.value, r.header, value, replayed)
	}
	return r
}

func (r result) mentions(part string) {
	r.t.Helper()
	if !strings.Contains(r.status.Message(), part) {
		r.t.Fatalf("the message of %v does not contain %q", r.status, part)
	}
}

// open opens a stream and sends n messages.
func (gw *testGateway) open(ctx context.Context, n int) grpc.ClientStream {
	gw.t.Helper()
	s, err := gw.conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, streamMethod)
	if err != nil {
		gw.t.Fatal(err)
	}
	for range n {
		s.SendMsg(wrapperspb.String("x")) // RecvMsg reports errors
	}
	return s
}

// receive reads a stream to its end. The value contains all messages.
func (gw *testGateway) receive(s grpc.ClientStream) result {
	r := result{t: gw.t}
	for {
		var message text
		if err := s.RecvMsg(&message); err != nil {
			if r.trailer = s.Trailer(); err != io.EOF {
				r.status = status.Convert(err)
			}
			return r
		}
		r.value += message.Value
	}
}
