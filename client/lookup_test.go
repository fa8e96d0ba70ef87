package client_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
	"github.com/onced/onced/lab/testenv"
)

type lookupFunc = func(context.Context, client.Question) (*client.Response, error)

func withLookup(lookup lookupFunc) func(*client.Options) {
	return func(o *client.Options) { o.Lookup, o.LookupName, o.Timeout = lookup, "shop/charge", time.Minute }
}

func finding(r *client.Response, err error) lookupFunc {
	return func(context.Context, client.Question) (*client.Response, error) { return r, err }
}

// withNodes runs a test in virtual time, with a Client that calls the HTTP API.
func withNodes(t *testing.T, test func(t *testing.T, c *client.Client, n *network), tune ...func(*client.Config)) {
	t.Helper()
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(deliver))
		c := newClient(t, n, tune...)
		defer finish(t, c, n)
		test(t, c, n)
	})
}

// expect sends the request with the key k, and checks the status and some parts of the body.
func expect(t *testing.T, h http.Handler, status int, parts ...string) *httptest.ResponseRecorder {
	t.Helper()
	w := do(h, chargeRequest(t.Context(), "k", "{}"))
	if w.Code != status || slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(w.Body.String(), part) }) {
		t.Errorf("got %d %s, want %d with %q", w.Code, w.Body, status, parts)
	}
	return w
}

func expectRuns(t *testing.T, c *charge, want int64) {
	t.Helper()
	if got := c.runs.Load(); got != want {
		t.Errorf("the handler ran %d times, want %d", got, want)
	}
}

func recordOf(t *testing.T, k onced.Keeper, scope string) onced.Record {
	rec, _ := k.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Scope: scope, Key: "k"}})
	return rec
}

func TestLookupResults(t *testing.T) {
	for name, c := range map[string]struct {
		lookup lookupFunc
		status int
		body   string
		runs   int64
	}{
		"JSON":         {finding(&client.Response{Status: 201, Body: map[string]int{"id": 7}}, nil), 201, `{"id":7}`, 0},
		"bytes":        {finding(&client.Response{Status: 402, Body: []byte("declined")}, nil), 402, "declined", 0},
		"too large":    {finding(&client.Response{Status: 201, Body: strings.Repeat("x", 2<<20)}, nil), 409, "response_not_kept", 0},
		"not found":    {finding(nil, fmt.Errorf("asking: %w", client.ErrNotFound)), 200, "ran", 1},
		"nil":          {finding(nil, nil), 409, "outcome_unknown", 0},
		"no status":    {finding(&client.Response{Body: "x"}, nil), 409, "outcome_unknown", 0},
		"status 500":   {finding(&client.Response{Status: 500}, nil), 409, "outcome_unknown", 0},
		"status 429":   {finding(&client.Response{Status: 429}, nil), 409, "outcome_unknown", 0},
		"status 404":   {finding(&client.Response{Status: 404}, nil), 409, "outcome_unknown", 0},
		"empty list":   {finding(&client.Response{Status: 200, Body: []int{}}, nil), 409, "outcome_unknown", 0},
		"marked":       {finding(&client.Response{Status: 404, Header: http.Header{"onced-outcome": {"not-executed"}}}, nil), 409, "outcome_unknown", 0},
		"with failure": {finding(&client.Response{Status: 201}, io.EOF), 409, "outcome_unknown", 0},
		"panic":        {func(context.Context, client.Question) (*client.Response, error) { panic("oops") }, 409, "outcome_unknown", 0},
	} {
		t.Run(name, func(t *testing.T) {
			memory, handler := clienttest.NewMemoryClient(), respondingWith(200, "ran")
			memory.StageUnknown("k", clienttest.Stage{Account: "acme"})
			w := expect(t, protect(memory, handler, withLookup(c.lookup)), c.status, c.body)
			if expectRuns(t, handler, c.runs); name == "JSON" && w.Header().Get("Content-Type") != "application/json" {
				t.Errorf("got the headers %v", w.Header())
			}
		})
	}
}

