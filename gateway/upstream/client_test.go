package upstream

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// TestWriteWithoutBody verifies that such a write shares connections only if the transport does not repeat it.
func TestWriteWithoutBody(t *testing.T) {
	for header, wantConnections := range map[string]int64{"Accept": 1, "Idempotency-Key": 3, "X-Idempotency-Key": 3} {
		t.Run(header, func(t *testing.T) {
			var connections, runs atomic.Int64
			service := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				if runs.Add(1) == 3 {
					panic(http.ErrAbortHandler)
				}
			}))
			service.Config.ConnState = func(_ net.Conn, state http.ConnState) {
				if state == http.StateNew {
					connections.Add(1)
				}
			}
			service.Start()
			defer service.Close()

			c := NewClient(nil)
			for i := 1; i <= 3; i++ {
				r, _ := http.NewRequestWithContext(t.Context(), "DELETE", service.URL, nil)
				r.Header.Set(header, "")
				resp, err := c.RoundTrip(r)
				if (err != nil) != (i == 3) {
					t.Fatalf("request %d has the error %v", i, err)
				}
				if err == nil {
					resp.Body.Close()
				}
			}
			if runs.Load() != 3 || connections.Load() != wantConnections {
				t.Errorf("%d runs on %d connections, want 3 on %d", runs.Load(), connections.Load(), wantConnections)
			}
		})
	}
}

// TestIdleConnections verifies that a write without a body never meets a connection that its server is about to close.
func TestIdleConnections(t *testing.T) {
	for method, wantConnections := range map[string]int{"GET": 1, "DELETE": 2} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			connections := 0
			c := NewClient(func(context.Context, string, string) (net.Conn, error) {
				connections++
				client, service := net.Pipe()
				go func() {
					for in := bufio.NewReader(service); ; {
						if _, err := http.ReadRequest(in); err != nil {
							return
						}
						io.WriteString(service, "HTTP/1.1 204 No Content\r\n\r\n")
					}
				}()
				return client, nil
			})
			defer c.CloseIdleConnections()
			for _, pause := range []time.Duration{0, 100 * time.Millisecond, 900 * time.Millisecond} {
				time.Sleep(pause)
				r, _ := http.NewRequestWithContext(t.Context(), method, "http://service", nil)
				resp, err := c.RoundTrip(r)
				if err != nil {
					t.Fatal(err)
				}
				resp.Body.Close()
			}
			if connections != wantConnections {
				t.Errorf("%s used %d connections, want %d", method, connections, wantConnections)
			}
		})
	}
}
