package client_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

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
