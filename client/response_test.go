package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

// unstoring is a Keeper that cannot store outcomes.
type unstoring struct{ onced.Keeper }

func (unstoring) Complete(context.Context, onced.CompleteRequest) (onced.Record, error) {
	return onced.Record{}, errors.New("the cluster is down")
}

// recovering hides a panic of next, and writes a last event instead.
func recovering(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			if recover() != nil {
				_, _ = io.WriteString(w, "event: error\n\n")
			}
		}()
		next.ServeHTTP(w, r)
	}
}

// TestBrokenEventStreams checks that a stream without a stored end never looks complete, even if panics are recovered.
func TestBrokenEventStreams(t *testing.T) {
	fails := func(http.ResponseWriter, *http.Request) { panic("the stream failed") }
	for _, c := range []struct {
		name    string
		rest    http.HandlerFunc
		timeout time.Duration
		down    bool
	}{
		{name: "panic", rest: fails},
		{name: "recovered panic", rest: recovering(http.HandlerFunc(fails))},
		{name: "timeout", rest: func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, timeout: time.Millisecond},
		{name: "not stored", rest: func(http.ResponseWriter, *http.Request) {}, down: true},
	} {
		for _, protocol := range []string{"HTTP1", "HTTP2"} {
			t.Run(c.name+" "+protocol, func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T) {
					var keeper onced.Keeper = newKeeper()
					handler := &charge{then: func(w http.ResponseWriter, r *http.Request) {
						w.Header().Set("Content-Type", "text/event-stream; charset=utf-8")
						_, _ = io.WriteString(w, "data: 1\n\n")
						c.rest(w, r)
					}}
					want := onced.StateUnknown
					if c.down {
						keeper, want = unstoring{keeper}, onced.StateInProgress
					}
					ended := make(chan struct{})
					h := recovering(protect(keeper, handler, func(o *client.Options) {
						if o.Timeout = c.timeout; c.down {
							o.CallTimeout, o.RecordFor = 200*time.Millisecond, time.Millisecond
						}
					}))
					listener, protocols := memnet.Listen(), new(http.Protocols)
					protocols.SetHTTP1(protocol == "HTTP1")
					protocols.SetUnencryptedHTTP2(protocol == "HTTP2")
					server := &http.Server{Protocols: protocols, ErrorLog: log.New(io.Discard, "", 0)}
					server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						defer close(ended)
						h(w, r)
					})
					go server.Serve(listener)
					defer server.Close()

					r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://service", nil)
					r.Header = chargeRequest(t.Context(), "k", "").Header
					response, err := (&http.Transport{DialContext: listener.Dial, Protocols: protocols}).RoundTrip(r)
					if err == nil {
						_, err = io.ReadAll(response.Body)
						response.Body.Close()
					}
					<-ended
					record, _ := keeper.Get(t.Context(), onced.GetRequest{ID: keyOf("k")})
					if err == nil || record.State != want || handler.runs.Load() != 1 {
						t.Errorf("the stream ends with the error %v, and the record is %s after %d runs", err, record.State, handler.runs.Load())
					}
				})
			})
		}
	}
}

// TestRecoveredPanic has middleware between onced and the handler that turns a panic into a response.
func TestRecoveredPanic(t *testing.T) {
	for _, c := range []struct {
		name         string
		before       string // what the handler writes before it panics
		status       int
		outcome      string
		first, again int
		runs         int64
	}{
		{"a status that frees the key", "", 429, "", 504, 409, 1},
		{"a redirect", "", 307, "", 504, 409, 1},
		{"a success", "", 200, "", 504, 409, 1},
		{"a redirect to an error page", "", 303, "", 504, 409, 1},
		{"a reported success", "", 200, "executed", 200, 200, 1},
		{"a conflict", "", 409, "", 504, 409, 1},
		{"a result", "", 402, "", 402, 402, 1},
		{"a reported outcome", "", 429, "not-executed", 429, 429, 2},
		{"half of a response", `{"charge":`, 500, "", 504, 409, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			handler := &charge{then: func(w http.ResponseWriter, _ *http.Request) {
				defer func() {
					recover()
					if c.outcome != "" {
						w.Header().Set("Onced-Outcome", c.outcome)
					}
					http.Error(w, "failed", c.status)
				}()
				if c.before != "" {
					io.WriteString(w, c.before)
				}
				panic("after the charge")
			}}
			h := protect(newKeeper(), handler)
			first, again := do(h, chargeRequest(t.Context(), "k", "{}")), do(h, chargeRequest(t.Context(), "k", "{}"))
			if runs := handler.runs.Load(); first.Code != c.first || again.Code != c.again || runs != c.runs {
				t.Errorf("got %d, %d, and %d runs; want %d, %d, and %d", first.Code, again.Code, runs, c.first, c.again, c.runs)
			}
		})
	}
}

// TestWriterHasCloseNotify uses the writer as c.Stream does in Gin 1.12 and earlier.
func TestWriterHasCloseNotify(t *testing.T) {
	h := protect(newKeeper(), &charge{then: func(w http.ResponseWriter, _ *http.Request) {
		select {
		case <-w.(interface{ CloseNotify() <-chan bool }).CloseNotify():
		default:
			io.WriteString(w, "ch_1")
		}
	}})
	expect(t, h, 200, "ch_1")
	expect(t, h, 200, "ch_1")
}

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

