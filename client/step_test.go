package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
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

func TestLostResponse(t *testing.T) {
	provider := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer provider.Close()
	response, err := provider.Client().Get(provider.URL)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	testLostResult(t, response, "could not be encoded")
}

func TestLostLargeResult(t *testing.T) {
	testLostResult(t, strings.Repeat("x", 1_200_000), "too large")
}

// testLostResult interrupts operations in and after a step that returns value.
func testLostResult[T comparable](t *testing.T, value T, cause string) {
	for name, c := range map[string]struct {
		inStep, afterStep error
		call              string
	}{"healthy": {call: "true"}, "in the step": {io.EOF, nil, isPending}, "after the step": {nil, io.EOF, isPending}} {
		t.Run(name, func(t *testing.T) {
			withNodes(t, func(t *testing.T, k *client.Client, _ *network) {
				client.ForgetWarnings()
				log, charges := &journal{}, &journal{}
				op := register(t, k, func(ctx context.Context, _ int) (string, error) {
					got, err := client.Step(ctx, "charge", func(_ context.Context, a client.Attempt) (T, error) {
						fmt.Fprintln(charges, client.Question{Key: a.Key, Account: "acme", Scope: "eu"})
						return value, c.inStep
					}, &client.StepOptions[T]{Lookup: func(ctx context.Context, q client.Question) (T, error) {
						if q.Attempt = 0; !strings.Contains(charges.String(), fmt.Sprint(q)) || client.AccountOf(ctx) != "acme" {
							t.Errorf("the question is %v, want one of %s", q, charges)
						}
						return value, nil
					}})
					if err == nil && isFirstAttempt(ctx) {
						err = c.afterStep
					}
					return fmt.Sprint(got == value), err
				}, client.OperationOptions[int, string]{Scope: "eu", Logger: log.logger()})
				for _, key := range []string{"k", "other"} {
					expectCall(t, op, key, 1, c.call)
					time.Sleep(5 * time.Second)
					if c.inStep != nil && cause != "too large" { // A value without JSON does not prove that the step has happened.
						expectCall(t, op, key, 1, isPending)
						continue
					}
					expectCall(t, op, key, 1, "true")
				}
				if strings.Count(charges.String(), "acme") != 2 {
					t.Errorf("two orders have the charges %s", charges)
				}
				if text := log.String(); name == "healthy" && (strings.Contains(text, "\n") || !strings.Contains(text, "step=charge") || !strings.Contains(text, cause)) {
					t.Errorf("the log is %q, want one warning", text)
				}
			})
		})
	}
}

// losesResult returns a step whose result has no JSON. lookup can be nil.
func losesResult(e *effect, lookup func(context.Context, client.Question) (any, error)) script {
	return func(ctx context.Context) error {
		_, err := client.Step(ctx, "charge", func(context.Context, client.Attempt) (any, error) {
			e.runs.Add(1)
			return func() {}, nil
		}, &client.StepOptions[any]{Lookup: lookup})
		return err
	}
}

func TestLostResultIsNotFound(t *testing.T) {
	for name, failure := range map[string]script{"not found": fails(client.ErrNotFound), "not executed": fails(client.ErrNotExecuted), "empty": inTurn(), "panic": panics, "hang": hangs} {
		t.Run(name, func(t *testing.T) {
			withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
				var repaired atomic.Bool
				e := &effect{}
				charge := losesResult(e, func(ctx context.Context, _ client.Question) (any, error) {
					if repaired.Load() {
						return "ch_1", nil
					}
					return nil, failure(ctx)
				})
				op := registerScripts(t, c, inTurn(charge, fails(io.EOF)), inTurn(ignoring(charge), ignoring(takes("ship"))))
				expectCall(t, op, "k", 1, isPending)
				expectCall(t, op, "k", 1, isPending)
				expectFate(t, c, `[charge] stopped=: step "charge" is done, but its result was not kept`)
				repaired.Store(true)
				expectCall(t, op, "k", 1, "done")
				e.expect(t, 1)
			})
		})
	}
}

func TestLostResultWithoutName(t *testing.T) {
	memory, e := clienttest.NewMemoryClient(), &effect{}
	handler := func(k onced.Keeper, found any, status int) http.Handler {
		return protect(k, &charge{then: func(w http.ResponseWriter, r *http.Request) {
			_ = losesResult(e, func(context.Context, client.Question) (any, error) { return found, nil })(r.Context())
			w.WriteHeader(status)
		}}, withSteps, func(o *client.Options) { o.Timeout, o.Logger = time.Minute, new(journal).logger() })
	}
	expect(t, handler(memory, nil, 500), 500)
	expect(t, handler(memory, nil, 201), 409, `"same_key"`)
	expect(t, handler(memory, &http.Response{StatusCode: http.StatusNotFound}, 201), 409, `"same_key"`)
	expect(t, handler(erasing{memory}, "ch_1", 201), 409, `"stop"`)
	expect(t, handler(memory, "ch_1", 201), 201)
	e.expect(t, 1)
}

// erasing replays each result as erased.
type erasing struct{ *clienttest.MemoryClient }

func (e erasing) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	granted, err := e.MemoryClient.Reserve(ctx, r)
	if granted.Replayed {
		granted.Record.Response = granted.Record.Response.Erased()
	}
	return granted, err
}

func TestLostResultFromOperator(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, n *network) {
		e := &effect{}
		expectCall(t, registerScripts(t, c, inTurn(losesResult(e, nil), fails(io.EOF)), losesResult(e, nil)), "k", 1, isPending)
		expectFate(t, c, `stopped=: step "charge" is done, but its result was not kept`)
		history, _ := n.keeper.KeyHistory(t.Context(), keyOf("k"))
		_, err := c.Resolve(t.Context(), onced.ResolveRequest{ID: history.Steps[0].Record.ID, Response: &onced.Response{Status: 200, Body: []byte("1")}, Reason: "checked"})
		wantCode(t, err, "")
		expectFate(t, c, "completed")
		e.expect(t, 1)
	})
}
