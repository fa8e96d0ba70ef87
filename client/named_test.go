package client_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/big"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

const stepLimit = 3 * time.Second

// journal collects text from several goroutines.
type journal struct {
	mu   sync.Mutex
	text string
}

func (j *journal) Write(p []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.text += string(p)
	return len(p), nil
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return strings.TrimSpace(j.text)
}

func (j *journal) logger() *slog.Logger { return slog.New(slog.NewTextHandler(j, nil)) }

func register[In any](t *testing.T, k onced.Keeper, fn func(context.Context, In) (string, error), o client.OperationOptions[In, string]) *client.Operation[In, string] {
	t.Helper()
	o.Timeout, o.Logger = cmp.Or(o.Timeout, stepLimit), cmp.Or(o.Logger, new(journal).logger())
	op, err := client.RegisterOperation(t.Context(), k, "shop/checkout", fn, o)
	if err != nil {
		t.Fatal(err)
	}
	return op
}

// script is the function of a named operation that ignores its input.
type script func(context.Context) error

// registerScripts runs first in the first attempt, and later in all others.
func registerScripts(t *testing.T, k onced.Keeper, first, later script) *client.Operation[int, string] {
	return register(t, k, func(ctx context.Context, _ int) (string, error) {
		if isFirstAttempt(ctx) {
			return "done", first(ctx)
		}
		return "done", later(ctx)
	}, client.OperationOptions[int, string]{})
}

func isFirstAttempt(ctx context.Context) bool {
	r, _ := client.ReservationOf(ctx)
	return r.Attempt == 1
}

func stepOf(name string, body script, o client.StepOptions[int]) script {
	return func(ctx context.Context) error {
		_, err := client.Step(ctx, name, func(ctx context.Context, _ client.Attempt) (int, error) { return 1, body(ctx) }, &o)
		return err
	}
}

func takes(name string, body ...script) script {
	return stepOf(name, inTurn(body...), client.StepOptions[int]{})
}
func fails(err error) script          { return func(context.Context) error { return err } }
func sleeps(d time.Duration) script   { return func(context.Context) error { time.Sleep(d); return nil } }
func ignoring(s script) script        { return func(ctx context.Context) error { _ = s(ctx); return nil } }
func panics(context.Context) error    { panic("oops") }
func exits(context.Context) error     { runtime.Goexit(); return nil }
func hangs(ctx context.Context) error { <-ctx.Done(); return nil }

func inTurn(scripts ...script) script {
	return func(ctx context.Context) (err error) {
		for i := 0; i < len(scripts) && err == nil; i++ {
			err = scripts[i](ctx)
		}
		return err
	}
}

// inGroup runs scripts as an errgroup does.
func inGroup(scripts ...script) script {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		var group sync.WaitGroup
		for _, s := range scripts {
			group.Go(func() {
				if err := s(ctx); err != nil {
					cancel(err)
				}
			})
		}
		group.Wait()
		return context.Cause(ctx)
	}
}

func detached(s script) script { return func(ctx context.Context) error { go s(ctx); return nil } }

func paysSellers(ctx context.Context) (err error) {
	for i := 0; i < 100 && err == nil; i++ {
		err = takes(fmt.Sprint("seller ", i))(ctx)
	}
	return err
}

func rendersLargeResult(onLapse onced.OnLapse) script {
	return func(ctx context.Context) error {
		_, err := client.Step(ctx, "render", func(context.Context, client.Attempt) (string, error) {
			return strings.Repeat("x", 1_200_000), nil
		}, &client.StepOptions[string]{OnLapse: onLapse})
		return err
	}
}

// verdictOf returns the code and the advice of a problem, or the text of any other error.
func verdictOf(result string, err error) string {
	if p, ok := errors.AsType[*onced.Problem](err); ok {
		return fmt.Sprint(p.Code, " ", p.Advice())
	} else if err != nil {
		return err.Error()
	}
	return result
}

