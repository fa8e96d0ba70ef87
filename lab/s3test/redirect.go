package s3test

import (
	"bufio"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/minio/minio-go/v7"
)

// Redirect makes each client that the test creates afterward connect to a local server with this handler, whatever its
// endpoint is. The test must not be parallel.
func Redirect(t testing.TB, handler http.HandlerFunc) {
	plain, secure := httptest.NewServer(handler), httptest.NewTLSServer(handler)
	trusted := secure.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
	trusted.ServerName = "127.0.0.1"
	Dial(t, &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", plain.Listener.Addr().String())
		},
		DialTLSContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&tls.Dialer{Config: trusted}).DialContext(ctx, "tcp", secure.Listener.Addr().String())
		},
	})
	t.Cleanup(plain.Close)
	t.Cleanup(secure.Close)
}

// Dial makes each client that the test creates afterward use this transport. The test must not be parallel.
func Dial(t testing.TB, transport *http.Transport) {
	original := minio.DefaultTransport
	minio.DefaultTransport = func(bool) (*http.Transport, error) { return transport, nil }
	t.Cleanup(func() { minio.DefaultTransport = original })
}

// Pipe returns a connection in memory for one request, which also works in virtual time.
func (s *Server) Pipe() net.Conn {
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		if r, err := http.ReadRequest(bufio.NewReader(server)); err == nil {
			w := httptest.NewRecorder()
			s.serve(w, r)
			w.Result().Write(server)
		}
	}()
	return client
}
