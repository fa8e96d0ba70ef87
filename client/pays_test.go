package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
	"github.com/onced/onced/lab/testenv"
)

type orderLookup = func(context.Context, []string) (onced.OrderStatus, error)

// saying returns a lookup that returns each status once, and then repeats the last one.
func saying(statuses ...onced.OrderStatus) orderLookup {
	var calls atomic.Int64
	return func(context.Context, []string) (onced.OrderStatus, error) {
		return statuses[min(int(calls.Add(1)), len(statuses))-1], nil
	}
}

func orderInPath(r *http.Request) ([]string, error) { return []string{r.PathValue("order")}, nil }

func paying(lookup orderLookup) func(*client.Options) {
	return func(o *client.Options) {
		o.Pays, o.Timeout = client.Pays{Order: orderInPath, Lookup: lookup, Proof: true}, time.Minute
		logging(io.Discard)(o)
	}
}

// payingShop is like shop, with Pays instead of OncePer.
func payingShop(keeper onced.Keeper, c *charge, lookup orderLookup, tune ...func(*client.Options)) http.Handler {
	return muxOf(protect(keeper, c, append([]func(*client.Options){paying(lookup)}, tune...)...), payPattern)
}

// payOrder pays order 7 with Once.
func payOrder(ctx context.Context, keeper onced.Keeper, key string, lookup orderLookup) error {
	_, err := client.Once(ctx, keeper, key, func(context.Context, client.Attempt) (string, error) { return "ch_1", nil },
		&client.OnceOptions[string]{Account: "jobs", Timeout: time.Minute, Pays: client.Payment{Order: []string{"7"}, Lookup: lookup, Proof: true}})
	return err
}

func TestPaysChecksOptions(t *testing.T) {
	for want, tune := range map[string]func(*client.Options){
		"requires Order":   func(o *client.Options) { o.Pays.Order = nil },
		"requires Lookup":  func(o *client.Options) { o.Pays.Lookup = nil },
		"requires Timeout": func(o *client.Options) { o.Timeout = 30 },
		"onced.Retry":      func(o *client.Options) { o.OnLapse = onced.Retry },
		"the name in pays": func(o *client.Options) { o.Pays.Name = "a\nb" },
		payPattern: func(o *client.Options) {
			o.Routes = map[string]client.Route{payPattern: {Pays: client.Pays{Proof: true}}}
		},
	} {
		t.Run(want, func(t *testing.T) {
			defer func() { wantText(t, fmt.Sprint(recover()), want) }()
			payingShop(newKeeper(), nil, saying(onced.OrderUnpaid), tune)
		})
	}
	wantText(t, fmt.Sprint(payOrder(t.Context(), newKeeper(), "k", nil)), "requires Lookup")
}

func TestPaysRejectsOrder(t *testing.T) {
	for _, c := range []struct {
		order  []string
		err    error
		status int
		want   string
	}{
		{nil, nil, 400, "0 parts"},
		{[]string{"a", "b", "c", "d", "e"}, nil, 400, "5 parts"},
		{[]string{"shop", ""}, nil, 400, "is missing"},
		{[]string{fmt.Sprint("order-", nil)}, nil, 400, "placeholder"},
		{[]string{strings.Repeat("a", 200), strings.Repeat("b", 200)}, nil, 400, "255"},
		{nil, errors.New("no database"), 503, "see the log"},
		{nil, onced.Problemf(onced.CodeForbidden, "not your order"), 403, "not your order"},
	} {
		handler := respondingWith(201, "")
		h := payingShop(newKeeper(), handler, saying(onced.OrderUnpaid), func(o *client.Options) {
			o.Pays.Order = func(*http.Request) ([]string, error) { return c.order, c.err }
		})
		wantText(t, send(t, h, payOrder7, "k", c.status, c.want).Header().Get("Onced-Outcome"), "not-executed")
		expectRuns(t, handler, 0)
	}
}

func TestPaysInRoutes(t *testing.T) {
	memory, handler := clienttest.NewMemoryClient(), respondingWith(201, "")
	h := protect(memory, handler, paying(saying(onced.OrderUnpaid)), func(o *client.Options) {
		o.Routes, o.Pays, o.Optional = map[string]client.Route{payPattern: {Pays: o.Pays}}, client.Pays{}, true
		o.Labels = func(*http.Request) (client.Labels, error) { // They leave no room for the order.
			return client.Labels{"a": 1, "b": 1, "c": 1, "d": 1, "e": 1, "f": 1, "g": 1, "h": 1}, nil
		}
	})
	send(t, h, payOrder7, "", 400, "key_required")
	send(t, h, "POST /other", "", 201)
	send(t, h, payOrder7, "k", 201)
	send(t, h, payOrder7+"/", "l", 409, "guard_already_done")
	wantCode(t, payOrder(t.Context(), memory, "job", saying(onced.OrderUnpaid)), onced.CodeGuardDone)

	inherits := protect(memory, handler, paying(saying(onced.OrderUnpaid)), func(o *client.Options) { o.Routes = map[string]client.Route{payPattern: {}} })
	send(t, inherits, payOrder7, "l", 409, "guard_already_done")
	send(t, inherits, "PUT /orders/7/pay", "l", 503)
	expectRuns(t, handler, 2)
}