const (
	isPending  = "operation_pending same_key"
	isStopped  = "operation_pending stop"
	isCanceled = "payment_canceled stop"
)

func expectCall[In any](t *testing.T, op *client.Operation[In, string], key string, input In, want string) {
	t.Helper()
	if result, err := op.Call(t.Context(), "acme", key, input); !strings.Contains(verdictOf(result, err), want) {
		t.Errorf("got %q (%v), want %q", verdictOf(result, err), err, want)
	}
}

// expectFate checks what becomes of the key k without a retry.
func expectFate(t *testing.T, k onced.Keeper, want string) {
	t.Helper()
	if strings.Contains(want, "stopped=code") { // It is passed on first. Polling for all that time would be slow.
		time.Sleep(5 * time.Second)
		wantCode(t, k.(*client.Client).Close(t.Context()), "")
		time.Sleep(30 * time.Minute)
	}
	time.Sleep(time.Minute)
	synctest.Wait() // A resume can begin at the same instant.
	r := recordOf(t, k, "")
	got := fmt.Sprint(r.State, r.Steps)
	if r.Operation != nil {
		got += fmt.Sprintf(" stopped=%s: %s", r.Operation.Stopped, r.UnknownReason)
	}
	if !strings.Contains(got, want) {
		t.Errorf("the record is %q, want %q", got, want)
	}
}

func TestNamedEndings(t *testing.T) {
	a, b, fail, second := takes("a"), takes("b"), fails(io.EOF), sleeps(time.Second)
	retry := client.StepOptions[int]{OnLapse: onced.Retry}
	refused, branch := takes("a", second, fails(client.ErrNotExecuted)), inTurn(sleeps(time.Millisecond), takes("b", second, second), takes("c"))
	const skipped = `[a] stopped=code: the function has skipped step "a"`
	for name, c := range map[string]struct {
		first, later script
		call, fate   string
	}{
		"error before a step":             {fail, a, "EOF", "absent"},
		"panic before a step":             {panics, a, "panic: oops", "absent"},
		"hang before a step":              {hangs, a, isPending, "completed [a]"},
		"error of a resume before a step": {hangs, fail, isPending, "stopped=: its function failed before its first step"},
		"error after a step":              {inTurn(a, fail), inTurn(a, b), isPending, "completed [a b]"},
		"not executed":                    {takes("a", fails(client.ErrNotExecuted)), a, isPending, "completed [a]"},
		"panic of each attempt":           {inTurn(a, panics), panics, isPending, "stopped=: the function failed"},
		"Goexit of each attempt":          {inTurn(a, exits), exits, isPending, "stopped=: the function failed"},
		"panic of a parallel step":        {inGroup(stepOf("a", panics, retry)), a, isPending, "completed [a]"},
		"ignored unknown step":            {ignoring(takes("a", fail)), a, isStopped, "stopped=step"},
		"sum above the timeout":           {inTurn(takes("a", second, second), takes("b", second, second)), fail, "done", "completed [a b]"},
		"longer timeout of a step":        {stepOf("a", sleeps(8*time.Second), client.StepOptions[int]{Timeout: time.Minute}), fail, "done", "completed"},
		"late result":                     {inTurn(takes("a", sleeps(8*time.Second)), takes("late")), inTurn(takes("a", fail), b), isPending, "completed [a b]"},
		"step that is not awaited":        {inTurn(detached(takes("a", second, second)), second), fail, "done", "completed [a]"},
		"renamed step":                    {inTurn(a, fail), b, isPending, skipped},
		"removed step":                    {inTurn(a, fail), inTurn(), isPending, skipped},
		"inserted step":                   {inTurn(a, fail), inTurn(ignoring(b), a), isPending, skipped},
		"slow branch":                     {inTurn(a, fail), inGroup(b, inTurn(second, a)), isPending, "completed [a b]"},
		"failing branch":                  {inTurn(a, fail), inGroup(b, inTurn(second, fail, a)), isPending, "[a] stopped=:"},
		"hanging branch":                  {inTurn(ignoring(stepOf("c", fail, retry)), a, fail), inGroup(b, inTurn(stepOf("c", sleeps(8*time.Second), retry), a)), isPending, "completed [c a b]"},
		"too many steps":                  {paysSellers, paysSellers, isPending, `stopped=code: step "seller 64"`},
		"large result with retry":         {inTurn(rendersLargeResult(onced.Retry), fail), rendersLargeResult(onced.Retry), isPending, "completed"},
		"large result":                    {inTurn(rendersLargeResult(onced.Hold), fail), rendersLargeResult(onced.Hold), isPending, `stopped=code: step "render"`},
		"passed step":                     {inTurn(ignoring(takes("a", fails(client.ErrNotExecuted))), b, fail), a, isPending, `stopped=code: the function needs step "a"`},
		"nested step":                     {takes("a", b), a, isStopped, "[a] stopped=step"},
		"Pays without an order":           {stepOf("a", fail, client.StepOptions[int]{Pays: true}), a, "requires a named operation with the option Pays", "absent"},
		"pending inner call":              {fails(onced.Problemf(onced.CodePending, "inner")), a, isPending, "completed [a]"},
		"refusal beside a branch":         {inTurn(inGroup(ignoring(refused), branch), fail), inGroup(a, branch), isPending, "completed [a b c]"},
		"caught parallel refusals":        {inTurn(inGroup(ignoring(refused), ignoring(takes("b", second, fails(client.ErrNotExecuted)))), takes("c")), fail, "done", "completed"},
		"canceled inner call":             {inTurn(a, fails(onced.Problemf(onced.CodePaymentCanceled, "inner"))), a, isPending, "completed"},
	} {
		t.Run(name, func(t *testing.T) {
			withNodes(t, func(t *testing.T, k *client.Client, _ *network) {
				expectCall(t, registerScripts(t, k, c.first, c.later), "k", 1, c.call)
				expectFate(t, k, c.fate)
			})
		})
	}
}

