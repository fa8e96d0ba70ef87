//go:build e2e && linux

package releases

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file records and checks what the feature levels 9 to 11 store.

// orderPayments use pays. The lookup says unpaid unless a request has X-Status, so only the records can refuse a new key.
func orderPayments() []payment {
	says := func(status string, r request) request {
		return r.with("X-Status: "+status, "Idempotency-Key: says-"+status)
	}
	refuses := func(name string, first request) payment { return pay(name, first, first.newKey()) }
	declined, pending := orderAt("/buy/declined"), orderAt("/buy/pending")
	failed, settled := orderAt("/invoice/eu/failed"), orderAt("/invoice/eu/settled")
	return []payment{
		refuses("order-paid", orderAt("/buy/paid")),
		refuses("order-running", orderAt("/buy/running").with("X-Then: hang")),
		refuses("order-unknown", orderAt("/buy/unknown").with("X-Then: 500")),
		refuses("order-within-time-limit", orderAt("/invoice/eu/unknown").with("X-Then: 500")),
		refuses("order-in-parts", orderAt("/invoice/us/7")).admits(orderAt("/invoice/eu/7").newKey()),
		refuses("order-failed", failed).then(says("failed", failed)),
		refuses("order-settled", settled.with("X-Then: 500")).then(says("paid", settled)),
		pay("order-declined", declined.with("X-Then: 402")).admits(declined.newKey()),
		pay("order-pending", pending.with("X-Then: 402"), says("pending", pending)).admits(pending.newKey()),
	}
}

// keylessPayments have no keys, so only the records of their orders can refuse them.
func keylessPayments() []payment {
	paid, unknown := orderAt("/key/none/paid/"), orderAt("/key/none/unknown/").with("X-Then: 500")
	return []payment{pay("keyless-paid", paid, paid.newKey()), pay("keyless-unknown", unknown, unknown.newKey())}
}

// failPayments completes two payments through the API with a 502, which is a result only if a header says so.
func (r *recorder) failPayments() {
	for _, p := range []struct{ order, headers, state string }{
		{"api-failed", `[]`, "unknown"},
		{"api-executed", `[["Onced-Outcome","executed"]]`, "completed"},
	} {
		post := func(call, format string, args ...any) request {
			return r.api("gateway", "acme", "POST "+keyPath("", p.order, call), fmt.Sprintf(format, args...))
		}
		const reserve = `{"fingerprint":"v1","owner":"worker-3","timeout":"1h","lease":"1h","pays":{"order":%q%s}}`
		question := r.call(post("/reserve", reserve, p.order, ""))["question"].(object)
		answer := fmt.Sprintf(`,"answer":{"token":%.0f,"status":"unpaid"}`, question["token"])
		token := r.call(post("/reserve", reserve, p.order, answer))["token"]
		rec := r.call(post("/complete", `{"token":%.0f,"response":{"status":502,"headers":%s}}`, token, p.headers))
		if rec["state"] != p.state {
			r.Fatalf("the payment is %s, want the state %s", encode(rec), p.state)
		}
		r.keep(p.order, orderAt("/buy/"+p.order).newKey())
	}
}

// checkRefusedAttempts looks for the attempts that the rows of orders keep. They are no records, but an erasure counts them.
func (o *opened) checkRefusedAttempts() {
	for selection, want := range map[string]float64{
		`"key":"says-pending"`:                 1, // was told to wait
		`"key":"new/buy/paid"`:                 1, // its lookup has contradicted a stored success
		`"label":"order.1","label_value":"us"`: 2, // likewise, and that success
	} {
		got := 0.0
		for cursor, more := "", true; more; more = cursor != "" {
			page := o.call(o.api("operator", "", "POST /v1/erase", fmt.Sprintf(`{"dry_run":true,"cursor":%q,%s}`, cursor, selection)))
			got, cursor = got+page["records"].(float64), page["next_cursor"].(string)
		}
		if got != want {
			o.Errorf("an erasure of %s finds %v records and refused attempts, want %v", selection, got, want)
		}
	}
}

// checkout is a call of the named operation in middleware/operations.go. The order is also the key.
type checkout struct {
	order   string
	then    string // the header X-Then for some steps, as members of a JSON object
	stopped string // why the operation waits for an operator
	done    []string
	remains string // the step that the current code must run
}

// checkouts returns the calls that a release has recorded. Only the first one is finished.
func checkouts(r release) []checkout {
	all := []checkout{
		{order: "finished", done: []string{"stock", "charge", "receipt"}},
		{order: "failing", then: `"receipt":"500"`, done: []string{"stock", "charge"}, remains: "receipt"},
		{order: "crashed", then: `"receipt":"hang"`, done: []string{"stock", "charge"}, remains: "receipt"},
		{order: "replaced", then: `"free":"500"`, done: []string{"stock"}, remains: "free"},
		{order: "held", then: `"charge":"500"`, stopped: "step", done: []string{"stock", "charge"}, remains: "receipt"},
	}
	skipping := checkout{order: "skipping", then: `"receipt":"500"`, done: []string{"stock", "charge"}, remains: "receipt"}
	if !r.since(level11) { // Later releases pass the operation on.
		skipping.stopped = "code"
		return append(all, skipping)
	}
	supplied := checkout{order: "supplied", then: `"stock":"large","receipt":"500"`, done: skipping.done, remains: "receipt"}
	return append(all, skipping, supplied)
}

func checkoutCall(order, then string) request {
	return charge(toMiddleware).at("POST /checkout").with("Idempotency-Key: "+order).body(jsonType, `{"Order":"`+order+`","Then":{`+then+`}}`)
}