func TestRefusalIsLookedUp(t *testing.T) {
	hanging := func(ctx context.Context, _ client.Question) (*client.Response, error) {
		<-ctx.Done()
		return nil, client.ErrNotFound
	}
	for _, status := range []int{401, 429} {
		for name, c := range map[string]struct {
			lookup lookupFunc
			retry  int
			body   string
			runs   int64
		}{
			"found":     {finding(&client.Response{Status: 201, Body: "ch_1"}, nil), 201, "ch_1", 1},
			"not found": {finding(nil, client.ErrNotFound), status, "refused", 2},
			"failed":    {finding(nil, errors.New("throttled")), 409, "outcome_unknown", 1},
			"too slow":  {hanging, 409, "outcome_unknown", 1},
		} {
			t.Run(fmt.Sprint(status, "/", name), func(t *testing.T) {
				withNodes(t, func(t *testing.T, cluster *client.Client, _ *network) {
					handler := respondingWith(status, "refused", "Retry-After", "7")
					h := protect(cluster, handler, withLookup(c.lookup))
					if first := expect(t, h, status, "refused"); first.Header().Get("Retry-After") != "7" {
						t.Errorf("the first response has the headers %v", first.Header())
					}
					expect(t, h, c.retry, c.body)
					expectRuns(t, handler, c.runs)
				})
			})
		}
	}
}

func TestLaterLookupSettlesRefusal(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, _ *network) {
		want := client.Question{Key: "{}", Account: "acme", Request: "POST /charge", Attempt: 1}
		recovers := time.Now().Add(time.Second)
		handler := respondingWith(429, "")
		h := protect(cluster, handler, keyInBody, withLookup(func(_ context.Context, q client.Question) (*client.Response, error) {
			if q != want {
				t.Errorf("got the question %+v, want %+v", q, want)
			}
			if time.Now().Before(recovers) {
				return nil, errors.New("throttled")
			}
			return &client.Response{Status: 201}, nil
		}))
		expect(t, h, 429)
		time.Sleep(time.Hour)
		expect(t, h, 201)
		expectRuns(t, handler, 1)
	})
}

func TestReportedRefusalNeedsNoLookup(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, _ *network) {
		handler := respondingWith(http.StatusTooManyRequests, "", "Onced-Outcome", "not-executed")
		h := protect(cluster, handler, withLookup(finding(&client.Response{Status: 201}, nil)))
		expect(t, h, 429)
		expect(t, h, 429)
		expectRuns(t, handler, 2)
	})
}

// withEachKeeper runs a test with nodes, and with the client in memory.
func withEachKeeper(t *testing.T, test func(*testing.T, onced.Keeper)) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		test(t, c)
		test(t, clienttest.NewMemoryClient())
	})
}

func TestAdviceOfOnce(t *testing.T) {
	withEachKeeper(t, func(t *testing.T, k onced.Keeper) {
		e := &effect{err: io.EOF}
		options := &client.OnceOptions[int64]{Labels: client.Labels{"order": "7"}, OncePer: onced.Guard{Label: "order", Name: "payment"}}
		for _, c := range [][2]string{{"k", "EOF"}, {"k", "outcome_unknown stop"}, {"new", "guard_outcome_unknown stop"}} {
			if _, err := client.Once(t.Context(), k, c[0], e.run, options); verdictOf("", err) != c[1] {
				t.Errorf("got %q, want %q", verdictOf("", err), c[1])
			}
		}
	})
}

func TestAdviceOfMiddleware(t *testing.T) {
	withEachKeeper(t, func(t *testing.T, k onced.Keeper) {
		h := protect(k, respondingWith(200, "", "Onced-Outcome", "unknown"))
		expect(t, h, 504, `"stop"`)
		expect(t, h, 409, `"stop"`)
	})
}

func TestAdviceOfSteps(t *testing.T) {
	fail := inTurn(sleeps(time.Second), fails(io.EOF))
	withLookup := stepOf("a", fail, client.StepOptions[int]{Timeout: stepLimit, Lookup: func(context.Context, client.Question) (int, error) { return 0, io.EOF }})
	for name, c := range map[string]struct {
		steps  script
		advice string
	}{
		"no lookup": {takes("a", fail), `"stop"`},
		"lookup":    {withLookup, `"same_key"`},
	} {
		t.Run(name, func(t *testing.T) {
			withEachKeeper(t, func(t *testing.T, k onced.Keeper) {
				expect(t, handlerOf(k, c.steps), 409, c.advice)
				expect(t, handlerOf(k, c.steps), 409, c.advice)
				expect(t, handlerOf(k, inTurn()), 504, c.advice) // It takes another branch.
			})
		})
	}
	withEachKeeper(t, func(t *testing.T, k onced.Keeper) {
		expect(t, handlerOf(k, inGroup(withLookup, takes("b", sleeps(time.Second), fail))), 409, `"stop"`)
	})
}

func handlerOf(k onced.Keeper, steps script) http.Handler {
	return protect(k, &charge{then: func(_ http.ResponseWriter, r *http.Request) { _ = steps(r.Context()) }}, withSteps)
}