func TestNotFoundCountsAfterTheTimeout(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		handler := respondingWith(408, "")
		h := protect(c, handler, withLookup(finding(nil, client.ErrNotFound)))
		expect(t, h, 504, `"same_key"`)
		time.Sleep(59 * time.Second)
		expect(t, h, 409, "outcome_unknown", `"same_key"`)
		time.Sleep(5 * time.Second)
		handler.then = respondingWith(201, "").then
		expect(t, h, 201)
		expectRuns(t, handler, 2)
		if a := recordOf(t, c, "").Attempts; len(a) != 2 || a[0].SettledBy != onced.ByLookup {
			t.Errorf("got the attempts %+v", a)
		}
	})
}

// TestInterruptedLookup uses a lookup that mistakes its timeout for "not found".
func TestInterruptedLookup(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		handler := respondingWith(500, "")
		h := protect(c, handler, withLookup(func(ctx context.Context, _ client.Question) (*client.Response, error) {
			<-ctx.Done()
			return nil, client.ErrNotFound
		}))
		expect(t, h, 500)
		time.Sleep(3 * time.Minute)
		expect(t, h, 409)
		expectRuns(t, handler, 1)
	})
}

func TestLookupsInTheBackground(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, n *network) {
		var questions []client.Question
		ctx, stop := context.WithCancel(t.Context())
		options := func(o *client.Options) {
			o.Key = func(*http.Request) (string, error) { return "k", nil }
			o.Scope, o.LookupScopes, o.LookupContext = func(*http.Request) string { return "eu" }, []string{"us", "eu"}, ctx
		}
		expect(t, protect(c, respondingWith(500, ""), withLookup(finding(nil, io.EOF)), options), 500)
		stop()
		ctx = t.Context()
		n.become(always(refuse)) // The poller survives an outage.
		h := protect(c, respondingWith(200, "ran"), options, withLookup(func(_ context.Context, q client.Question) (*client.Response, error) {
			questions = append(questions, q)
			return &client.Response{Status: 201, Body: "found"}, nil
		}))
		time.Sleep(5 * time.Minute)
		n.become(always(deliver))
		time.Sleep(time.Minute)
		synctest.Wait()
		if want := (client.Question{Key: "k", Account: "acme", Scope: "eu", Request: "POST /charge", Attempt: 1}); !slices.Equal(questions, []client.Question{want}) {
			t.Errorf("got the questions %+v", questions)
		}
		expect(t, h, 201, "found")
	})
}

func TestLookupInGap(t *testing.T) {
	for byAccount, status := range map[bool]int{true: 201, false: 409} {
		withNodes(t, func(t *testing.T, c *client.Client, n *network) {
			restore, handler := n.keeper.Save(), respondingWith(200, "ran")
			h := protect(c, handler, withLookup(finding(&client.Response{Status: 201}, nil)), func(o *client.Options) { o.LookupByAccount = byAccount })
			expect(t, h, 200)
			restore()
			expect(t, h, status)
			expectRuns(t, handler, 1)
		})
	}
}

// TestLostReservationIsNotLookedUp verifies that a response is stored without a question, even during a gap.
func TestLostReservationIsNotLookedUp(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, n *network) {
		restore := n.keeper.Save()
		h := protect(c, &charge{then: func(w http.ResponseWriter, _ *http.Request) {
			restore()
			w.WriteHeader(201)
		}}, withLookup(finding(nil, io.EOF)))
		expect(t, h, 201)
		expect(t, h, 201)
	})
}

// asking is a keeper that has a new question after each answer.
type asking struct {
	*clienttest.MemoryClient
	answers atomic.Int64
}

func (k *asking) Reserve(_ context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	return onced.ReserveResult{Question: &onced.Question{ID: r.ID, Token: 1, Within: time.Minute}}, nil
}

