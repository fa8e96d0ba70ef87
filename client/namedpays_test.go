package client_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
	"github.com/onced/onced/lab/testenv"
)

type cart struct{ Order, Card string }

// store is a service with a checkout, and its provider.
type store struct {
	failsAt string // "stock", "provider", "response", or "charge"; only in the first attempt with the card visa
	within  time.Duration

	paid    atomic.Bool
	charges sync.Map
	effects journal
}

func (s *store) options() client.OperationOptions[cart, string] {
	return client.OperationOptions[cart, string]{Pays: client.OperationPays[cart]{
		Order: func(c cart) []string { return []string{c.Order} }, Proof: true, Within: s.within,
		Lookup: func(ctx context.Context, order []string) (onced.OrderStatus, error) {
			if client.AccountOf(ctx) != "acme" || order[0] != "7" {
				return "", io.EOF
			}
			return map[bool]onced.OrderStatus{true: onced.OrderPaid, false: onced.OrderUnpaid}[s.paid.Load()], nil
		},
	}}
}

func (s *store) checkout(ctx context.Context, c cart) (string, error) {
	fault := func(at string, err error) script {
		if at != s.failsAt || c.Card != "visa" || !isFirstAttempt(ctx) {
			err = nil
		}
		return fails(err)
	}
	does := func(effect string) script {
		return func(context.Context) error { _, err := fmt.Fprint(&s.effects, effect, " "); return err }
	}
	pay := func(context.Context) error { s.paid.Store(true); s.charges.Store(c.Card, true); return nil }
	find := func(ctx context.Context, q client.Question) (int, error) {
		if _, ok := s.charges.Load(c.Card); ok && q.Account == "acme" && client.AccountOf(ctx) == "acme" {
			return 1, nil
		}
		return 0, client.ErrNotFound
	}
	err := inTurn(
		takes("stock", does("stock")), fault("stock", io.EOF),
		stepOf("charge", inTurn(fault("provider", client.ErrNotExecuted), does(c.Card), pay, fault("response", io.EOF)), client.StepOptions[int]{Pays: true, Lookup: find}),
		fault("charge", io.EOF), takes("order", does("order")),
	)(ctx)
	if onced.CodeOf(err) == onced.CodePaymentCanceled {
		err = inTurn(takes("free", does("free")), fails(fmt.Errorf("paying: %w", err)))(ctx)
	}
	return "done", err
}

func (s *store) expect(t *testing.T, want string) {
	t.Helper()
	if got := s.effects.String(); got != want {
		t.Errorf("the effects are %q, want %q", got, want)
	}
}

func TestNamedPayment(t *testing.T) {
	for name, c := range map[string]struct {
		failsAt                 string
		within                  time.Duration
		transfer                bool
		newKey, effects, replay string
	}{
		"before the charge":       {failsAt: "stock", effects: "stock visa order", replay: "done"},
		"in the charge":           {failsAt: "response", effects: "stock visa order", replay: "done"},
		"after the charge":        {failsAt: "charge", effects: "stock visa order", replay: "done"},
		"reload after the charge": {failsAt: "charge", newKey: "guard_already_done", effects: "stock visa order", replay: "done"},
		"reload after a refusal":  {failsAt: "provider", newKey: "done", effects: "stock free stock amex order", replay: isCanceled},
		"bank transfer":           {failsAt: "stock", transfer: true, effects: "stock free", replay: isCanceled},
		"too late":                {failsAt: "stock", within: time.Millisecond, effects: "stock free", replay: isCanceled},
	} {
		t.Run(name, func(t *testing.T) {
			withNodes(t, func(t *testing.T, k *client.Client, _ *network) {
				s := &store{failsAt: c.failsAt, within: c.within}
				op := register(t, k, s.checkout, s.options())
				expectCall(t, op, "k", cart{"7", "visa"}, isPending)
				s.paid.CompareAndSwap(false, c.transfer)
				if c.newKey != "" {
					expectCall(t, op, "new", cart{"7", "amex"}, c.newKey)
				}
				expectFate(t, k, "completed")
				expectCall(t, op, "k", cart{"7", "visa"}, c.replay)
				s.expect(t, c.effects)
			})
		})
	}
}

