//go:build e2e && linux

package frameworks

import "net/http"

func validation(o order) {
	for range 2 {
		got := o.send(request{body: `{"amount":"much"}`})
		if got.status != http.StatusBadRequest && got.status != http.StatusUnprocessableEntity {
			o.Fatalf("got %s, want the framework's 400 or 422", got)
		}
	}
	o.wantCharges(0)
}

// lateLogin checks that the 401 of the framework's authentication frees the key.
func lateLogin(o order) {
	o.wantStatus(o.send(request{path: "/late", account: nobody}), http.StatusUnauthorized)
	o.wantCharges(0)
	o.wantReceipt(o.send(request{path: "/late"}), 1, false)
}

// freesKey returns a scenario whose handler says that nothing happened.
func freesKey(then string, status int) func(order) {
	return func(o order) {
		for runs := 1; runs <= 2; runs++ {
			o.wantResult(o.send(request{then: then}), status, false)
			o.wantCharges(runs)
		}
	}
}

// thrownResult checks that a handler can throw its result, as many frameworks suggest.
func thrownResult(o order) {
	for _, replayed := range []bool{false, true} {
		o.wantResult(o.send(request{then: "abort-402"}), http.StatusPaymentRequired, replayed)
	}
	o.wantCharges(1)
}

// thrown returns a scenario whose handler throws an error after the charge.
func thrown(then string) func(order) {
	return func(o order) {
		first := o.send(request{then: then})
		retry := o.retry(request{then: then})
		o.wantCharges(1)
		o.wantProblem(retry, http.StatusConflict, "outcome_unknown")
		if first.err == nil && first.status < 500 { // net/http closes the connection after a panic.
			o.Errorf("the first client got %s, which looks like a final result", first)
		}
	}
}