func TestPaysGivesLookupTheOrderOfTheGuard(t *testing.T) {
	h := payingShop(newKeeper(), respondingWith(201, ""), func(_ context.Context, order []string) (onced.OrderStatus, error) {
		wantText(t, fmt.Sprint(order), "[orders 7]")
		order[1] = "changed"
		return onced.OrderUnpaid, nil
	}, func(o *client.Options) {
		o.Pays.Order = func(r *http.Request) ([]string, error) { return strings.Split(r.URL.EscapedPath(), "/")[1:3], nil }
	})
	send(t, h, payOrder7, "k", 201)
	send(t, h, "POST /orders/%37/pay", "l", 409, "guard_already_done")
}

func TestPaysLogsFailedLookupWithoutLogger(t *testing.T) {
	defer log.SetOutput(log.Writer())
	for want, lookup := range map[string]orderLookup{
		"succeeded": saying("succeeded"),
		"denied":    saying(onced.OrderDenied),
		"no database": func(context.Context, []string) (onced.OrderStatus, error) {
			return onced.OrderUnpaid, errors.New("no database")
		},
		"panicked": func(context.Context, []string) (onced.OrderStatus, error) { panic("oops") },
		"deadline": func(ctx context.Context, _ []string) (onced.OrderStatus, error) {
			<-ctx.Done()
			return onced.OrderUnpaid, nil
		},
	} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			var logged bytes.Buffer
			log.SetOutput(&logged)
			keeper := newKeeper()
			wantCode(t, payOrder(t.Context(), keeper, "k", lookup), onced.CodeGuardInProgress)
			wantText(t, logged.String(), want)
			wantCode(t, payOrder(t.Context(), keeper, "k", saying(onced.OrderUnpaid)), "")
		})
	}
}

func TestPaysBehindGateway(t *testing.T) {
	for name, want := range map[string]string{"payment": "both the gateway and the middleware have pays", "deposit": "ch_1"} {
		r := requestTo(payOrder7, "k")
		r.Header.Set("Onced-Pays", name)
		wantText(t, do(payingShop(newKeeper(), respondingWith(201, "ch_1"), saying(onced.OrderUnpaid)), r).Body.String(), want)
	}
}

func TestPaysInNestedMiddleware(t *testing.T) {
	for _, c := range []struct {
		outer  func(*client.Options)
		status int
	}{
		{func(*client.Options) {}, 201},
		{func(o *client.Options) { o.Pays = client.Pays{} }, 503},
		{func(o *client.Options) { o.Pays.Name = "deposit" }, 503},
		{func(o *client.Options) {
			o.Pays.Order = func(*http.Request) ([]string, error) { return []string{"8"}, nil }
		}, 503},
	} {
		keeper, lookup := newKeeper(), saying(onced.OrderUnpaid)
		inner := payingShop(keeper, respondingWith(201, ""), lookup)
		send(t, payingShop(keeper, &charge{then: inner.ServeHTTP}, lookup, c.outer), payOrder7, "k", c.status)
	}
}

func TestPaysAfterRecoveredPanic(t *testing.T) {
	h := payingShop(clienttest.NewMemoryClient(), &charge{then: func(w http.ResponseWriter, _ *http.Request) {
		defer func() {
			_ = recover()
			w.WriteHeader(http.StatusBadRequest)
		}()
		panic("after the charge")
	}}, saying(onced.OrderUnpaid, onced.OrderPaid))
	send(t, h, payOrder7, "k", 504, "same_key")
	send(t, h, payOrder7, "k", 409, "guard_already_done")
}

func TestPaysKeepsExplicitDecline(t *testing.T) {
	for second, decline := range map[int]*charge{402: respondingWith(402, "", "Onced-Outcome", "declined"), 409: respondingWith(402, "")} {
		h := payingShop(newKeeper(), &charge{then: func(w http.ResponseWriter, r *http.Request) {
			_, _ = client.Step(r.Context(), "hold", func(context.Context, client.Attempt) (int, error) { return 1, nil }, nil)
			decline.ServeHTTP(w, r)
		}}, saying(onced.OrderUnpaid), func(o *client.Options) { o.Steps, o.Pays.Proof = true, false })
		send(t, h, payOrder7, "k", 402)
		send(t, h, payOrder7, "l", second)
	}
}

