package client_test

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

func returning[T any](value T) func(context.Context, client.Attempt) (T, error) {
	return func(context.Context, client.Attempt) (T, error) { return value, nil }
}

// TestOnceSharesRecordsWithOtherLanguages uses the fingerprints and responses that once has in Node.js.
func TestOnceSharesRecordsWithOtherLanguages(t *testing.T) {
	type order struct {
		Note   string  `json:"note"`
		Items  []any   `json:"items"`
		Amount float64 `json:"amount"`
	}
	for fingerprint, c := range map[string]struct {
		request      any
		stored, want string
	}{
		"f1:piMSuTlt26mkLBXWm_Ba24pYkka4B3ewUbyY1m3LIyo": {nil, "", ""},
		"f1:FxGAL-v-0lJbwwtXW6qvWPV4SVjXsYe4ciKkj3Vmnvg": {order{"Köln <&>", []any{"tea", nil, true}, 12.5}, `"1970-01-01"`, "1970-01-01"},
	} {
		memory, id := clienttest.NewMemoryClient(), onced.ID{Key: "k"}
		granted, _ := memory.Reserve(t.Context(), onced.ReserveRequest{ID: id, Fingerprint: fingerprint})
		response := &onced.Response{Status: 200, Headers: []onced.Header{{Name: "onced-types", Value: "js1:x"}}, Body: []byte(c.stored)}
		_, _ = memory.Complete(t.Context(), onced.CompleteRequest{ID: id, Token: granted.Record.Token, Response: response})
		if got, err := client.Once(t.Context(), memory, "k", returning("ran"), &client.OnceOptions[string]{Request: c.request}); got != c.want || err != nil {
			t.Errorf("got %q, %v", got, err)
		}
	}
}

func TestOnceResultsThatAreNotKept(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		for key, value := range map[string]any{"no JSON": math.Inf(1), "too large": strings.Repeat("x", 5<<20)} {
			if got, err := client.Once(t.Context(), c, key, returning(value), nil); got != value || err != nil {
				t.Errorf("%s: got %.20v, %v", key, got, err)
			}
			_, err := client.Once(t.Context(), c, key, returning(value), nil)
			wantCode(t, err, onced.CodeResponseNotKept)
		}
		_, _ = client.Once(t.Context(), c, "another type", returning("text"), nil)
		_, err := client.Once(t.Context(), c, "another type", returning(1), nil)
		wantCode(t, err, onced.CodeResponseNotKept)
	})
}

func TestOnceRefusesMistakes(t *testing.T) {
	memory, e := clienttest.NewMemoryClient(), &effect{}
	lookup := func(context.Context, client.Question) (int64, error) { return 1, nil }
	find, _ := client.RegisterLookup(t.Context(), memory, "billing/invoice", "eu", lookup)
	foreign, _ := client.RegisterLookup(t.Context(), clienttest.NewMemoryClient(), "billing/invoice", "eu", lookup)
	for want, options := range map[string]*client.OnceOptions[int64]{
		"export its fields":  {Request: struct{ amount int }{1}},
		"encoding Request":   {Request: math.NaN()},
		"use the same scope": {RegisteredLookup: find, Scope: "us", Timeout: time.Second},
		"another client":     {RegisteredLookup: foreign, Timeout: time.Second},
		"requires Timeout":   {RegisteredLookup: find},
	} {
		if _, err := client.Once(t.Context(), memory, "k", e.run, options); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	for _, key := range []string{"", "<nil>", "null"} {
		_, err := client.Once(t.Context(), memory, key, e.run, nil)
		wantCode(t, err, onced.CodeKeyInvalid)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := client.Once(canceled, memory, "k", e.run, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	e.expect(t, 0)
}

func TestZeroFromLookupSettlesNothing(t *testing.T) {
	type invoice struct{ Number int }
	memory := clienttest.NewMemoryClient()
	memory.StageUnknown("k", clienttest.Stage{})
	_, err := client.Once(t.Context(), memory, "k", returning(invoice{1}), &client.OnceOptions[invoice]{
		Timeout: time.Second, Lookup: func(context.Context, client.Question) (invoice, error) { return invoice{}, nil },
	})
	wantCode(t, err, onced.CodeOutcomeUnknown)
}

func TestRegisteredLookup(t *testing.T) {
	a := &alerts{}
	withNodes(t, func(t *testing.T, c *client.Client, n *network) {
		find, err := client.RegisterLookup(t.Context(), c, "billing/invoice", "eu", func(context.Context, client.Question) (int64, error) { return 7, nil })
		if err != nil {
			t.Fatal(err)
		}
		other := newClient(t, n)
		defer other.Close(context.Background()) // finish would wait for the network while c still polls.
		if _, err := client.RegisterLookup(t.Context(), other, "billing/invoice", "eu", func(context.Context, client.Question) (int64, error) { return 0, nil }); err == nil {
			t.Error("the name was registered twice")
		}
		e, key := &effect{err: io.EOF}, rand.Text() // OnUnknown remembers keys for the whole process.
		_, _ = client.Once(t.Context(), c, key, e.run, &client.OnceOptions[int64]{RegisteredLookup: find, Timeout: time.Minute})
		a.expect(t, "/"+key+"//1")
		time.Sleep(5 * time.Second)
		if got, err := client.Once(t.Context(), c, key, e.run, &client.OnceOptions[int64]{Scope: "eu"}); got != 7 || err != nil {
			t.Errorf("got %v, %v", got, err)
		}
		e.expect(t, 1)
	}, func(cfg *client.Config) { cfg.OnUnknown, cfg.Tenant = a.add, "acme" })
}

func TestCloseWaitsForOnce(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, n *network) {
		_, err := client.Once(t.Context(), c, "k", func(context.Context, client.Attempt) (int, error) {
			n.become(always(refuse))
			time.AfterFunc(time.Minute, func() { n.become(always(deliver)) })
			return 1, nil
		}, &client.OnceOptions[int]{Account: "acme"})
		wantCode(t, err, onced.CodeOutcomeUnknown)
		if err := c.Close(t.Context()); err != nil || recordOf(t, n.keeper, "").State != onced.StateCompleted {
			t.Errorf("got %v, %+v", err, recordOf(t, n.keeper, ""))
		}
	})
}
