//go:build e2e && linux

package shops

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/postgres"
)

// vendure is a shop with the plugin of examples/vendure. Its two processes share a database.
type vendure struct {
	provider      *provider
	onced         *harness.Cluster
	first, second *shop
	database      string // URL
}

func startVendure(t *testing.T) *vendure {
	modules, dir := installNpm(t, "vendure"), t.TempDir()
	run(t, "", nil, "node", filepath.Join(modules, ".bin", "tsc"), "--noCheck", "--target", "es2019", "--module", "commonjs",
		"--experimentalDecorators", "--emitDecoratorMetadata", "--outDir", dir,
		"--rootDir", inRepository(t, "examples/vendure"), inRepository(t, "examples/vendure/plugin.ts"))
	run(t, "", nil, "cp", "testdata/vendure/server.cjs", dir)
	must(t, os.Symlink(inRepository(t, "clients/node"), filepath.Join(dir, "onced")))
	v := &vendure{provider: startProvider(t), onced: startOnced(t, 1, nil), database: "postgres://shop@" + postgres.Start(t, nil) + "/postgres"}
	env := []string{"VENDURE_DISABLE_TELEMETRY=true", "NODE_PATH=" + modules + ":" + dir, "DATABASE_URL=" + v.database, "ONCED_NODES=" + v.onced.URLs()[0]}
	server := filepath.Join(dir, "server.cjs")
	run(t, dir, env, "node", server, "populate")
	v.first, v.second = newShop(t, v.provider, env, "node", server), newShop(t, v.provider, env, "node", server)
	must(t, v.second.Start())
	v.first.start(t)
	v.second.start(t)
	return v
}

func (v *vendure) query(t *testing.T, sql string) string {
	t.Helper()
	return strings.TrimSpace(run(t, "", nil, "psql", "-XAt", "-c", sql, v.database))
}

// vendureOrder is a customer's order. Copies are tabs of the same browser.
type vendureOrder struct {
	*vendure
	customer customer
	api      string // URL
	code     string
}

// order returns a new customer's order for 1000 cents, which is ready for its payment.
func (v *vendure) order(t *testing.T) vendureOrder {
	t.Helper()
	return vendureOrder{vendure: v, customer: newCustomer(t, "")}.at(v.first).next(t)
}

// at returns a tab whose requests reach the given process.
func (o vendureOrder) at(s *shop) vendureOrder {
	o.api = s.url + "/shop-api"
	return o
}

// next returns another order in the same session.
func (o vendureOrder) next(t *testing.T) vendureOrder {
	t.Helper()
	o.code = o.change(t, `addItemToOrder(productVariantId: 1, quantity: 1)`)
	o.change(t, `setCustomerForOrder(input: {firstName: "A", lastName: "B", emailAddress: "`+o.code+`@example.com"})`)
	o.change(t, `setOrderShippingMethod(shippingMethodId: [1])`)
	o.change(t, `transitionOrderToState(state: "ArrangingPayment")`)
	return o
}

// setQuantity returns to the basket, changes it, and continues to the payment.
func (o vendureOrder) setQuantity(t *testing.T, quantity int) {
	t.Helper()
	o.change(t, `transitionOrderToState(state: "AddingItems")`)
	line := o.query(t, `select l.id from order_line l join "order" o on o.id = l."orderId" where o.code = '`+o.code+`'`)
	o.change(t, fmt.Sprintf(`adjustOrderLine(orderLineId: %s, quantity: %d)`, line, quantity))
	o.change(t, `transitionOrderToState(state: "ArrangingPayment")`)
}

// change sends a mutation that must succeed, and returns the code of the order.
func (o vendureOrder) change(t *testing.T, mutation string) string {
	t.Helper()
	code, result := o.mutate(mutation)
	if code == "" {
		t.Fatalf("%s: %s", mutation, result)
	}
	return code
}

