package grpctest

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/onced/onced/gateway"
)

// TestShutdownEndsStreams also verifies that a unary call outlasts the stream, although it has sent its headers.
func TestShutdownEndsStreams(t *testing.T) {
	for name, c := range map[string]struct{ clientEnds, serverSends bool }{
		"server stream":        {clientEnds: true, serverSends: true},
		"bidirectional stream": {serverSends: true},
		"silent client stream": {},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			opened, charging, streamEnded := make(chan struct{}), make(chan struct{}), make(chan struct{})
			s := &service{
				stream: func(s grpc.ServerStream) error {
					if c.serverSends {
						s.SendMsg(wrapperspb.String("event"))
					}
					close(opened)
					<-s.Context().Done()
					close(streamEnded)
					return nil
				},
				charge: func(ctx context.Context, _ int32) (string, error) {
					grpc.SendHeader(ctx, nil)
					close(charging)
					<-streamEnded
					return "receipt", nil
				},
			}
			gw := start(t, s.start(t), gateway.Route{Key: "off"})
			stream := gw.open(keyed(t), 0)
			if c.clientEnds {
				stream.CloseSend()
			}
			go func() {
				<-opened
				<-charging
				gw.drain()
			}()
			gw.charge().expect(codes.OK, "")
			gw.receive(stream).expect(codes.Unavailable, "")
		})
	}
}
