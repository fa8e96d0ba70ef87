package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
	"github.com/onced/onced/httpapi"
)

// process hides a Client, so that a test can register a name once for each id.
type process struct {
	*client.Client
	id int
}

func ignoringInput[In any](s script) func(context.Context, In) (string, error) {
	return func(ctx context.Context, _ In) (string, error) { return "done", s(ctx) }
}

// TestRollingDeployment lets only an old process take the resumes of a new one's call, until another new one starts.
func TestRollingDeployment(t *testing.T) {
	type newCart struct {
		Order  string
		Coupon string `json:",omitzero"`
	}
	wrong := func(context.Context) error { t.Error("the old process has continued"); return nil }
	chargeAsText := func(ctx context.Context) error {
		_, err := client.Step(ctx, "charge", returning("ch_1"), &client.StepOptions[string]{
			Lookup: func(context.Context, client.Question) (string, error) { return "ch_1", wrong(ctx) },
		})
		return err
	}
	for name, c := range map[string]struct {
		old            script
		coupon, reason string
	}{
		"added step":   {takes("charge", wrong), "", `the function has skipped step "mail"`},
		"renamed step": {takes("pay", wrong), "", `the function has skipped step "charge"`},
		"new field":    {wrong, "spring", "the stored input"},
		"another type": {chargeAsText, "", `step "charge" stopped the operation`},
	} {
		t.Run(name, func(t *testing.T) {
			withNodes(t, func(t *testing.T, k *client.Client, _ *network) {
				e, log, input := &effect{}, &journal{}, newCart{"7", c.coupon}
				checkout := func(mail error) func(context.Context, newCart) (string, error) {
					charge := func(ctx context.Context) error { return e.step(ctx, "charge") }
					return ignoringInput[newCart](inTurn(charge, stepOf("mail", fails(mail), client.StepOptions[int]{OnLapse: onced.Retry})))
				}
				old := register(t, k, ignoringInput[cart](c.old), client.OperationOptions[cart, string]{Logger: log.logger()})
				caller := register(t, process{k, 1}, checkout(io.EOF), client.OperationOptions[newCart, string]{NoResumes: true, Wait: time.Millisecond})
				expectCall(t, caller, "k", input, isPending)
				time.Sleep(10 * time.Second)
				if text := log.String(); !strings.Contains(text, "will be resumed") || strings.Contains(text, "waits for a person") {
					t.Errorf("the log of the old process is %q", text)
				}
				expectCall(t, caller, "k", input, isPending)
				wantCode(t, old.Close(t.Context()), "")
				if r := recordOf(t, k, ""); !strings.Contains(r.UnknownReason, c.reason) {
					t.Errorf("the reason is %q, want %q", r.UnknownReason, c.reason)
				}
				defer register(t, process{k, 2}, checkout(nil), client.OperationOptions[newCart, string]{}).Close(t.Context())
				expectFate(t, k, "completed [charge mail]")
				e.expect(t, 1)
			})
		})
	}
}

// TestCloseWaits closes at each point of an attempt whose step has no lookup.
func TestCloseWaits(t *testing.T) {
	for name, c := range map[string]struct {
		resume           bool
		network          act
		step, closeAfter time.Duration
	}{
		"caller has left":        {step: 2 * time.Second, closeAfter: time.Second},
		"call is reserving":      {network: slow, closeAfter: time.Millisecond},
		"step after its timeout": {step: time.Minute, closeAfter: time.Second},
		"resume":                 {resume: true, step: 2 * time.Second, closeAfter: 2 * time.Second},
		"offer is arriving":      {resume: true, step: 2 * time.Second, closeAfter: time.Second + time.Millisecond}, // The first poll is after a second.
	} {
		for _, what := range []string{"Operation", "Client"} {
			t.Run(name+"/"+what, func(t *testing.T) {
				withNodes(t, func(t *testing.T, k *client.Client, n *network) {
					n.delay = func() time.Duration { return time.Second / 10 }
					if n.become(always(c.network)); c.resume {
						abandon(t, k, "k", "1")
						time.Sleep(2 * time.Second)
					}
					charge := inTurn(takes("charge", sleeps(c.step)), sleeps(time.Second))
					op := registerScripts(t, k, charge, charge)
					if !c.resume {
						go op.Call(within(t, time.Second/2), "acme", "k", 1)
					}
					defer time.Sleep(time.Second) // A function that was given up must still return.
					time.Sleep(c.closeAfter)
					closeIt := map[string]script{"Operation": op.Close, "Client": k.Close}[what]
					wantCode(t, closeIt(t.Context()), "")
					history, _ := n.keeper.KeyHistory(t.Context(), keyOf("k"))
					if len(history.Steps) != 1 || history.Steps[0].Record.State != onced.StateCompleted || recordOf(t, n.keeper, "").State == onced.StateInProgress {
						t.Errorf("after Close, the history is %+v", history)
					}
				}, func(c *client.Config) { c.Transport = lateOffers{c.Transport} })
			})
		}
	}
}