func (o vendureOrder) mutate(mutation string) (code string, result vendureResult) {
	p := o.customer.postJSON(o.api, map[string]string{"query": `mutation { result: ` + mutation + ` { ... on Order { code state } ... on ErrorResult { errorCode } } }`})
	var body struct {
		Data struct {
			Result *struct{ Code, State, ErrorCode string }
		}
	}
	if json.Unmarshal([]byte(p.body), &body) != nil || body.Data.Result == nil {
		return "", vendureResult(p.String())
	}
	return body.Data.Result.Code, vendureResult(body.Data.Result.State + body.Data.Result.ErrorCode)
}

func (o vendureOrder) pay() vendureResult { return o.payWith("onced-card", "good") }

func (o vendureOrder) payWith(method, card string) vendureResult {
	_, result := o.mutate(fmt.Sprintf(`addPaymentToOrder(input: {method: %q, metadata: {card: %q}})`, method, card))
	return result
}

// retry pays until the payment is confirmed.
func (o vendureOrder) retry(t *testing.T) {
	t.Helper()
	eventually(t, func() error {
		r := o.pay()
		if r == vendureUnconfirmed {
			return fmt.Errorf("the customer sees %s", r)
		}
		r.want(t, vendurePaid)
		return nil
	})
}

// retryTwice pays in both processes at once, until one of them confirms the payment.
func (o vendureOrder) retryTwice(t *testing.T) {
	t.Helper()
	eventually(t, func() error {
		other := background(o.at(o.second).pay)
		results := []vendureResult{o.pay(), other()}
		for _, r := range results {
			r.want(t, vendurePaid, vendureUnconfirmed, vendureNoOrder, "ORDER_PAYMENT_STATE_ERROR")
		}
		if !slices.Contains(results, vendurePaid) {
			return fmt.Errorf("the customer sees %v", results)
		}
		return nil
	})
}

// wantPaid verifies that the order is paid, and that the provider and Vendure have the same single charge of this amount.
func (o vendureOrder) wantPaid(t *testing.T, amount int) {
	t.Helper()
	charges := slices.DeleteFunc(o.provider.charges(o.code), func(c charge) bool { return c.Status == "declined" })
	if len(charges) != 1 || charges[0].Amount != amount {
		t.Fatalf("the provider has %v, want one charge of %d", charges, amount)
	}
	o.wantState(t, fmt.Sprintf("PaymentSettled|%s|%d", charges[0].ID, amount))
}

// wantUnpaid verifies that Vendure has no settled card payment, and that the provider has charges with these statuses.
func (o vendureOrder) wantUnpaid(t *testing.T, statuses ...string) {
	t.Helper()
	o.provider.want(t, o.code, statuses...)
	o.wantState(t, "ArrangingPayment||")
}

func (o vendureOrder) wantState(t *testing.T, want string) {
	t.Helper()
	got := o.query(t, `select o.state, p."transactionId", p.amount from "order" o
		left join payment p on p."orderId" = o.id and p.state = 'Settled' and p.method = 'onced-card' where o.code = '`+o.code+`'`)
	if got != want {
		t.Fatalf("the order and its settled card payments are %q, want %q", got, want)
	}
}

// wantAlert verifies that the first process has logged an error with the order and the reason.
func (o vendureOrder) wantAlert(t *testing.T, reason string) {
	t.Helper()
	for line := range strings.Lines(readFile(t, o.first.Log)) {
		level, message, found := strings.Cut(line, "check the payment of order "+o.code)
		if found && strings.Contains(level, "error") && strings.Contains(message, reason) {
			return
		}
	}
	t.Fatalf("the log has no error about order %s with %q", o.code, reason)
}

// vendureResult is what the storefront gets: the state of the order, or an error.
type vendureResult string

const (
	vendurePaid        vendureResult = "PaymentSettled"
	vendureDeclined    vendureResult = "PAYMENT_DECLINED_ERROR"
	vendureUnconfirmed vendureResult = "PAYMENT_FAILED_ERROR"
	vendureNoOrder     vendureResult = "NO_ACTIVE_ORDER_ERROR"
)

func (r vendureResult) want(t *testing.T, oneOf ...vendureResult) {
	t.Helper()
	if !slices.Contains(oneOf, r) {
		t.Fatalf("the customer sees %q, want one of %q", r, oneOf)
	}
}