func TestPaysStoresErrorThatOutcomeAccepts(t *testing.T) {
	for _, fingerprint := range []func(*http.Request, []byte) string{nil, func(*http.Request, []byte) string { return "own" }} {
		h := payingShop(newKeeper(), respondingWith(500, ""), saying(onced.OrderUnpaid), func(o *client.Options) {
			o.Fingerprint, o.Outcome = fingerprint, func(int) client.Outcome { return client.Executed }
		})
		send(t, h, payOrder7, "k", 500)
		send(t, h, payOrder7, "k", 500) // An unknown outcome would be a 409.
	}
}

func TestPaysObserved(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		keeper, handler := newKeeper(), respondingWith(402, "") // Only the lookup knows of the payment.
		h := payingShop(keeper, handler, func(context.Context, []string) (onced.OrderStatus, error) {
			time.Sleep(900 * time.Millisecond)
			if handler.runs.Load() > 0 {
				return onced.OrderPaid, nil
			}
			return onced.OrderUnpaid, nil
		}, func(o *client.Options) { o.Mode = client.Observe })
		for i, want := range []onced.Code{"", onced.CodeGuardDone} {
			key := fmt.Sprint("key-", i)
			send(t, h, payOrder7, key, 402)
			if record, err := keeper.Get(t.Context(), onced.GetRequest{ID: keyOf(key)}); err != nil || record.WouldRefuse != want {
				t.Errorf("%s: got %q and %v, want %q", key, record.WouldRefuse, err, want)
			}
		}
	})
}

func TestPaysAfterStagedUnknown(t *testing.T) {
	byKey := func(err error) func(*client.Options) {
		return func(o *client.Options) {
			o.LookupName, o.Lookup = "shop", func(context.Context, client.Question) (*client.Response, error) { return nil, err }
		}
	}
	for _, c := range []struct {
		status onced.OrderStatus
		tune   func(*client.Options)
		want   string
	}{
		{onced.OrderUnpaid, func(*client.Options) {}, "ch_1"},
		{onced.OrderPaid, func(*client.Options) {}, "guard_already_done"},
		{onced.OrderUnpaid, func(o *client.Options) { o.Pays.Proof = false }, "outcome_unknown"},
		{onced.OrderUnpaid, byKey(client.ErrNotFound), "ch_1"},
		{"", byKey(errors.New("no database")), "outcome_unknown"},
	} {
		memory := clienttest.NewMemoryClient()
		memory.StageUnknown("k", clienttest.Stage{Account: "acme"})
		h := payingShop(memory, respondingWith(201, "ch_1"), func(context.Context, []string) (onced.OrderStatus, error) {
			if c.status == "" {
				t.Error("the order was looked up, although the lookup by key has settled nothing")
			}
			return c.status, nil
		}, c.tune)
		wantText(t, do(h, requestTo(payOrder7, "k")).Body.String(), c.want)
	}
}

// TestPaysWithUnreliableNetwork disturbs each call of a payment. A second lookup would refuse it.
func TestPaysWithUnreliableNetwork(t *testing.T) {
	for _, fault := range []act{cut, lose, later, garble} {
		for disturbed := range 3 {
			testenv.InVirtualTime(t, func(t *testing.T) {
				calls := 0
				n := newNetwork(func(*http.Request) act {
					if calls++; calls-1 == disturbed {
						return fault
					}
					return deliver
				})
				c := newClient(t, n)
				defer finish(t, c, n)
				wantCode(t, payOrder(t.Context(), c, "k", saying(onced.OrderUnpaid, onced.OrderPending)), "")
			})
		}
	}
}

func TestPaysCancelsLostGrant(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(deliver))
		c := newClient(t, n)
		defer finish(t, c, n)
		wantCode(t, payOrder(t.Context(), c, "k", func(context.Context, []string) (onced.OrderStatus, error) {
			n.become(always(lose))
			return onced.OrderUnpaid, nil
		}), onced.CodeUnavailable)
		synctest.Wait()
		n.become(always(deliver))
		wantCode(t, payOrder(t.Context(), c, "l", saying(onced.OrderUnpaid)), "")
	})
}

func TestPaysInBatches(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := newCombining(t, newNetwork(always(deliver))).fill()
		defer c.finish()
		wantCode(t, payOrder(t.Context(), c.Client, "k", saying(onced.OrderUnpaid)), "")
		c.wantSent(`"pays"`, "/v1/batch", "/v1/batch")
	})
}