func (k *asking) Answer(context.Context, onced.AnswerRequest) (onced.Record, error) {
	k.answers.Add(1)
	return onced.Record{}, nil
}

func TestQuestionsEnd(t *testing.T) {
	keeper, handler := &asking{MemoryClient: clienttest.NewMemoryClient()}, respondingWith(201, "")
	expect(t, protect(keeper, handler, withLookup(finding(nil, client.ErrNotFound))), 409, "outcome_unknown", `"same_key"`)
	if expectRuns(t, handler, 0); keeper.answers.Load() != 3 {
		t.Errorf("got %d answers", keeper.answers.Load())
	}
}

func TestWrongCombinations(t *testing.T) {
	for want, change := range map[string]func(*client.Options){
		"requires Timeout":      func(o *client.Options) { o.Timeout = 0 },
		"requires LookupName":   func(o *client.Options) { o.LookupName = "" },
		"printable ASCII":       func(o *client.Options) { o.LookupName = "Köln" },
		"require Lookup":        func(o *client.Options) { o.Lookup = nil },
		"requires LookupScopes": func(o *client.Options) { o.Scope = func(*http.Request) string { return "eu" } },
		"never asked":           func(o *client.Options) { o.OnLapse = onced.Retry },
		"each step its own":     func(o *client.Options) { o.Steps = true },
		"cannot run Steps":      func(o *client.Options) { o.Steps, o.Mode = true, client.Observe },
		"already has a lookup":  func(o *client.Options) { o.LookupName = "taken" },
	} {
		t.Run(want, func(t *testing.T) {
			memory, lookup := clienttest.NewMemoryClient(), withLookup(finding(nil, nil))
			protect(memory, nil, lookup, func(o *client.Options) { o.LookupName = "taken" })
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
					t.Errorf("got %s", got)
				}
			}()
			protect(memory, nil, lookup, change)
		})
	}
}

func TestUnlistedScopeIsRefused(t *testing.T) {
	handler := respondingWith(201, "")
	expect(t, protect(clienttest.NewMemoryClient(), handler, withLookup(finding(nil, nil)), func(o *client.Options) {
		o.Scope, o.LookupScopes = func(*http.Request) string { return "eu" }, []string{"us"}
	}), 503)
	expectRuns(t, handler, 0)
}

// transportFunc is an http.RoundTripper.
type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestOldNodeRefusesSteps(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		var log strings.Builder
		expect(t, protect(c, nil, withSteps, func(o *client.Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) }), 503)
		if !strings.Contains(log.String(), "upgrade all nodes") {
			t.Errorf("got the log %s", &log)
		}
	}, func(cfg *client.Config) {
		cfg.Transport = transportFunc(func(r *http.Request) (*http.Response, error) {
			if r.Method == http.MethodGet {
				return page(404, "application/problem+json", `{"code":"key_not_found"}`), nil
			}
			return page(400, "application/problem+json", `{"code":"invalid_request","detail":"the field \"steps\" is unknown; expected only fingerprint"}`), nil
		})
	})
}

func TestByLookupReachesTheNode(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, n *network) {
		first, _ := c.Reserve(t.Context(), reserveOf("k"))
		time.Sleep(2 * time.Hour)
		wantCode(t, c.Release(t.Context(), onced.ReleaseRequest{ID: keyOf("k"), Token: first.Record.Token, ByLookup: true}), "")
		second, _ := c.Reserve(t.Context(), reserveOf("k"))
		rec, err := c.Complete(t.Context(), onced.CompleteRequest{ID: keyOf("k"), Token: second.Record.Token, Response: ok(), ByLookup: true})
		if a := rec.Attempts; len(a) != 2 || a[0].SettledBy != onced.ByLookup || a[1].SettledBy != onced.ByLookup {
			t.Errorf("got %+v, %v", a, err)
		}
	})
}