// TestNamedReleaseDuringReserve cancels two steps while their reserves are in flight.
func TestNamedReleaseDuringReserve(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		both := inGroup(takes("a"), takes("b"))
		expectCall(t, registerScripts(t, slowSteps{c}, inGroup(both, inTurn(sleeps(time.Millisecond), fails(io.EOF))), both), "k", 1, isPending)
		expectFate(t, c, "completed [a b]")
	})
}

type slowSteps struct{ *client.Client }

func (s slowSteps) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	if r.Step != nil {
		time.Sleep(map[string]time.Duration{"a": 10, "b": 900}[r.Step.Name] * time.Millisecond)
	}
	return s.Client.Reserve(ctx, r)
}

func TestNamedReasonsOmitErrors(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		var step onced.Record
		fail := fails(errors.New("card 4242"))
		note := func(ctx context.Context) error { step, _ = client.ReservationOf(ctx); return nil }
		for i, s := range []script{inTurn(takes("a"), fail), takes("a", note, fail)} {
			op := fmt.Sprint("k", i)
			checkout, _ := client.RegisterOperation(t.Context(), c, op, func(ctx context.Context, _ int) (string, error) { return "", s(ctx) },
				client.OperationOptions[int, string]{Timeout: stepLimit, Logger: new(journal).logger()})
			expectCall(t, checkout, op, 1, "operation_pending")
		}
		for _, id := range []onced.ID{keyOf("k0"), keyOf("k1"), step.ID} {
			if r, err := c.Get(t.Context(), onced.GetRequest{ID: id}); r.UnknownReason == "" || strings.Contains(r.UnknownReason, "4242") {
				t.Errorf("%s has the reason %q (%v)", id.Key, r.UnknownReason, err)
			}
		}
	})
}

