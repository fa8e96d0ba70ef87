//go:build e2e && linux

package gateway

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// TestGatewayInLongOutage kills all nodes behind a standalone gateway.
func TestGatewayInLongOutage(t *testing.T) {
	t.Parallel()
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusCreated) }))
	defer service.Close()
	c := rig.NewCluster(t, 1, nil)
	c.StartNodes()
	g := c.StartGateway(service.URL, harness.Settings{"match": "POST /charge", "wait": "2s"})
	keys := 0
	send := func(status int, limit time.Duration) error {
		keys++
		began := time.Now()
		r := rig.Post(g.Gateway, "/charge", fmt.Sprint("key-", keys), "{}")
		if took := time.Since(began); r.Status != status || took > limit {
			return fmt.Errorf("got %s after %s, want %d within %s", r, took, status, limit)
		}
		return nil
	}
	rig.Eventually(t, func() error { return send(http.StatusCreated, time.Minute) })
	c.Kill()
	c.Must(send(http.StatusServiceUnavailable, time.Minute))
	c.Must(send(http.StatusServiceUnavailable, 8*time.Second)) // A reserve would keep trying for 12 seconds.
	c.StartNodes()
	c.Must(send(http.StatusCreated, time.Minute))
}
