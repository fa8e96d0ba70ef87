//go:build e2e && linux

package releases

import (
	"fmt"
	"slices"
	"strings"
)

// This file records and checks what the feature levels 4 to 8 store.

// orderAt returns a request for the gateway with labels and guards.
func orderAt(path string) request { return charge("orders").at("POST " + path) }

// newKey returns the request with a key that has never run.
func (r request) newKey() request { return r.with("Idempotency-Key: new" + r.Target) }

// featurePayments use steps, named lookups, guards, and the later sources of accounts and keys.
func featurePayments() []payment {
	m := charge(toMiddleware)
	guarded := func(name string, first request, more ...request) payment {
		return pay(name, first, append(more, first.newKey())...)
	}
	declined, refund := orderAt("/pay/declined"), orderAt("/refund/done")
	form := func(body string) request {
		return charge("cookie").at("POST /key/form").with("Cookie: theme=dark; session=0f8c2a7be51d4936").body(formType, body)
	}
	login := func(token string) request { return charge("authorize").with("Authorization: Bearer " + token) }
	return []payment{
		pay("steps-finished", m.at("POST /steps/none")),
		pay("steps-held", m.at("POST /steps/stock").with("X-Then: hang")),
		pay("steps-lookup", m.at("POST /steps/charge").with("X-Then: 500")).that(runsAgain), // Only the last step remains to run.
		pay("steps-retry", m.at("POST /steps/receipt").with("X-Then: hang")).that(runsAgain),
		pay("named-lookup", m.at("POST /named").with("X-Then: 500")).that(isFound),

		guarded("guard-paid", orderAt("/pay/paid").with("X-Customer: ann")),
		guarded("guard-unknown", orderAt("/pay/unknown").with("X-Then: 500")),
		guarded("guard-running", orderAt("/refund/running").with("X-Then: hang")),
		guarded("guard-expired", orderAt("/expire/7")),
		guarded("guard-across-accounts", orderAt("/wallet/7"), orderAt("/wallet/007").newKey().with("X-Account: bob")),
		guarded("guard-in-handler", m.at("POST /pay/3F2504E0-4F89-41D3-9A0C-0305E82C3301")),
		pay("guard-declined", declined.with("X-Then: 402")).admits(declined.newKey()),
		pay("guard-turn", refund).admits(refund.newKey()),
		pay("guard-allowed", orderAt("/pay/allowed")).admits(orderAt("/pay/allowed").newKey()),

		pay("status-only", orderAt("/omit")),
		pay("key-in-path", orderAt("/key/path/inv%207")),
		pay("key-in-query", orderAt("/key/query?id=q-1&sent_at=1"), orderAt("/key/query?sent_at=2&id=q-1")),
		pay("key-in-form", form("order_key=f-1&csrf=1&amount=1299"), form("amount=1299&csrf=2&order_key=f-1"), form("order_key=f-1&amount=1")),
		pay("key-of-webhook", orderAt("/key/webhook").body(jsonType, `{"id":"evt_2"}`)),
		pay("key-of-function", m.at("POST /key/function?id=%C3%A9vt+3")),
		pay("authorized", login("first"), login("second")),
	}
}

// erase erases records in several states, and a value. It comes before the other data, because it empties the log.
func (r *recorder) erase() {
	r.startFrontends()
	customer := func(path, then string) request { return orderAt(path).with("X-Customer: erased", "X-Then: "+then) }
	paid := customer("/pay/erased", "")
	all := []payment{
		pay("erased-paid", paid, paid.newKey(), paid.body(jsonType, other)),
		pay("erased-large", customer("/pay/erased-large", "large")),
		pay("erased-unknown", customer("/retry", "500")),
		pay("erased-steps", charge(toMiddleware).at("POST /steps/receipt").with("X-Then: 500")),
	}
	for _, p := range all {
		r.sendFirst(p.keyed(p.first))
	}
	r.askRedis(8, "SET", "erased", "paid")
	r.Values = append(r.Values, value{DB: 8, Key: []byte("erased")})
	for _, what := range [][]string{{"--label", "customer=erased"}, {"erased-steps"}, {"erased", "--scope", "onced:redis:8"}} {
		r.operate(append([]string{"keys", "erase", "--tenant", "acme", "--reason", "privacy request", "--yes"}, what...)...)
	}
	r.keep("erased-import", r.api("operator", "", "POST /v1/import", `{"items":[{"tenant":"acme","scope":"8","key":"erased","value":"paid"}]}`))
	for _, p := range all {
		for _, retry := range append(p.retries, p.first) {
			r.keep(p.name, p.keyed(retry))
		}
	}
	r.killFrontends()
}

