package client_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
)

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
