package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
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

func withSteps(o *client.Options) { o.Steps = true }

// effect is the function of a step. It counts its runs, takes some time, and then returns err.
type effect struct {
	runs  atomic.Int64
	takes time.Duration
	err   error
}

func (e *effect) run(context.Context, client.Attempt) (int64, error) {
	n := e.runs.Add(1)
	time.Sleep(e.takes)
	return n, e.err
}

func (e *effect) step(ctx context.Context, name string) error {
	_, err := client.Step(ctx, name, e.run, nil)
	return err
}

func (e *effect) expect(t *testing.T, want int64) {
	t.Helper()
	if got := e.runs.Load(); got != want {
		t.Errorf("the function ran %d times, want %d", got, want)
	}
}

// careless returns a handler that takes one step, and responds with a status even if the step fails.
func careless(e *effect, status int, headers ...string) *charge {
	return &charge{then: func(w http.ResponseWriter, r *http.Request) {
		_ = e.step(r.Context(), "charge")
		respondingWith(status, "of the handler", headers...).then(w, r)
	}}
}

func TestStoppedResponseIsNotSent(t *testing.T) {
	for name, handler := range map[string]func(*effect) *charge{
		"success":  func(e *effect) *charge { return careless(e, 201) },
		"marked":   func(e *effect) *charge { return careless(e, 500, "Onced-Outcome", "executed") },
		"released": func(e *effect) *charge { return careless(e, 429) },
		"events":   func(e *effect) *charge { return careless(e, 200, "Content-Type", "text/event-stream") },
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				memory, e, a := clienttest.NewMemoryClient(), &effect{err: io.EOF}, &alerts{}
				h := protect(memory, handler(e), withSteps, func(o *client.Options) { o.OnUnknown = a.add })
				for range 3 {
					if w := expect(t, h, 409, "outcome_unknown"); strings.Contains(w.Body.String(), "token") || w.Header().Get("Onced-Outcome") != "unknown" {
						t.Errorf("got %v %s", w.Header(), w.Body)
					}
				}
				if rec := recordOf(t, memory, ""); !rec.Unfinished || !strings.Contains(rec.UnknownReason, `"charge"`) {
					t.Errorf("got %+v", rec)
				}
				e.expect(t, 1)
				a.expect(t, "acme/k/charge/1")
			})
		})
	}
}

func TestRejectionAfterStep(t *testing.T) {
	memory, e := clienttest.NewMemoryClient(), &effect{}
	expect(t, protect(memory, respondingWith(429, ""), withSteps), 429)
	expect(t, protect(memory, careless(e, 429), withSteps), 504, "outcome_unknown", `"same_key"`)
	expect(t, protect(memory, respondingWith(429, ""), withSteps), 504, "outcome_unknown", `"same_key"`)
	expect(t, protect(memory, careless(e, 201), withSteps), 201)
	e.expect(t, 1)
}

// TestSkippedStepPreventsSuccess uses a retry that takes another branch, and so does not notice the unknown step.
func TestSkippedStepPreventsSuccess(t *testing.T) {
	memory := clienttest.NewMemoryClient()
	expect(t, protect(memory, careless(&effect{err: io.EOF}, 201), withSteps), 409)
	expect(t, protect(memory, respondingWith(201, ""), withSteps), 504, "outcome_unknown")
	if rec := recordOf(t, memory, ""); !rec.Unfinished {
		t.Errorf("got %+v", rec)
	}
}

// TestAnotherRequestDoesNotResume uses requests that differ only in a prefix, which the fingerprint does not cover.
func TestAnotherRequestDoesNotResume(t *testing.T) {
	handler := careless(&effect{}, 500)
	h := protect(clienttest.NewMemoryClient(), handler, withSteps)
	for _, c := range []struct {
		prefix string
		status int
	}{{"/eu", 500}, {"/us", 409}, {"", 409}, {"/eu", 500}} {
		r := chargeRequest(t.Context(), "k", "{}")
		r.RequestURI = c.prefix + r.RequestURI
		if w := do(h, r); w.Code != c.status {
			t.Errorf("%s: got %d %s", c.prefix, w.Code, w.Body)
		}
	}
	expectRuns(t, handler, 2)
}

func TestOperationWaitsForItsSteps(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		slow, late := &effect{takes: 5 * time.Minute}, &effect{}
		var ctx context.Context
		expect(t, protect(c, &charge{then: func(_ http.ResponseWriter, r *http.Request) {
			ctx = context.WithoutCancel(r.Context())
			for i := range 3 {
				go slow.step(ctx, fmt.Sprint("item ", i))
			}
			time.Sleep(time.Second)
		}}, withSteps), 200)
		if err := late.step(ctx, "late"); err == nil || !strings.Contains(err.Error(), "has ended") {
			t.Errorf("got %v", err)
		}
		slow.expect(t, 3)
		late.expect(t, 0)
	})
}

