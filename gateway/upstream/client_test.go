package upstream

import (
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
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