// TestNamedCanceledPayment retries an operation that has taken step a, and whose order was then paid.
func TestNamedCanceledPayment(t *testing.T) {
	a, second, pay := takes("a"), sleeps(time.Second), stepOf("pay", fails(client.ErrNotExecuted), client.StepOptions[int]{Pays: true})
	for name, c := range map[string]struct {
		later script
		want  string
	}{
		"returned":     {inTurn(a, pay), isCanceled},
		"caught":       {inTurn(a, ignoring(pay)), "done"},
		"errgroup":     {inGroup(pay, takes("b"), inTurn(second, a)), isCanceled},
		"early return": {inTurn(detached(inTurn(second, a)), pay), isCanceled},
		"skipped step": {pay, isPending},
	} {
		t.Run(name, func(t *testing.T) {
			withNodes(t, func(t *testing.T, k *client.Client, _ *network) {
				s := &store{}
				op := register(t, k, func(ctx context.Context, _ cart) (string, error) {
					if isFirstAttempt(ctx) {
						return "", inTurn(a, pay)(ctx)
					}
					return "done", c.later(ctx)
				}, s.options())
				expectCall(t, op, "k", cart{Order: "7"}, isPending)
				s.paid.Store(true)
				expectCall(t, op, "k", cart{Order: "7"}, c.want)
			})
		})
	}
}

func TestNamedPaymentMistakes(t *testing.T) {
	pays := client.StepOptions[int]{Pays: true}
	for name, c := range map[string]struct {
		fn   script
		want string
		logs int
	}{
		"not marked":   {takes("a"), "done", 1},
		"marked twice": {inTurn(stepOf("a", inTurn(), pays), stepOf("b", panics, pays)), isPending, 0},
		"with retry":   {stepOf("a", panics, client.StepOptions[int]{Pays: true, OnLapse: onced.Retry}), "pays again without proof", 0},
	} {
		t.Run(name, func(t *testing.T) {
			log, options := &journal{}, new(store).options()
			options.Logger = log.logger()
			op := register(t, clienttest.NewMemoryClient(), func(ctx context.Context, _ cart) (string, error) { return "done", c.fn(ctx) }, options)
			expectCall(t, op, "k", cart{}, "invalid_request")
			if expectCall(t, op, "k", cart{Order: "7"}, c.want); strings.Count(log.String(), "no step with Pays") != c.logs {
				t.Errorf("the log is %s", log)
			}
		})
	}
}

func TestNamedInMemory(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		began, visa := time.Now(), cart{"7", "visa"}
		for _, step := range []string{"", "charge"} {
			memory, s := clienttest.NewMemoryClient(), &store{}
			memory.StageUnknown("k", clienttest.Stage{Account: "acme", Step: step})
			expectCall(t, register(t, memory, s.checkout, s.options()), "k", visa, "done")
			s.expect(t, "stock visa order")
		}

		memory, s := clienttest.NewMemoryClient(), &store{failsAt: "stock"}
		op := register(t, memory, s.checkout, s.options())
		expectCall(t, op, "k", visa, isPending)
		expectCall(t, op, "new", visa, "guard_in_progress")
		memory.Resume()
		s.expect(t, "stock free")

		memory, s = clienttest.NewMemoryClient(), &store{failsAt: "stock"}
		op = register(t, memory, func(ctx context.Context, c cart) (string, error) {
			result, err := s.checkout(ctx, c)
			if r, _ := client.ReservationOf(ctx); r.Attempt == 2 { // after the undo
				err = io.EOF
			}
			s.paid.Store(true)
			return result, err
		}, s.options())
		for _, want := range []string{isPending, isPending, isCanceled} {
			expectCall(t, op, "k", visa, want)
		}

		memory, resumes := clienttest.NewMemoryClient(), 0
		failing := registerScripts(t, memory, inTurn(takes("a"), fails(io.EOF)), func(context.Context) error { resumes++; return io.EOF })
		for i := range 20 {
			expectCall(t, failing, fmt.Sprint("k", i), 1, isPending)
		}
		for range 3 {
			memory.Resume()
		}
		if resumes != 60 || time.Since(began) != 0 {
			t.Errorf("got %d resumes after %s, want 60 at once", resumes, time.Since(began))
		}
	})
}