func TestNamedOutage(t *testing.T) {
	slow := sleeps(2 * time.Second)
	found := client.StepOptions[int]{Lookup: func(context.Context, client.Question) (int, error) { return 1, nil }}
	for name, first := range map[string]script{
		"in a step": stepOf("a", slow, found), "before a step": inTurn(slow, takes("a")),
		"before the result": inTurn(takes("a"), slow), "before the release": inTurn(slow, fails(io.EOF)),
	} {
		t.Run(name, func(t *testing.T) {
			withNodes(t, func(t *testing.T, c *client.Client, n *network) {
				time.AfterFunc(time.Second, func() { n.become(always(refuse)) })
				time.AfterFunc(21*time.Second, func() { n.become(always(deliver)) })
				expectCall(t, registerScripts(t, c, first, stepOf("a", inTurn(), found)), "k", 1, isPending)
				expectFate(t, c, "completed [a]")
			})
		})
	}
}

func TestNamedCallerLeaves(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		op := registerScripts(t, c, inTurn(takes("a", sleeps(2*time.Second)), takes("b")), fails(io.EOF))
		_, err := op.Call(within(t, time.Second), "acme", "k", 1)
		if wantCode(t, err, onced.CodePending); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v lacks its cause", err)
		}
		expectCall(t, op, "k", 1, "done") // It waits.
		expectCall(t, op, "k", 2, "idempotency_conflict")
	})
}

func TestNamedPendingDoesNotReleaseOuterKey(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		_, err := registerScripts(t, c, takes("a", fails(client.ErrNotExecuted)), takes("a")).Call(t.Context(), "acme", "k", 1)
		if wantCode(t, err, onced.CodePending); errors.Is(err, client.ErrNotExecuted) {
			t.Errorf("%v says that nothing will happen", err)
		}
	})
}

// abandon leaves a call as a process does that is killed after its reserve.
func abandon(t *testing.T, k onced.Keeper, key, input string) {
	t.Helper()
	_, err := k.Reserve(t.Context(), onced.ReserveRequest{
		ID: keyOf(key), Steps: true, Timeout: stepLimit, Lease: time.Second, Operation: &onced.Call{Name: "shop/checkout", Account: "acme", Input: input},
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestNamedResumeAfterCrashes(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		for range 5 {
			abandon(t, c, "k", "1")
			time.Sleep(2 * time.Second)
		}
		expectCall(t, registerScripts(t, c, nil, takes("a")), "k", 1, isStopped)
		expectFate(t, c, "stopped=crashes")
		_, err := c.Resolve(t.Context(), onced.ResolveRequest{ID: keyOf("k"), Resume: true, Reason: "fixed"})
		wantCode(t, err, "")
		expectFate(t, c, "completed [a]")
	}, func(c *client.Config) { c.Tenant = "other" })
}

func TestNamedResumesAreLimited(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, n *network) {
		for i := range 40 {
			abandon(t, c, fmt.Sprint("k", i), "1")
		}
		var started atomic.Int64
		proceed := make(chan struct{})
		register(t, c, func(context.Context, int) (string, error) { started.Add(1); <-proceed; return "", nil }, client.OperationOptions[int, string]{Timeout: time.Hour})
		expectStarted := func(want int64) {
			t.Helper()
			if time.Sleep(5 * time.Second); started.Load() != want {
				t.Errorf("%d resumes have started, want %d", started.Load(), want)
			}
		}
		expectStarted(16)
		proceed <- struct{}{}
		expectStarted(17)
		var closed atomic.Bool
		go func() { closed.Store(c.Close(t.Context()) == nil) }()
		synctest.Wait()
		proceed <- struct{}{}
		if expectStarted(17); closed.Load() {
			t.Error("Close has not waited for the resumes")
		}
		close(proceed)
	})
}

