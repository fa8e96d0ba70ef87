package client_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/httpapi"
)

// TestCloseWaitsForAbandonedRequest shuts a server down during a charge whose HTTP/2 client has left.
func TestCloseWaitsForAbandonedRequest(t *testing.T) {
	keeper := newKeeper()
	node := httptest.NewServer(httpapi.New(httpapi.Config{Keeper: keeper, Cluster: oneCluster{}, Authenticator: httpapi.NoAuth{}}))
	defer node.Close()
	c, err := client.New(client.Config{Nodes: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}
	abandoned, abandon := context.WithCancel(t.Context())
	charged := make(chan struct{})
	server := httptest.NewUnstartedServer(protect(c, &charge{then: func(http.ResponseWriter, *http.Request) {
		abandon()
		<-charged
	}}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()

	r := postTo(t, server.URL, "application/json", "{}").WithContext(abandoned)
	r.RequestURI = ""
	if _, err := server.Client().Do(r); !errors.Is(err, context.Canceled) {
		t.Errorf("the request ended with %v, want that it was canceled", err)
	}
	server.CloseClientConnections()
	if err := server.Config.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}
	if err := c.Close(abandoned); err == nil || !strings.Contains(err.Error(), "protected requests") {
		t.Errorf("Close returned %v while the handler was running", err)
	}
	close(charged)
	if err := c.Close(t.Context()); err != nil {
		t.Error(err)
	}
	if rec, err := keeper.Get(t.Context(), onced.GetRequest{ID: keyOf("k")}); rec.State != onced.StateCompleted {
		t.Errorf("after Close, the record is %s (%v), want completed", rec.State, err)
	}
}
