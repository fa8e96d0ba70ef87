package remote

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/wire"
)

// TestImportBeforeUpgrade verifies that the Client does not repeat a call if the node advises it to stop.
func TestImportBeforeUpgrade(t *testing.T) {
	var calls atomic.Int64
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			calls.Add(1)
		}
		wire.WriteProblem(w, &onced.Problem{Code: onced.CodeUnavailable, Detail: "upgrade all nodes", Retry: onced.RetryStop}, 0)
	}))
	defer node.Close()
	c, err := New(Config{Nodes: []string{node.URL}, Rounds: 2})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(t.Context())
	if _, err := c.Import(t.Context(), admin.ImportRequest{}); err == nil || calls.Load() != 1 {
		t.Errorf("got the error %v after %d calls, want an error after 1", err, calls.Load())
	}
}