// useFeatures creates what the payments do not: an exception from a guard, a question that nobody has taken, tokens in the
// cluster, and a route with a gap.
func (r *recorder) useFeatures() {
	r.operate("keys", "allow", "--label", "order=allowed", "--reason", "refunded")
	token := r.call(r.api("client", "", "POST /v1/keys/asked/reserve", `{"fingerprint":"v1","timeout":"1s","lookup":{"name":"worker"}}`))["token"]
	r.call(r.api("client", "", "POST /v1/keys/asked/complete", fmt.Sprintf(`{"token":%.0f,"outcome":"unknown"}`, token)))

	whoami := map[string]request{}
	for _, name := range []string{"active", "revoked"} {
		token, _, _ := strings.Cut(r.operate("token", "create", "--name", name, "--role", "support", "--tenant", "acme", "--expires", "90d"), "\n")
		whoami[name] = r.api("client", "", "GET /v1/whoami", "").with("Authorization: Bearer " + token)
	}
	r.operate("token", "revoke", "revoked", "--reason", "leaked")
	r.keep("token", whoami["active"])
	r.keep("token", whoami["revoked"])

	// The new scope hides the key, so only a lookup in the gap keeps its retry from running.
	hidden := orderAt("/moved").with("Idempotency-Key: hidden")
	r.Exchanges = append(r.Exchanges, exchange{"gap", hidden, isFound, r.sendFirst(hidden)})
	r.killFrontends()
	write(r.T, r.path("orders.yaml"), strings.Replace(r.read("orders.yaml"), "scope: account", "scope: route", 1))
	r.startFrontends()
	r.operate("routes", "accept", "--service", "orders", "--yes")
	r.Routes = r.routes()
	r.killFrontends()              // Their lookups in the background would change the records.
	eventually(r.T, func() error { // The lock of an interrupted lookup would delay a retry.
		locks := r.call(r.api("gateway", "acme", "GET /v1/keys?scope=onced:gateway&prefix=lookup.&state=in_progress", ""))["records"].([]any)
		if len(locks) > 0 {
			return fmt.Errorf("lookups still hold the locks %s", encode(locks))
		}
		return nil
	})
}

// routes returns what the cluster has stored about the routes of the gateways, without what running gateways change.
func (s *site) routes() (routes []object) {
	for _, route := range s.call(s.api("operator", "", "GET /v1/routes", ""))["routes"].([]any) {
		delete(route.(object), "seen_at")
		delete(route.(object), "live_until")
		routes = append(routes, route.(object))
	}
	return routes
}

// checkFeatures checks what no retry shows. It runs before the gateways claim their routes again.
func (o *opened) checkFeatures() {
	if encrypted := strings.Contains(o.operate("status"), "encryption at rest: on"); encrypted != o.has(keyFile) {
		o.Errorf("encryption at rest is %t, want %t", encrypted, o.has(keyFile))
	}
	for label, want := range map[string]int{"ann": 1, "erased": 3} {
		if got := o.call(o.api("client", "", "GET /v1/keys?label=customer&label_value="+label, ""))["records"].([]any); len(got) != want {
			o.Errorf("the customer %s has the records %s, want %d", label, encode(got), want)
		}
	}
	if o.imported {
		return
	}
	routes := o.routes()
	for _, old := range o.Routes {
		if o.has("backup") { // open has ended the gaps.
			delete(old, "gap")
		}
		if !slices.ContainsFunc(routes, func(route object) bool { return contains(route, old) }) {
			o.Errorf("the routes lack %s", encode(old))
		}
	}
}

// answerQuestion settles the record that waits for a named lookup.
func (o *opened) answerQuestion() {
	var questions []any
	eventually(o.T, func() error {
		if questions = o.call(o.api("client", "", "POST /v1/lookups", `{"name":"worker"}`))["questions"].([]any); len(questions) != 1 {
			return fmt.Errorf("the lookup has the questions %s, want 1", encode(questions))
		}
		return nil
	})
	o.call(o.api("client", "", "POST /v1/keys/asked/answer",
		fmt.Sprintf(`{"token":%.0f,"outcome":"executed","response":{"status":201}}`, questions[0].(object)["token"])))
}
