//go:build e2e && linux

package frameworks

import (
	"net/http"
	"slices"
	"strings"
	"sync"
)

// scenario is a test that every framework must pass.
type scenario struct {
	name string
	run  func(order)
}

func scenarios() []scenario {
	return slices.Concat([]scenario{
		{"first request and replay", firstAndReplay},
		{"missing key", missingKey},
		{"conflict", conflict},
		{"parallel duplicates", parallelDuplicates},
		{"accounts", accounts},
		{"mounted routes", mountedRoutes},
		{"replay without compression", replayWithoutCompression},
		{"upload", upload},
		{"background task", backgroundTask},

		{"validation before the handler", validation},
		{"login after the middleware", lateLogin},
		{"returned 429", freesKey("return-429", http.StatusTooManyRequests)},
		{"declined card", freesKey("decline", http.StatusPaymentRequired)},
		{"thrown 402 of the framework", thrownResult},
		{"thrown 401 of the framework", thrown("abort-401")},
		{"thrown 429 of the framework", thrown("abort-429")},
		{"thrown 401 of Stripe", thrown("stripe-401")},
		{"thrown 409 of Stripe", thrown("stripe-409")},
		{"thrown 429 of Stripe", thrown("stripe-429")},
		{"thrown error", thrown("throw")},

		{"disconnect during the request", disconnectDuringRequest},
		{"disconnect during the reserve", disconnectDuringReserve},
	}, responseScenarios(), idScenarios, eventScenarios, browserScenarios, []scenario{
		{"SIGTERM", terminated},
		{"SIGTERM with a handler", terminatedWithHandler},
		{"SIGKILL", killed},
	})
}

func firstAndReplay(o order) {
	first := o.send(request{})
	o.wantReceipt(first, 1, false)
	replay := o.send(request{body: `{ "currency": "eur", "amount": 1299 }`})
	if replay.fields.Code == "idempotency_conflict" {
		o.Fatal("the order of the members and the spaces in JSON cause a conflict")
	}
	o.wantReceipt(replay, 1, true)
	if replay.body != first.body || replay.header.Get("Content-Type") != first.header.Get("Content-Type") {
		o.Errorf("the replay is %s, want %s", replay, first)
	}
	if first.header.Get("Set-Cookie") == "" || replay.header.Get("Set-Cookie") != "" {
		o.Errorf("the cookies are %q and %q, want only the first", first.header["Set-Cookie"], replay.header["Set-Cookie"])
	}
}

func missingKey(o order) {
	o.key = ""
	o.wantProblem(o.send(request{}), http.StatusBadRequest, "idempotency_key_required")
	o.wantCharges(0)
}

func conflict(o order) {
	o.wantReceipt(o.send(request{}), 1, false)
	for _, other := range []request{{body: `{"amount":9999,"currency":"eur"}`}, {then: "empty"}} {
		o.wantProblem(o.send(other), http.StatusConflict, "idempotency_conflict")
	}
	o.wantReceipt(o.send(request{}), 1, true)
}

// parallelDuplicates sends the same request eight times at once. One runs, and the others are told to wait.
func parallelDuplicates(o order) {
	const count = 8
	h := o.service.provider.hold(o.T, charging, o.key)
	replies := make(chan reply, count)
	var senders sync.WaitGroup
	defer senders.Wait()
	defer h.release()
	for range count {
		senders.Go(func() { replies <- o.send(request{}) })
	}
	for range count - 1 {
		o.wantProblem(<-replies, http.StatusConflict, "request_in_progress")
	}
	h.release()
	o.wantReceipt(<-replies, 1, false)
	o.wantReceipt(o.send(request{}), 1, true)
}

func accounts(o order) {
	o.wantReceipt(o.send(request{}), 1, false)
	for range 4 {
		o.wantReceipt(o.send(request{}), 1, true)
		o.wantStatus(o.send(request{account: nobody}), http.StatusUnauthorized)
	}
	o.wantReceipt(o.send(request{account: "bob"}), 2, false)
	o.wantReceipt(o.send(request{account: "bob"}), 2, true)
}

// mountedRoutes uses one key for routes whose paths are the same inside their applications.
func mountedRoutes(o order) {
	paths := []string{"/charges/json", "/refunds/json", "/json"}
	for _, first := range paths {
		o := newOrder(o.T, o.service)
		wantConflicts := func() {
			for _, other := range paths {
				if other != first {
					o.wantProblem(o.send(request{path: other}), http.StatusConflict, "idempotency_conflict")
				}
			}
		}
		h := o.begin(request{path: first}, charging)
		wantConflicts()
		o.wantReceipt(h.finish(), 1, false)
		wantConflicts()
		o.wantReceipt(o.send(request{path: first}), 1, true)
	}
}

func replayWithoutCompression(o order) {
	for _, coding := range []string{"gzip", "br"} {
		o := newOrder(o.T, o.service)
		o.wantReceipt(o.send(request{accept: coding}), 1, false)
		o.wantReceipt(o.send(request{accept: "identity"}), 1, true)
	}
}

func upload(o order) {
	receipt := strings.Repeat("one line of a receipt\r\n", 10_000)
	for _, replayed := range []bool{false, true} { // Each form has another boundary.
		got := o.send(request{path: "/upload", receipt: receipt + "1"})
		o.wantReceipt(got, 1, replayed)
		if got.fields.Size != len(receipt)+1 {
			o.Errorf("the handler got %d bytes, want %d", got.fields.Size, len(receipt)+1)
		}
	}
	o.wantProblem(o.send(request{path: "/upload", receipt: receipt + "2"}), http.StatusConflict, "idempotency_conflict")
}

// backgroundTask gets the response and a replay while the task is running. The task's failure changes nothing.
func backgroundTask(o order) {
	r := request{then: "background"}
	task := o.service.provider.hold(o.T, stepping, o.key)
	o.wantReceipt(o.send(r), 1, false)
	o.await(task)
	o.wantReceipt(o.send(r), 1, true)
	task.release()
	must(o.T, o.service.ready())
	o.wantReceipt(o.send(r), 1, true)
}
