package client_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

// headerless is a keeper that stores no headers other than the mark.
type headerless struct{ onced.Keeper }

func (k headerless) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	if r.Response != nil && len(r.Response.Headers) > 1 {
		return onced.Record{}, onced.Problemf(onced.CodeResponseTooLarge, "too many headers")
	}
	return k.Keeper.Complete(ctx, r)
}

var marks = []struct {
	status int
	mark   string
	blocks bool
}{{201, "", true}, {303, "", true}, {402, "", false}, {402, "executed", true}, {200, "declined", false}, {502, "declined", false}, {500, "executed", true}}

// expectBlock sends a second key for order 7.
func expectBlock(t *testing.T, keeper onced.Keeper, blocks bool) {
	t.Helper()
	send(t, shop(keeper, respondingWith(201, "")), payOrder7, "second", map[bool]int{true: 409, false: 201}[blocks])
}

func TestMarksAreStored(t *testing.T) {
	for _, path := range []string{"plain", "body omitted", "headers dropped", "events"} {
		for _, c := range marks {
			t.Run(path+"/"+http.StatusText(c.status)+"/"+c.mark, func(t *testing.T) {
				var keeper onced.Keeper = newKeeper()
				headers, limit := []string{"X-A", "1", "X-B", "2"}, int64(0)
				switch path {
				case "body omitted":
					limit = 1
				case "headers dropped":
					keeper = headerless{keeper}
				case "events":
					headers = append(headers, "Content-Type", "text/event-stream")
				}
				if c.mark != "" {
					headers = append(headers, "Onced-Outcome", c.mark)
				}
				h := shop(keeper, respondingWith(c.status, "body", headers...), func(o *client.Options) { o.MaxResponse = limit })
				first, again := send(t, h, payOrder7, "k", c.status), do(h, requestTo(payOrder7, "k"))
				if got := again.Header().Get("Onced-Outcome"); again.Code == c.status && got != "" && got != first.Header().Get("Onced-Outcome") {
					t.Errorf("only the replay has the mark %q", got)
				}
				expectBlock(t, keeper, c.blocks)
			})
		}
	}
}

func TestMarksOfLookups(t *testing.T) {
	for _, c := range marks[:5] {
		withNodes(t, func(t *testing.T, cluster *client.Client, _ *network) {
			found := &client.Response{Status: c.status}
			if c.mark != "" {
				found.Header = http.Header{"onced-outcome": {c.mark}}
			}
			h := shop(cluster, respondingWith(500, ""), func(o *client.Options) { o.Lookup, o.LookupName, o.Timeout = finding(found, nil), "pay", time.Second })
			send(t, h, payOrder7, "k", 500)
			send(t, h, payOrder7, "second", 409, "guard_outcome_unknown")
			time.Sleep(time.Minute)
			expectBlock(t, cluster, c.blocks)
		})
	}
}

// TestMarkReachesOuterGuard has the guard in front of the service's own middleware, like that of a gateway.
func TestMarkReachesOuterGuard(t *testing.T) {
	for _, c := range marks[:6] {
		for _, limit := range []int64{0, 1} {
			handler := respondingWith(c.status, "body")
			if c.mark != "" {
				handler = respondingWith(c.status, "body", "Onced-Outcome", c.mark)
			}
			service := protect(newKeeper(), handler, func(o *client.Options) { o.Account, o.MaxResponse = client.SingleAccount("all"), limit })
			for _, response := range []string{"first", "replay"} {
				t.Run(fmt.Sprint(c, limit, response), func(t *testing.T) {
					keeper := newKeeper()
					do(shop(keeper, &charge{then: service.ServeHTTP}), requestTo(payOrder7, "k"))
					expectBlock(t, keeper, c.blocks)
				})
			}
			expectRuns(t, handler, 1)
		}
	}
}

func TestRecoveredPanicIsNoDecline(t *testing.T) {
	h := shop(newKeeper(), &charge{then: func(w http.ResponseWriter, _ *http.Request) {
		defer func() { _ = recover(); w.WriteHeader(400) }()
		panic("after the charge")
	}})
	send(t, h, payOrder7, "a", 504, "outcome_unknown")
	send(t, h, payOrder7, "b", 409, "guard_outcome_unknown")
}

func TestStoredRedirectDoesNotBlock(t *testing.T) {
	keeper := newKeeper()
	byPath := func(o *client.Options) {
		o.OncePer, o.Scope = payment, func(r *http.Request) string { return r.URL.Path }
	}
	send(t, shop(keeper, respondingWith(307, "", "Location", "/v2/orders/7/pay"), byPath), payOrder7, "k", 307)
	send(t, shop(keeper, respondingWith(201, ""), byPath), payOrder7, "second", 201)
}

func TestRegisteredLookupFindsDecline(t *testing.T) {
	declined := func(result string) bool { return strings.HasPrefix(result, "declined") }
	find := func(context.Context, client.Question) (string, error) { return "declined", nil }
	pay := func(keeper onced.Keeper, key, result string, failure error, o client.OnceOptions[string]) error {
		o.Labels, o.OncePer, o.Timeout = client.Labels{"order": 7}, payment, time.Second
		_, err := client.Once(context.Background(), keeper, key, func(context.Context, client.Attempt) (string, error) { return result, failure }, &o)
		return err
	}
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		lookup, err := client.RegisterLookupWithDeclines(t.Context(), c, "pay", "", find, declined)
		wantCode(t, err, "")
		o := client.OnceOptions[string]{RegisteredLookup: lookup}
		_ = pay(c, "a", "", io.EOF, o)
		wantCode(t, pay(c, "b", "declined again", nil, o), onced.CodeGuardUnknown)
		time.Sleep(time.Minute)
		wantCode(t, pay(c, "b", "declined again", nil, o), "")
		wantCode(t, pay(c, "c", "paid", nil, o), "")
		wantCode(t, pay(c, "d", "paid", nil, o), onced.CodeGuardDone)
	})
	memory := clienttest.NewMemoryClient()
	lookup, _ := client.RegisterLookup(t.Context(), memory, "pay", "", find)
	err := pay(memory, "a", "paid", nil, client.OnceOptions[string]{RegisteredLookup: lookup, Declined: declined})
	if err == nil || !strings.Contains(err.Error(), "RegisterLookupWithDeclines") {
		t.Errorf("got %v", err)
	}
}