func TestNamedReserveFails(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, n *network) {
		n.handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			client.WriteError(w, onced.Problemf(onced.CodeInvalidRequest, `the field "operation" is unknown`))
		})
		op := registerScripts(t, c, panics, panics)
		if _, err := op.Call(t.Context(), "acme", "k", 1); !strings.Contains(err.Error(), "upgrade all nodes") {
			t.Errorf("an old node: got %v", err)
		}
		n.become(always(lose))
		_, err := op.Call(t.Context(), "acme", "k", 1)
		if wantCode(t, err, onced.CodeUnavailable); strings.Contains(err.Error(), "nothing was started") || strings.Contains(onced.AsProblem(err).Detail, "n1") {
			t.Errorf("a lost response: got %v", err)
		}
	})
}

func TestStepsWithoutNameAfterRetry(t *testing.T) {
	a, b := takes("a"), takes("b")
	for name, c := range map[string]struct {
		first, later script
		want         string
		warnings     int
	}{
		"renamed":        {a, b, "done", 1},
		"parallel":       {a, inGroup(b, inTurn(sleeps(time.Second), a)), "done", 0},
		"too many steps": {paysSellers, paysSellers, "outcome_unknown stop", 0},
		"large result":   {rendersLargeResult(onced.Retry), rendersLargeResult(onced.Retry), "done", 0},
	} {
		t.Run(name, func(t *testing.T) {
			withNodes(t, func(t *testing.T, k *client.Client, _ *network) {
				log, got := &journal{}, ""
				for _, s := range []script{inTurn(c.first, fails(io.EOF)), c.later} {
					got = verdictOf(client.Once(t.Context(), k, "k", func(ctx context.Context, _ client.Attempt) (string, error) {
						return "done", s(ctx)
					}, &client.OnceOptions[string]{Steps: true, Logger: log.logger()}))
				}
				if got != c.want || strings.Count(log.String(), `runs again" step=a`) != c.warnings {
					t.Errorf("got %q and the log %s", got, log)
				}
			})
		})
	}
}

// echo returns the input that the function gets, or the error of the call.
func echo[In any](t *testing.T, input In) string {
	op := register(t, clienttest.NewMemoryClient(), func(_ context.Context, input In) (string, error) {
		return fmt.Sprint("ran with ", input), nil
	}, client.OperationOptions[In, string]{})
	return fmt.Sprint(op.Call(t.Context(), "acme", "k", input))
}

func TestNamedInputs(t *testing.T) {
	type item struct {
		SKU   string
		count int
	}
	type stamped struct {
		time.Time
		Amount int
	}
	type ambiguous struct {
		cart
		Order string
	}
	type rich struct {
		cart
		At    time.Time
		Sum   *big.Int
		Raw   json.RawMessage
		Tags  []string `json:",omitempty"`
		Zero  *int
		cache int `json:"-"`
	}
	for _, c := range [][2]string{
		{echo(t, rich{cart{"7", "visa"}, time.Now(), big.NewInt(5), []byte(`{ "a": 1.0 }`), []string{}, new(0), 1}), "ran with {{7 visa}"},
		{echo[any](t, cart{"7", "visa"}), "ran with map[Card:visa Order:7]"},
		{echo(t, struct{}{}), "ran with {}"},
		{echo(t, int64(1<<60+1)), "ran with 1152921504606846977"},
		{echo[any](t, int64(1<<60+1)), "changes when it is decoded"},
		{echo(t, []*item{{SKU: "a", count: 2}}), "input[].count is not exported"},
		{echo(t, map[string]any{"error": io.EOF}), "is not exported"},
		{echo(t, stamped{time.Now(), 5}), "input.Amount is missing"},
		{echo(t, ambiguous{cart: cart{Order: "7"}}), "input.cart.Order is missing"},
		{echo[fmt.Stringer](t, time.Second), "decoding the input as fmt.Stringer"},
		{echo(t, cart{Card: "\xff"}), "input.Card is not valid UTF-8"},
		{echo(t, math.NaN()), "NaN"},
		{echo(t, httptest.NewRequest("POST", "/", nil)), "unsupported type"},
		{echo(t, strings.Repeat("x", onced.MaxInput)), "request_too_large"},
	} {
		if !strings.Contains(c[0], c[1]) {
			t.Errorf("got %.200q, want %q", c[0], c[1])
		}
	}
}

