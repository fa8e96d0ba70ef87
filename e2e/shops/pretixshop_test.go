//go:build e2e && linux

package shops

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/internal/harness"
)

// pretixEvent is the path of the event that testdata/pretix/seed.py creates.
const pretixEvent = "/hall/concert/"

// pretix is a running ticket shop.
type pretix struct {
	*shop
	provider *provider
	front    string           // the URL that customers use
	cluster  *harness.Cluster // nil without onced
}

func startPretix(t *testing.T) pretix {
	python, source := installPip(t, "pretix"), inRepository(t, "e2e/shops/testdata/pretix")
	env := func(data string) []string {
		return []string{
			"DATA_DIR=" + data, "PYTHONPATH=" + source, "PYTHONDONTWRITEBYTECODE=1", "DJANGO_SETTINGS_MODULE=settings",
			"PRETIX_CONFIG_FILE=" + os.DevNull, "PRETIX_PRETIX_ALLOW_HTTP_TO_PRIVATE_NETWORKS=true", // for the provider
		}
	}
	migrated := cached(t, "pretix-database", python, func(dir string) { run(t, dir, env(dir), python, "-m", "pretix", "migrate") })
	data := t.TempDir()
	must(t, os.CopyFS(data, os.DirFS(migrated)))
	run(t, data, env(data), python, filepath.Join(source, "seed.py"))
	p := startProvider(t)
	s := newShop(t, p, env(data), python, filepath.Join(source, "serve.py"))
	return pretix{shop: s, provider: p, front: s.url}
}

// behindGateways returns the same shop behind three gateways. Customers use the first one.
func (s pretix) behindGateways(t *testing.T, timeLimit string) pretix {
	lookup := httptest.NewServer(http.HandlerFunc(s.serveLookup))
	t.Cleanup(lookup.Close)
	placeholders := strings.NewReplacer("http://PRETIX", s.url, "http://LOOKUP", lookup.URL, "LIMIT", timeLimit)
	config := placeholders.Replace(readFile(t, "testdata/pretix/gateway.yaml"))
	s.cluster = startOnced(t, 3, func(n *harness.Node) {
		gateway := map[string]any{"addr": n.Gateway}
		must(t, yaml.Unmarshal([]byte(config), gateway))
		n.Settings["gateway"] = gateway
	})
	s.front = s.cluster.Gateways()[0]
	return s
}

// serveLookup tells the gateway what the provider knows about an order. It refuses the customer's credentials.
func (s pretix) serveLookup(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Authorization") != "Bearer lookup-token" || r.Header.Get("Cookie") != "" {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	// pretix responds to a decline or an outdated tab with a redirect, which onced stores as a success.
	// With unpaid instead of failed, that would block the order.
	status := "failed"
	for _, c := range s.provider.charges(strings.TrimPrefix(r.URL.Path, "/status/")) {
		if c.Status == "succeeded" {
			status = "paid"
		} else if c.Status == "pending" && status != "paid" {
			status = "pending"
		}
	}
	writeJSON(w, http.StatusOK, map[string]string{"status": status})
}

// pretixOrder is an order for one ticket.
type pretixOrder struct {
	pretix
	t        *testing.T
	customer customer
	id       string // at the provider
	secret   string
	page     string // path of the order's page, with a final slash
	complete string // path of the GET that makes the first payment
}

// checkout orders a ticket for 20 euros, and stops before the redirect that charges the card.
func (s pretix) checkout(t *testing.T, c customer, card string) pretixOrder {
	t.Helper()
	c.submit(c.get(pretixEvent).form(t, "cart/add"), "variation_1_1", "1").want(t, "added to your cart")
	p := c.submit(c.get(pretixEvent+"checkout/start").form(t, "questions"), "email", "customer@example.com")
	p = c.submit(p.form(t, "payment"), "payment", "card", "payment_card-number", card)
	stopping := c
	stopping.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	p = stopping.submit(p.form(t, "confirm"))
	complete := p.header.Get("Location")
	if !strings.HasSuffix(complete, "/complete") {
		t.Fatalf("the checkout leads to %q: %s", complete, p)
	}
	o := s.orderAt(t, complete)
	o.customer, o.complete = c, complete
	return o
}

// orderAt returns the order to which a path belongs.
func (s pretix) orderAt(t *testing.T, target string) pretixOrder {
	parts := strings.Split(target, "/") // /ORGANIZER/EVENT/order/CODE/SECRET/
	return pretixOrder{pretix: s, t: t, id: path.Join(parts[1], parts[2], parts[4]), secret: parts[5], page: strings.Join(parts[:6], "/") + "/"}
}

// pay follows or reloads the redirect at the end of the checkout.
func (o pretixOrder) pay() page { return o.customer.get(o.complete) }

// enterCard starts another payment from the order's page, and returns a function that clicks "Pay now".
func (o pretixOrder) enterCard(card string) (click func() page) {
	o.t.Helper()
	c := o.customer
	confirm := c.submit(c.get(o.page+"pay/change").form(o.t, "pay/change"), "payment", "card", "payment_card-number", card).form(o.t, "/confirm")
	return func() page { return c.submit(confirm) }
}

// tabs opens the page with "Pay now" twice. Both tabs have the same payment, but different CSRF tokens.
func (o pretixOrder) tabs() (first, second func() page) {
	o.t.Helper()
	open := func() func() page {
		confirm := o.customer.get(path.Dir(o.complete)+"/confirm").form(o.t, "/confirm")
		return func() page { return o.customer.submit(confirm) }
	}
	return open(), open()
}

// upgrade changes the order's ticket to one for 30 euros.
func (o pretixOrder) upgrade() {
	o.t.Helper()
	c, field := o.customer, fmt.Sprintf("op-%d-itemvar", o.state().Positions[0].ID)
	review := c.submit(c.get(o.page+"change").form(o.t, "change"), field, "1-2")
	c.submit(review.form(o.t, "change"), "confirm", "true").want(o.t, "The order has been changed")
}

// crash kills pretix during the first payment of each order, and starts it again. It returns what the customers have received.
func (s pretix) crash(t *testing.T, at point, orders ...pretixOrder) (pages []page) {
	t.Helper()
	var responses []func() page
	for _, o := range orders {
		h := s.provider.hold(t, at)
		defer h.drop()
		responses = append(responses, background(o.pay))
		h.wait(t)
	}
	s.Kill()
	for _, response := range responses {
		pages = append(pages, response())
	}
	s.start(t)
	for _, o := range orders {
		o.customer.get(o.page).want(t, "Payment pending")
	}
	return pages
}

// pretixState is an order in the staff API.
type pretixState struct {
	Status    string
	Positions []struct{ ID int }
}

// The statuses of an order in pretix.
const pretixPaid, pretixPending = "p", "n"

func (o pretixOrder) state() (state pretixState) {
	o.t.Helper()
	target := "/api/v1/organizers/hall/events/concert/orders/" + path.Base(o.id) + "/"
	p := newCustomer(o.t, o.url).send(http.MethodGet, target, http.Header{"Authorization": {"Token staff"}}, nil)
	if err := json.Unmarshal([]byte(p.body), &state); err != nil || p.status != http.StatusOK {
		o.t.Fatalf("the staff API returned %s", p)
	}
	return state
}

// want checks the order's status in pretix, and the statuses of its charges at the provider.
func (o pretixOrder) want(status string, charges ...string) {
	o.t.Helper()
	o.provider.want(o.t, o.id, charges...)
	if got := o.state().Status; got != status {
		o.t.Fatalf("the order has the status %q in pretix, want %q", got, status)
	}
}
