package client_test

import (
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
	"github.com/onced/onced/lab/testenv"
)

// emptySession makes the order function return no order, and err.
func emptySession(err error) func(*client.Options) {
	return func(o *client.Options) { o.Pays.Order = func(*http.Request) ([]string, error) { return nil, err } }
}

func TestFinishedKeyReplaysWithoutOrder(t *testing.T) {
	keeper, handler, unpaid := clienttest.NewMemoryClient(), respondingWith(201, "receipt"), saying(onced.OrderUnpaid)
	empty := payingShop(keeper, handler, unpaid, emptySession(nil))
	send(t, empty, payOrder7, "k", 400, "invalid_request")
	send(t, payingShop(keeper, respondingWith(307, "", "Location", "/orders/7/pay"), unpaid), payOrder7+"?old", "k", 307)
	send(t, payingShop(keeper, handler, unpaid), payOrder7, "k", 201)

	send(t, empty, payOrder7, "k", 201, "receipt")
	send(t, empty, payOrder7+"?old", "k", 307)
	send(t, empty, payOrder7+" {}", "k", 409, "idempotency_conflict")
	send(t, http.StripPrefix("/b", empty), "POST /b/orders/7/pay", "k", 409, "idempotency_conflict") // Only the tag differs.
	send(t, payingShop(keeper, handler, unpaid, emptySession(errors.New("no session"))), payOrder7, "k", 503)
	stranger := requestTo(payOrder7, "k")
	stranger.Header.Set("X-Account", "other")
	wantText(t, do(empty, stranger).Body.String(), "invalid_request")
	expectRuns(t, handler, 1)
}

func TestInterruptedKeyWithoutOrder(t *testing.T) {
	keeper, handler, lookup := newKeeper(), respondingWith(500, ""), saying(onced.OrderUnpaid, onced.OrderPaid)
	full, empty := payingShop(keeper, handler, lookup), payingShop(keeper, handler, lookup, emptySession(nil))
	send(t, full, payOrder7, "k", 500)
	wantText(t, send(t, empty, payOrder7, "k", 409, "outcome_unknown").Header().Get("Onced-Outcome"), "unknown")
	send(t, full, payOrder7, "l", 409, "guard_already_done")
	send(t, empty, payOrder7, "k", 409, "guard_already_done")
	expectRuns(t, handler, 1)
}

func TestRunningAndExpiredKeyWithoutOrder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		keeper, unpaid := newKeeper(), saying(onced.OrderUnpaid)
		handler := &charge{then: func(http.ResponseWriter, *http.Request) { time.Sleep(time.Second) }}
		empty := payingShop(keeper, handler, unpaid, emptySession(nil))
		go send(t, payingShop(keeper, handler, unpaid, func(o *client.Options) { o.Tombstone = time.Hour }), payOrder7, "k", 200)
		synctest.Wait()
		send(t, empty, payOrder7, "k", 409, "request_in_progress")
		send(t, payingShop(keeper, handler, unpaid, emptySession(nil), func(o *client.Options) { o.Wait = time.Minute }), payOrder7, "k", 200)
		time.Sleep(onced.DefaultRetention + time.Minute)
		send(t, empty, payOrder7, "k", 409, "key_expired")
		expectRuns(t, handler, 1)
	})
}
