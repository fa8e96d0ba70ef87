package remote

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

func TestUnauthenticatedNamesTheNode(t *testing.T) {
	for code, want := range map[onced.Code]bool{onced.CodeUnauthenticated: true, onced.CodeForbidden: false} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			wire.WriteProblem(w, onced.Problemf(code, "refused"), 0)
		}))
		defer node.Close()
		var named []string
		c, err := New(Config{Nodes: []string{node.URL}, Unauthenticated: func(node string) { named = append(named, node) }})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close(t.Context())
		if _, err := c.ListRoutes(t.Context()); onced.CodeOf(err) != code || slices.Contains(named, node.URL) != want {
			t.Errorf("%s: got %v, and the nodes %v", code, err, named)
		}
	}
}
