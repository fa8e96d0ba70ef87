package browsertest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
)

// payments is the service behind the gateways. It charges for each POST request, and its lookups fail at first.
type payments struct {
	*httptest.Server
	charges atomic.Int64
	broken  atomic.Bool // the bank does not respond

	findsNothing atomic.Bool // lookups report that the charge did not happen
}

func startPayments(t *testing.T) *payments {
	p := &payments{}
	p.charges.Store(7000)
	p.Server = httptest.NewServer(p)
	t.Cleanup(p.Close)
	return p
}

// ServeHTTP implements http.Handler.
func (p *payments) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet && p.findsNothing.Load() {
		w.Header().Set("Onced-Outcome", "not-executed")
		w.WriteHeader(http.StatusNotFound)
		return
	}
	if r.Method == http.MethodGet || p.broken.Load() {
		w.WriteHeader(http.StatusGatewayTimeout)
		return
	}
	var order struct{ Order string }
	if err := json.NewDecoder(r.Body).Decode(&order); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	id := fmt.Sprintf("ch_%d", p.charges.Add(1))
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Location", "/charges/"+id)
	w.WriteHeader(http.StatusCreated)
	fmt.Fprintf(w, `{"id":%q,"status":"succeeded","amount":4999,"currency":"EUR","order":%q,"card":{"brand":"visa","last4":"4242"}}`, id, order.Order)
}

// pay sends a payment through the gateway of a node. Its key is the number of the order.
func (c *cluster) pay(n *harness.Node, tenant, order string) error {
	r, err := http.NewRequestWithContext(c.t.Context(), http.MethodPost, "http://"+n.Gateway+"/charges", strings.NewReader(fmt.Sprintf(`{"order":%q}`, order)))
	if err != nil {
		return err
	}
	r.Host = "api.example.com"
	r.Header.Set("X-Account", tenant)
	r.Header.Set("Idempotency-Key", order)
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusCreated {
		return fmt.Errorf("status %d", response.StatusCode)
	}
	return nil
}

// payUnknown sends a payment whose outcome is unknown, because the bank does not respond.
func (c *cluster) payUnknown(n *harness.Node, tenant, order string) {
	c.t.Helper()
	c.payments.broken.Store(true)
	defer c.payments.broken.Store(false)
	err := c.pay(n, tenant, order)
	if rec := c.record(tenant, order); rec.State != onced.StateUnknown {
		c.t.Fatalf("the state of %s is %s: %v", order, rec.State, err)
	}
}

// resolve settles an unknown outcome. Without a response, the payment did not happen.
func (c *cluster) resolve(tenant, order string, response *onced.Response, reason string) {
	c.t.Helper()
	_, err := c.Resolve(c.t.Context(), onced.ResolveRequest{ID: onced.ID{Tenant: tenant, Key: onced.Key(order)}, Response: response, Reason: reason})
	c.must(err)
}

// newResponse returns the response to a successful payment.
func newResponse(body string) *onced.Response {
	return &onced.Response{Status: http.StatusCreated, Headers: []onced.Header{{Name: "Content-Type", Value: "application/json"}}, Body: []byte(body)}
}