// lateOffers delays the responses to polls, and delivers them even if the poll is canceled meanwhile.
type lateOffers struct{ http.RoundTripper }

func (l lateOffers) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.Contains(r.URL.Path, "/v1/lookups") {
		defer time.Sleep(time.Second / 10)
	}
	return l.RoundTripper.RoundTrip(r)
}

func TestCloseEndsWithContext(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		op := registerScripts(t, c, takes("a", sleeps(2*time.Second), context.Context.Err), nil)
		_, _ = op.Call(within(t, time.Millisecond), "acme", "k", 1)
		if err := op.Close(within(t, time.Second)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		expectFate(t, c, "completed [a]")
		registerScripts(t, c, nil, nil) // The name is free again.
	})
}

func TestCallsWithoutResumes(t *testing.T) {
	for _, closed := range []bool{false, true} {
		withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
			memory := clienttest.NewMemoryClient()
			for _, k := range []onced.Keeper{c, memory} {
				s := &store{failsAt: "charge"}
				options := s.options()
				options.NoResumes = !closed
				op := register(t, k, s.checkout, options)
				if closed {
					wantCode(t, op.Close(t.Context()), "")
				}
				expectCall(t, op, "k", cart{"7", "visa"}, isPending)
				memory.Resume()
				expectFate(t, k, "unknown [stock charge]")
				expectCall(t, op, "k", cart{"7", "visa"}, "done")
			}
		})
	}
}

func TestServerlessRequiresChoice(t *testing.T) {
	t.Setenv("AWS_LAMBDA_FUNCTION_NAME", "shop")
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		for i, test := range []struct {
			resumes, noResumes bool
			want               []string
		}{
			{false, false, []string{"AWS_LAMBDA_FUNCTION_NAME", "set NoResumes", "set Resumes"}},
			{true, true, []string{"remove one of them"}},
			{true, false, []string{"<nil>"}},
			{false, true, []string{"<nil>"}},
		} {
			options := client.OperationOptions[int, string]{Timeout: time.Minute, Resumes: test.resumes, NoResumes: test.noResumes}
			_, err := client.RegisterOperation(t.Context(), c, fmt.Sprint("shop/", i), ignoringInput[int](nil), options)
			wantText(t, fmt.Sprint(err), test.want...)
		}
	})
}

// TestFrozenStep wakes steps at the instant of their timeout. As after a freeze, all timers are then due, and run in any order.
func TestFrozenStep(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		op := register(t, c, func(ctx context.Context, derives bool) (string, error) {
			return "done", stepOf("charge", func(ctx context.Context) error {
				time.Sleep(time.Second)
				if !derives && ctx.Err() != context.DeadlineExceeded {
					t.Errorf("the context has the error %v", ctx.Err())
				}
				request, cancel := context.WithCancel(ctx) // as net/http does
				defer cancel()
				if request.Err() == nil {
					t.Error("the charge would be sent")
				}
				return nil
			}, client.StepOptions[int]{Timeout: time.Second})(ctx)
		}, client.OperationOptions[bool, string]{})
		for i := range 20 {
			expectCall(t, op, fmt.Sprint("k", i), i%2 == 0, "done")
		}
	})
}

// TestCloseWaitsForAbandonedRequest shuts a server down during a charge whose HTTP/2 client has left.
func TestCloseWaitsForAbandonedRequest(t *testing.T) {
	keeper := newKeeper()
	node := httptest.NewServer(httpapi.New(httpapi.Config{Keeper: keeper, Cluster: oneCluster{}, Authenticator: httpapi.NoAuth{}}))
	defer node.Close()
	c, err := client.New(client.Config{Nodes: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}
	abandoned, abandon := context.WithCancel(t.Context())
	charged := make(chan struct{})
	server := httptest.NewUnstartedServer(protect(c, &charge{then: func(http.ResponseWriter, *http.Request) {
		abandon()
		<-charged
	}}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()

	r := postTo(t, server.URL, "application/json", "{}").WithContext(abandoned)
	r.RequestURI = ""
	if _, err := server.Client().Do(r); !errors.Is(err, context.Canceled) {
		t.Errorf("the request ended with %v, want that it was canceled", err)
	}
	server.CloseClientConnections()
	if err := server.Config.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}
	if err := c.Close(abandoned); err == nil || !strings.Contains(err.Error(), "protected requests") {
		t.Errorf("Close returned %v while the handler was running", err)
	}
	close(charged)
	if err := c.Close(t.Context()); err != nil {
		t.Error(err)
	}
	if rec, err := keeper.Get(t.Context(), onced.GetRequest{ID: keyOf("k")}); rec.State != onced.StateCompleted {
		t.Errorf("after Close, the record is %s (%v), want completed", rec.State, err)
	}
}