func TestPaysWithOldNode(t *testing.T) {
	n := newNetwork(always(deliver))
	n.handler = withoutField(n.handler, "pays")
	c := newClient(t, n)
	defer finish(t, c, n)
	wantText(t, fmt.Sprint(payOrder(t.Context(), c, "k", saying(onced.OrderUnpaid))), "too old", "pays")
}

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

func inEmergency(o *client.Options) {
	o.Mode, o.RecordFor = client.Emergency, time.Second
}

func TestEmergencyPaysOnceWithoutCluster(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, n *network) {
		n.become(always(refuse))
		handler := &charge{then: func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }}
		lookup := saying(onced.OrderUnpaid, onced.OrderPending, onced.OrderFailed, onced.OrderPaid)
		h := payingShop(cluster, handler, lookup, inEmergency)
		send(t, h, payOrder7+" card", "a", 200, "card")
		send(t, h, payOrder7, "b", 409, "guard_in_progress", "same_key")
		send(t, h, payOrder7, "", 200)
		time.Sleep(time.Hour)
		for _, key := range []string{"a", "c", ""} {
			send(t, h, payOrder7, key, 409, "guard_already_done")
		}
		stranger := requestTo(payOrder7, "d")
		stranger.Header.Del("X-Account")
		if w := do(h, stranger); w.Code != http.StatusUnauthorized {
			t.Errorf("a request without an account got %d %s", w.Code, w.Body)
		}
		expectRuns(t, handler, 2)

		send(t, payingShop(cluster, handler, lookup, observing), payOrder7, "e", 200)
		send(t, protect(cluster, handler, inEmergency), payOrder7, "e", 200)
		n.become(always(deliver)) // Virtual time stands still while Close waits for a report.
		time.Sleep(time.Minute)
	})
}

func TestEmergencyRefusesWithoutRecord(t *testing.T) {
	ordering := func(order []string, err error) func(*client.Options) {
		return func(o *client.Options) { o.Pays.Order = func(*http.Request) ([]string, error) { return order, err } }
	}
	failing := func(context.Context, []string) (onced.OrderStatus, error) { return onced.OrderUnpaid, io.EOF }
	slow := func(context.Context, []string) (onced.OrderStatus, error) {
		time.Sleep(11 * time.Second)
		return onced.OrderUnpaid, nil
	}
	joined := func(o *client.Options) {
		o.Routes, o.Pays = map[string]client.Route{payPattern: {Pays: o.Pays}}, client.Pays{}
	}
	for name, c := range map[string]struct {
		tune   func(*client.Options)
		line   string
		status int
		code   string
	}{
		"paid":             {paying(saying(onced.OrderPaid)), payOrder7, 409, "guard_already_done"},
		"a failed lookup":  {paying(failing), payOrder7, 409, "guard_in_progress"},
		"a slow lookup":    {paying(slow), payOrder7, 409, "guard_in_progress"},
		"a wrong status":   {paying(saying("open")), payOrder7, 409, "guard_in_progress"},
		"no order":         {ordering(nil, nil), payOrder7, 400, "invalid_request"},
		"a failed Order":   {ordering(nil, errors.New("no session")), payOrder7, 503, "unavailable"},
		"a large body":     {func(o *client.Options) { o.MaxRequest = 1 }, payOrder7 + " card", 413, "request_too_large"},
		"another method":   {inEmergency, "PUT /orders/7/pay", 503, "unavailable"},
		"two joined calls": {joined, payOrder7 + ",track", 400, "ambiguous"},
	} {
		t.Run(name, func(t *testing.T) {
			withNodes(t, func(t *testing.T, cluster *client.Client, n *network) {
				handler := respondingWith(201, "")
				h := muxOf(protect(cluster, handler, paying(saying(onced.OrderUnpaid)), inEmergency, c.tune), "/orders/{order}/")
				send(t, h, c.line, "k", c.status, c.code)
				time.Sleep(time.Minute)
				expectRuns(t, handler, 0)
				_, err := n.keeper.Get(t.Context(), onced.GetRequest{ID: keyOf("k")})
				wantCode(t, err, onced.CodeKeyNotFound)
			})
		})
	}
}

func TestEmergencyRecordsKeys(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, n *network) {
		in, handler := newInbox(n), respondingWith(201, "ch_1")
		lookup := saying(onced.OrderUnpaid, onced.OrderPaid)
		send(t, payingShop(cluster, handler, lookup, inEmergency), payOrder7, "k", 201)
		synctest.Wait()
		send(t, payingShop(cluster, handler, lookup), payOrder7, "k", 201, "ch_1")
		expectRuns(t, handler, 1)
		in.want(t, time.Minute, "[] map["+payPattern+":1]")
	})
}