func TestNamedInputAfterDeploy(t *testing.T) {
	for _, input := range []string{`{"Order":7}`, `{"Order":"7","CardID":"visa"}`, `{"Card":"visa"}`} {
		withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
			s := &store{}
			abandon(t, c, "k", input)
			register(t, c, s.checkout, s.options())
			expectFate(t, c, "[] stopped=code: the stored input")
		})
	}
}

func TestNamedRegistration(t *testing.T) {
	type options = client.OperationOptions[cart, string]
	memory, s := clienttest.NewMemoryClient(), &store{}
	register(t, memory, s.checkout, s.options())
	for want, change := range map[string]func(*options){
		"already has an operation":   func(*options) {},
		"requires Timeout":           func(o *options) { o.Timeout = 30 },
		"lease":                      func(o *options) { o.Lease = 10 },
		"wait":                       func(o *options) { o.Wait = time.Hour },
		"within":                     func(o *options) { o.Pays.Within = 60 },
		"requires Order":             func(o *options) { o.Pays.Order = nil },
		"requires Lookup":            func(o *options) { o.Pays.Lookup = nil },
		"requires the option Labels": func(o *options) { o.OncePer.Label = "order" },
		"requires a Name":            func(o *options) { o.OncePer.Label, o.Labels = "order", func(cart) client.Labels { return nil } },
	} {
		o := s.options()
		o.Timeout = stepLimit
		change(&o)
		if _, err := client.RegisterOperation(t.Context(), memory, "shop/checkout", s.checkout, o); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestNamedGuardAndResult(t *testing.T) {
	op, err := client.RegisterOperation(t.Context(), clienttest.NewMemoryClient(), "refund", func(context.Context, cart) (float64, error) {
		return math.NaN(), nil
	}, client.OperationOptions[cart, float64]{
		Timeout: stepLimit, Logger: new(journal).logger(), OncePer: onced.Guard{Label: "order", Name: "refund"},
		Labels: func(c cart) client.Labels { return client.Labels{"order": c.Order} },
	})
	wantCode(t, err, "")
	for _, c := range [][2]string{{"k", "<nil>"}, {"k", "could not be encoded as JSON"}, {"new", "guard_already_done"}} {
		if _, err := op.Call(t.Context(), "acme", c[0], cart{Order: "7"}); !strings.Contains(fmt.Sprint(err), c[1]) {
			t.Errorf("got %v, want %q", err, c[1])
		}
	}
}

func TestWriteError(t *testing.T) {
	op := register(t, clienttest.NewMemoryClient(), func(ctx context.Context, inStep bool) (string, error) {
		if inStep {
			return "", takes("a", fails(io.EOF))(ctx)
		}
		return "", io.EOF
	}, client.OperationOptions[bool, string]{})
	for _, c := range []struct {
		account, key string
		inStep       bool
		status       int
		outcome      string
	}{{"", "k", true, 401, ""}, {"acme", "", true, 400, ""}, {"acme", "undefined", true, 400, ""}, {"acme", "k", false, 500, ""},
		{"acme", "k", true, 409, "unknown"}, {"acme", "k", true, 409, "unknown"}} {
		w := httptest.NewRecorder()
		_, err := op.Call(t.Context(), c.account, c.key, c.inStep)
		client.WriteError(w, err)
		if body := w.Body.String(); w.Code != c.status || w.Header().Get("Onced-Outcome") != c.outcome || strings.Contains(body, "EOF") || strings.Contains(body, "token") {
			t.Errorf("%+v: got %d %v %s", c, w.Code, w.Header(), body)
		}
	}
}