// useOperations calls the named operation, and kills the middleware. The next process resumes the calls, and is killed too.
func (r *recorder) useOperations() {
	awaitRuns := func(step string, n int) {
		eventually(r.T, func() error {
			if runs := r.service.stepsRun(); len(slices.DeleteFunc(runs, func(run string) bool { return run != "acme/"+step })) < n {
				return fmt.Errorf("the step %s has not run %d times", step, n)
			}
			return nil
		})
	}
	for _, c := range checkouts(r.release) {
		if call := checkoutCall(c.order, c.then); c.order == "crashed" {
			go call.send(r.addrs[call.To])
		} else {
			r.send(call)
		}
	}
	if r.release.since(level11) {
		r.operate("keys", "resolve", "supplied", "--tenant", "acme", "--reason", "asked the warehouse",
			"--step", "stock", "--outcome", "completed", "--result", `"stock before"`)
	}
	r.keep("operation", checkoutCall("finished", ""))
	r.keep("operation", checkoutCall("finished", `"stock":"402"`))
	r.keep("operation", orderAt("/buy/finished").newKey())
	awaitRuns("crashed/receipt", 1)
	r.send(orderAt("/buy/replaced").newKey()) // The refusal cancels the payment of the resume.
	r.killFrontends()

	r.startFrontends()
	r.send(charge(toMiddleware).at("POST /resume/short"))
	awaitRuns("failing/receipt", 2)
	awaitRuns("replaced/free", 1)
	awaitRuns("crashed/receipt", 2)
	r.send(orderAt("/buy/crashed").newKey()) // The operation notes that someone waits for it.
	r.killFrontends()
	r.awaitTime(6 * time.Second)
	r.startFrontends()
}

// expectStop adapts a recorded named operation to the stops that the test itself causes. rec is the current record.
func (o *opened) expectStop(old object, rec any) {
	switch operation, ok := old["operation"].(object); {
	case ok && o.has("backup"):
		old["operation"] = object{"name": operation["name"], "stopped": "gap"}
	case ok && operation["stopped"] == nil && contains(rec, object{"operation": object{"stopped": "no_process"}}):
		delete(operation, "resume_at") // On a slow machine, it has been due for a minute.
	}
}

// resumeOperations checks that the unfinished operations block their orders, and that the stopped ones wait. It then does
// what an operator does for those, and lets the middleware take resumes.
func (o *opened) resumeOperations() {
	for _, c := range checkouts(o.release)[1:] {
		if c.stopped != "" || o.has("backup") {
			var problem object
			got := o.send(checkoutCall(c.order, c.then))
			if json.Unmarshal(got.Body, &problem) != nil || !contains(problem, object{"code": "operation_pending", "retry": "stop"}) {
				o.Errorf("a retry of the stopped operation %s got %s", c.order, got)
			}
		}
		if c.order == "replaced" { // A new key would hide it if the operation had forgotten the recorded one.
			continue
		}
		if got := o.send(orderAt("/buy/" + c.order).newKey()); got.code() != "guard_in_progress" && got.code() != "guard_outcome_unknown" {
			o.Errorf("a new key for the order of the operation %s got %s", c.order, got)
		}
	}
	for _, c := range checkouts(o.release)[1:] {
		settle := []string{"keys", "resolve", c.order, "--tenant", "acme", "--reason", "asked the provider"}
		if c.stopped == "step" {
			o.operate(append(settle, "--step", "charge", "--outcome", "completed", "--result", `"charge before"`)...)
		} else if o.imported { // An export does not say that a step may run twice.
			o.operate(append(settle, "--step", c.remains, "--outcome", "released")...)
		}
		if c.stopped == "code" || o.has("backup") {
			o.call(o.api("operator", "", "POST "+keyPath("", c.order, "/resolve"), `{"outcome":"resumed","reason":"checked"}`))
		}
	}
	o.send(charge(toMiddleware).at("POST /resume"))
}

// checkOperations checks that the middleware finishes each operation without a retry, and runs only the step that remains.
func (o *opened) checkOperations() {
	var runs []string
	for _, c := range checkouts(o.release)[1:] {
		eventually(o.T, func() error {
			if rec := o.call(o.api("client", "", "GET "+keyPath("", c.order, ""), "")); rec["state"] != "completed" {
				return fmt.Errorf("the operation is not finished: %s", encode(rec))
			}
			return nil
		})
		want := `["` + strings.Join(c.done, ` before","`) + ` before","` + c.remains + ` after"]` + "\n"
		if got := o.send(checkoutCall(c.order, c.then)); string(got.Body) != want {
			o.Errorf("a retry of the operation %s got %s, want %s", c.order, got, want)
		}
		runs = append(runs, "acme/"+c.order+"/"+c.remains)
	}
	if got, want := o.service.stepsRun(), slices.Sorted(slices.Values(runs)); !slices.Equal(got, want) {
		o.Errorf("the steps %q have run, want %q", got, want)
	}
}

// expectKept removes the expiration from a record or an item that is an unconfirmed order.
func expectKept(old object) {
	if old["order_status"] == "paid" && old["declined"] == nil {
		delete(old, "expires_at")
		delete(old, "tombstone_until")
	}
}

// checkUnconfirmed verifies that the order which the answer paid has settled no longer expires, and marks it as checked.
func (o *opened) checkUnconfirmed() {
	list := func() string { return o.operate("keys", "list", "--unconfirmed", "--output=json") }
	eventually(o.T, func() error {
		if got := list(); !strings.Contains(got, "settled") || strings.Contains(got, `"expires_at"`) {
			return fmt.Errorf("the unconfirmed orders are %s", got)
		}
		return nil
	})
	o.operate("keys", "check", "--all", "--reason=shipped", "--yes")
	if got := list(); strings.Contains(got, "settled") {
		o.Errorf("after the check, the unconfirmed orders are %s", got)
	}
}