// alerts collects the calls of OnUnknown.
type alerts struct {
	mu    sync.Mutex
	calls []string
}

func (a *alerts) add(u client.UnknownOutcome) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls = append(a.calls, fmt.Sprintf("%s/%s/%s/%d", u.Account, u.Key, u.Step, u.Attempt))
	panic("a broken callback changes nothing")
}

func (a *alerts) expect(t *testing.T, want ...string) {
	t.Helper()
	if synctest.Wait(); !slices.Equal(a.calls, want) {
		t.Errorf("OnUnknown got %q, want %q", a.calls, want)
	}
}

func TestOnUnknown(t *testing.T) {
	for name, c := range map[string]struct {
		status  int
		crashed bool
		onLapse onced.OnLapse
		want    []string
	}{
		"success":    {status: 201},
		"reported":   {status: 500, want: []string{"acme/k//1"}},
		"crashed":    {status: 201, crashed: true, want: []string{"acme/k//1"}},
		"with retry": {status: 500, onLapse: onced.Retry},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				memory, a := clienttest.NewMemoryClient(), &alerts{}
				if c.crashed {
					memory.StageUnknown("k", clienttest.Stage{Account: "acme"})
				}
				h := protect(memory, respondingWith(c.status, ""), func(o *client.Options) { o.OnUnknown, o.OnLapse = a.add, c.onLapse })
				for range 3 {
					do(h, chargeRequest(t.Context(), "k", "{}"))
					a.expect(t, c.want...)
				}
			})
		})
	}
}

// TestLookupAfterRestart kills a service while it charges. The next process settles the key without a request.
func TestLookupAfterRestart(t *testing.T) {
	if node := os.Getenv("ONCED_TEST_SERVICE_OF"); node != "" {
		runService(t, node)
		return
	}
	n := newNetwork(nil)
	node := httptest.NewServer(n.handler)
	defer node.Close()
	for _, step := range []struct{ first, prints string }{{"charge", "charged"}, {"", "looked up"}} {
		service := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestLookupAfterRestart$", "-test.timeout=1m")
		service.Env = append(os.Environ(), "ONCED_TEST_SERVICE_OF="+node.URL, "ONCED_TEST_FIRST="+step.first)
		out, err := service.StdoutPipe()
		if err := errors.Join(err, service.Start()); err != nil {
			t.Fatal(err)
		}
		line, err := bufio.NewReader(out).ReadString('\n')
		for step.first == "" && err == nil && recordOf(t, n.keeper, "").State != onced.StateCompleted {
			err = t.Context().Err()
			time.Sleep(10 * time.Millisecond)
		}
		_, _ = service.Process.Kill(), service.Wait()
		if strings.TrimSpace(line) != step.prints {
			t.Fatalf("the service printed %q, %v", line, err)
		}
	}
	handler := respondingWith(200, "ran")
	expect(t, protect(n.keeper, handler), 201, "found")
	expectRuns(t, handler, 0)
}

// runService runs until it is killed. Only a service that has not charged can find the charge.
func runService(t *testing.T, node string) {
	c, err := client.New(client.Config{Nodes: []string{node}})
	if err != nil {
		t.Fatal(err)
	}
	charges := os.Getenv("ONCED_TEST_FIRST") == "charge"
	h := protect(c, &charge{then: func(http.ResponseWriter, *http.Request) {
		fmt.Println("charged")
		<-t.Context().Done()
	}}, withLookup(func(context.Context, client.Question) (*client.Response, error) {
		if charges {
			return nil, io.EOF
		}
		fmt.Println("looked up")
		return &client.Response{Status: 201, Body: "found"}, nil
	}), func(o *client.Options) { o.Lease = 500 * time.Millisecond })
	for charges { // On a busy machine, the short lease can end before the handler starts.
		do(h, chargeRequest(t.Context(), "k", "{}"))
	}
	<-t.Context().Done()
}
