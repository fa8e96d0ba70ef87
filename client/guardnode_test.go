//go:build slow

package client_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/harness"
)

// startNode starts a real node, and returns a client for it.
func startNode(t *testing.T) *client.Client {
	addr, err := harness.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	node, err := cluster.Open(t.Context(), cluster.Config{NodeID: "n1", DataDir: t.TempDir(), ClusterAddr: addr})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Shutdown(context.Background()) })
	api := httptest.NewServer(httpapi.New(httpapi.Config{Keeper: node, Lookups: node, Cluster: node, Authenticator: httpapi.NoAuth{}}))
	t.Cleanup(api.Close)
	c, err := client.New(client.Config{Nodes: []string{api.URL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	first := onced.ReserveRequest{ID: keyOf("first"), Subject: &onced.Subject{Labels: map[string]string{"order": "none"}}}
	if _, err := c.Reserve(within(t, time.Minute), first); err != nil { // The Client repeats it until the node is ready.
		t.Fatal(err)
	}
	return c
}

// TestEachOrderIsChargedOnce pays each order with three keys at once. The first attempt of every third order is declined.
func TestEachOrderIsChargedOnce(t *testing.T) {
	var attempts, charges [30]atomic.Int64
	handler := &charge{then: func(w http.ResponseWriter, r *http.Request) {
		order, _ := strconv.Atoi(r.PathValue("order"))
		if attempts[order].Add(1) == 1 && order%3 == 0 {
			w.WriteHeader(http.StatusPaymentRequired)
			return
		}
		charges[order].Add(1)
	}}
	service := httptest.NewServer(shop(startNode(t), handler, func(o *client.Options) { o.CallTimeout = time.Minute }))
	defer service.Close()
	var requests sync.WaitGroup
	for i := range 3 * len(charges) {
		requests.Go(func() {
			r, _ := http.NewRequest(http.MethodPost, fmt.Sprintf("%s/orders/%d/pay", service.URL, i/3), nil)
			r.Header.Set("X-Account", "acme")
			if _, err := client.Send(service.Client(), r, fmt.Sprint("key-", i)); err != nil {
				wantCode(t, err, onced.CodeGuardDone)
			}
		})
	}
	requests.Wait()
	for order := range charges {
		if got := charges[order].Load(); got != 1 {
			t.Errorf("order %d was charged %d times", order, got)
		}
	}
}