// TestReplacedAttemptStops lets a handler ignore its timeout, so that a retry takes over.
func TestReplacedAttemptStops(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		stock, receipt := &effect{}, &effect{}
		handler := func(pause time.Duration, status int) http.Handler {
			return protect(c, &charge{then: func(w http.ResponseWriter, r *http.Request) {
				ctx := context.WithoutCancel(r.Context())
				_ = stock.step(ctx, "stock")
				if time.Sleep(pause); status == 201 {
					_ = receipt.step(ctx, "receipt")
				}
				w.WriteHeader(status)
			}}, withSteps, func(o *client.Options) { o.Timeout = time.Second })
		}
		var first sync.WaitGroup
		first.Go(func() { expect(t, handler(time.Hour, 201), 409, "outcome_unknown", `"same_key"`) })
		first.Go(func() {
			time.Sleep(time.Minute)
			expect(t, handler(2*time.Hour, 200), 504, "outcome_unknown", `"same_key"`) // It does not reserve again.
		})
		time.Sleep(2 * time.Minute)
		expect(t, handler(0, 500), 500)
		first.Wait()
		receipt.expect(t, 0)
		expect(t, handler(0, 201), 201)
		stock.expect(t, 1)
		receipt.expect(t, 1)
	})
}

// TestStepOfReplacedAttemptEnds verifies that a step that has lost its record does not keep reserving it.
func TestStepOfReplacedAttemptEnds(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, n *network) {
		restore, began := n.keeper.Save(), time.Now()
		_, err := client.Once(t.Context(), c, "k", func(ctx context.Context, _ client.Attempt) (int, error) {
			return client.Step(ctx, "charge", func(context.Context, client.Attempt) (int, error) { restore(); return 1, nil }, nil)
		}, &client.OnceOptions[int]{Steps: true})
		if wantCode(t, err, onced.CodeOutcomeUnknown); time.Since(began) > time.Second {
			t.Errorf("the call took %s", time.Since(began))
		}
	})
}

func TestStepDuringOutage(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, n *network) {
		charges, receipt := &effect{takes: time.Second}, &effect{}
		h := protect(c, &charge{then: func(_ http.ResponseWriter, r *http.Request) {
			_, _ = charges.step(r.Context(), "charge"), receipt.step(r.Context(), "receipt")
		}}, withSteps)
		time.AfterFunc(time.Second/2, func() { n.become(always(refuse)) })
		time.AfterFunc(time.Minute, func() { n.become(always(deliver)) })
		expect(t, h, 409, "outcome_unknown", `"same_key"`)
		receipt.expect(t, 0)
		time.Sleep(time.Minute) // The result of the charge is stored in the background.
		expect(t, h, 200)
		charges.expect(t, 1)
		receipt.expect(t, 1)
	})
}

func TestPanicInStep(t *testing.T) {
	memory, e := clienttest.NewMemoryClient(), &effect{}
	expect(t, protect(memory, &charge{then: func(_ http.ResponseWriter, r *http.Request) {
		defer func() { _ = recover() }()
		_, _ = client.Step(r.Context(), "charge", func(context.Context, client.Attempt) (int, error) { panic("oops") }, nil)
	}}, withSteps), 409, "outcome_unknown")
	expect(t, protect(memory, careless(e, 201), withSteps), 409, "outcome_unknown")
	e.expect(t, 0)
}

func TestStepsRequireTheOption(t *testing.T) {
	memory, e := clienttest.NewMemoryClient(), &effect{}
	_, err := client.Once(t.Context(), memory, "outer", func(ctx context.Context, _ client.Attempt) (int, error) {
		return client.Once(ctx, memory, "inner", func(ctx context.Context, _ client.Attempt) (int, error) { return 0, e.step(ctx, "charge") }, nil)
	}, &client.OnceOptions[int]{Steps: true})
	if err == nil || !strings.Contains(err.Error(), "set the option Steps") {
		t.Errorf("got %v", err)
	}
	// The outer middleware would run a handler again that has not declared steps.
	inner := respondingWith(201, "")
	expect(t, protect(memory, &charge{then: protect(memory, inner).ServeHTTP}, withSteps), 503)
	expectRuns(t, inner, 0)
	e.expect(t, 0)
}

func TestStepsWithoutKey(t *testing.T) {
	keys := map[string]bool{}
	h := protect(clienttest.NewMemoryClient(), &charge{then: func(_ http.ResponseWriter, r *http.Request) {
		key, _ := client.Step(r.Context(), "charge", func(_ context.Context, a client.Attempt) (string, error) { return a.Key, nil }, nil)
		keys[key] = true
	}}, withSteps, func(o *client.Options) { o.Optional = true })
	do(h, chargeRequest(t.Context(), "", "{}"))
	do(h, chargeRequest(t.Context(), "", "{}"))
	if len(keys) != 2 {
		t.Errorf("the step got the keys %v", keys)
	}
}

func TestStepTimeout(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		result, err := client.Once(t.Context(), c, "k", func(ctx context.Context, _ client.Attempt) (bool, error) {
			return client.Step(ctx, "charge", func(ctx context.Context, _ client.Attempt) (bool, error) {
				time.Sleep(time.Hour)
				return errors.Is(ctx.Err(), context.DeadlineExceeded), nil
			}, &client.StepOptions[bool]{Timeout: time.Second})
		}, &client.OnceOptions[bool]{Steps: true})
		if rec, _ := c.Get(t.Context(), onced.GetRequest{ID: onced.ID{Key: "k"}}); !result || err != nil || rec.Attempts != nil {
			t.Errorf("got %v, %v, and the attempts %+v", result, err, rec.Attempts)
		}
	})
}
