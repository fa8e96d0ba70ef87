package client_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

type intOptions = client.OnceOptions[int]

type work func(context.Context) error

func (w work) run(ctx context.Context, _ client.Attempt) (int, error) { return 1, w(ctx) }

func (w work) onceIn(ctx context.Context, keeper onced.Keeper, key string, o intOptions) error {
	_, err := client.Once(ctx, keeper, key, w.run, &o)
	return err
}

func (w work) once(ctx context.Context) error {
	return w.onceIn(ctx, clienttest.NewMemoryClient(), "k", intOptions{})
}

func (w work) withSteps(ctx context.Context) error {
	return w.onceIn(ctx, clienttest.NewMemoryClient(), "k", intOptions{Steps: true})
}

func (w work) step(name string) work {
	return func(ctx context.Context) error {
		_, err := client.Step(ctx, name, w.run, nil)
		return err
	}
}

func (w work) named(t *testing.T, keeper onced.Keeper, account string) work {
	o, err := client.RegisterOperation(t.Context(), keeper, "work", func(ctx context.Context, _ int) (int, error) { return 1, w(ctx) },
		client.OperationOptions[int, int]{Timeout: time.Minute, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return func(ctx context.Context) error {
		_, err := o.Call(ctx, account, "named", 1)
		return err
	}
}

func (w work) inGoroutine(ctx context.Context) error {
	done := make(chan error)
	go func() { done <- w(ctx) }()
	return <-done
}

func (w work) withoutContext(context.Context) error { return w(context.Background()) }

var doesNothing work = func(context.Context) error { return client.ErrNotExecuted }

var conflicts work = func(ctx context.Context) error {
	memory := clienttest.NewMemoryClient()
	succeeds := work(func(context.Context) error { return nil })
	return errors.Join(succeeds.onceIn(ctx, memory, "k", intOptions{}), succeeds.onceIn(ctx, memory, "k", intOptions{Request: 2}))
}

func TestInnerErrorDoesNotRepeatWork(t *testing.T) {
	for name, inner := range map[string]work{
		"once":              doesNothing.once,
		"wrapped":           func(ctx context.Context) error { return fmt.Errorf("receipt: %w", errors.Join(doesNothing.once(ctx))) },
		"goroutine":         work(doesNothing.once).inGoroutine,
		"other context":     work(doesNothing.once).withoutContext,
		"steps":             doesNothing.step("a").withSteps,
		"named":             doesNothing.named(t, clienttest.NewMemoryClient(), "ann"),
		"not found":         work(func(context.Context) error { return client.ErrNotFound }).once,
		"conflict":          conflicts,
		"unlinked conflict": work(conflicts.withoutContext).inGoroutine,
		"unlinked late key": func(context.Context) error { return onced.Problemf(onced.CodeKeyExpired, "it has no record") },
	} {
		t.Run(name, func(t *testing.T) {
			ctx, memory, charges := t.Context(), clienttest.NewMemoryClient(), 0
			pay := work(func(ctx context.Context) error { charges++; return inner(ctx) })
			checkout := pay.step("charge").named(t, memory, "ann")
			lookup := func(ctx context.Context, _ client.Question) (int, error) { return 0, inner(ctx) }
			memory.StageUnknown("lookup", clienttest.Stage{})
			for range 2 {
				for _, err := range []error{
					pay.onceIn(ctx, memory, "once", intOptions{}),
					pay.step("charge").onceIn(ctx, memory, "step", intOptions{Steps: true}),
				} {
					if onced.AsProblem(err).Advice() != onced.RetryStop || errors.Is(err, client.ErrNotExecuted) {
						t.Errorf("got %v, want the advice to stop", err)
					}
				}
				wantCode(t, inner.withSteps(ctx), onced.CodeOutcomeUnknown)
				wantCode(t, checkout(ctx), onced.CodePending)
				wantCode(t, pay.onceIn(ctx, memory, "lookup", intOptions{Lookup: lookup, Timeout: time.Minute}), onced.CodeOutcomeUnknown)
				memory.Resume()
			}
			if charges != 3 {
				t.Errorf("three operations charged %d times", charges)
			}
		})
	}
}

func TestOwnErrorIsUnchanged(t *testing.T) {
	for name, call := range map[string]work{
		"once":  doesNothing.once,
		"step":  doesNothing.step("a").withSteps,
		"named": doesNothing.named(t, clienttest.NewMemoryClient(), "ann"),
		"after an inner call": work(func(ctx context.Context) error {
			if err := doesNothing.once(ctx); !errors.Is(err, client.ErrNotExecuted) {
				return err
			}
			return client.ErrNotExecuted
		}).once,
	} {
		if err := call(t.Context()); err != client.ErrNotExecuted {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestStepDoesNotReleaseStepAroundIt(t *testing.T) {
	inner := doesNothing.step("inner")
	withOperationContext := func(ctx context.Context) error {
		return work(func(context.Context) error { return inner(ctx) }).step("outer")(ctx)
	}
	for _, w := range []work{inner.step("outer"), withOperationContext} {
		wantCode(t, w.withSteps(t.Context()), onced.CodeOutcomeUnknown)
	}
}

func TestHandlerDoesNotPassOnInnerError(t *testing.T) {
	status := func(w http.ResponseWriter, err error) { w.WriteHeader(onced.CodeOf(err).Info().Status) }
	paid := func(ctx context.Context) error {
		memory := clienttest.NewMemoryClient()
		_, _ = payOnce(ctx, memory, "first", succeed)
		_, err := payOnce(ctx, memory, "second", succeed)
		return err
	}
	for name, c := range map[string]struct {
		inner   work
		respond func(http.ResponseWriter, error)
	}{
		"conflict":       {conflicts, status},
		"no account":     {doesNothing.named(t, clienttest.NewMemoryClient(), ""), status},
		"other context":  {conflicts.withoutContext, client.WriteError},
		"unlinked guard": {work(work(paid).withoutContext).inGoroutine, client.WriteError},
		"guard":          {paid, client.WriteError},
		"not executed":   {doesNothing.once, func(w http.ResponseWriter, _ error) { w.WriteHeader(429) }},
	} {
		t.Run(name, func(t *testing.T) {
			handler := &charge{then: func(w http.ResponseWriter, r *http.Request) { c.respond(w, c.inner(r.Context())) }}
			h := protect(clienttest.NewMemoryClient(), handler)
			expect(t, h, 504, `"stop"`)
			expect(t, h, 409, "outcome_unknown")
			expectRuns(t, handler, 1)
		})
	}
}

func TestInnerRefusalIsNoDecline(t *testing.T) {
	inner := clienttest.NewMemoryClient()
	check := func() error {
		for status, want := range map[int]int{400: 504, 409: 504, 429: 504, 402: 402, 201: 201} {
			handler := &charge{then: func(w http.ResponseWriter, r *http.Request) {
				_, _ = payOnce(r.Context(), inner, "second", succeed)
				w.WriteHeader(status)
			}}
			send(t, muxOf(protect(clienttest.NewMemoryClient(), handler, oncePerOrder), payPattern), payOrder7, "k", want)
		}
		return nil
	}
	_, _ = payOnce(t.Context(), inner, "first", check) // The guard advises to wait.
	_ = check()
}

func TestInnerCallWithOwnKey(t *testing.T) {
	var log strings.Builder
	memory := clienttest.NewMemoryClient()
	handler := &charge{then: func(w http.ResponseWriter, r *http.Request) {
		client.WriteError(w, doesNothing.onceIn(r.Context(), memory, "k", intOptions{Account: "acme"}))
	}}
	h := protect(memory, handler, func(o *client.Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	send(t, h, payOrder7, "k", 504)
	if !strings.Contains(log.String(), "its own request") {
		t.Errorf("got the log %q", &log)
	}
}
