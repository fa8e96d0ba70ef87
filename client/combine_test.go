package client_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/tracehook"
	"github.com/onced/onced/lab/testenv"
)

// combining is a client that combines its calls, with its network.
type combining struct {
	*client.Client
	t *testing.T
	n *network

	// before gets each request before it has a connection. If it returns a response, no node gets the request.
	before  func(r *http.Request) *http.Response
	after   func(r *http.Request, response *http.Response) // can change a node's response
	fillers sync.WaitGroup
	unfill  context.CancelFunc
}

func newCombining(t *testing.T, n *network, tune ...func(*client.Config)) *combining {
	c := &combining{t: t, n: n, unfill: func() {}}
	transport := &http.Transport{}
	transport.RegisterProtocol("http", c)
	c.Client = newClient(t, n, append(tune, func(cfg *client.Config) { cfg.Transport = transport })...)
	return c
}

// RoundTrip implements http.RoundTripper.
func (c *combining) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.Contains(r.URL.Path, "/filler-") {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	if c.before != nil {
		if response := c.before(r); response != nil {
			return response, nil
		}
	}
	httptrace.ContextClientTrace(r.Context()).GotConn(httptrace.GotConnInfo{})
	if r.Body != nil {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return nil, err
		}
		r = r.Clone(r.Context())
		r.Body = io.NopCloser(bytes.NewReader(body))
	}
	response, err := c.n.RoundTrip(r)
	if err == nil && c.after != nil {
		c.after(r, response)
	}
	return response, err
}

// fill starts calls that get no response, so that the following ones gather.
func (c *combining) fill() *combining {
	var ctx context.Context
	ctx, c.unfill = context.WithCancel(context.Background())
	for i := range client.BusyCalls {
		r := reserveOf(fmt.Sprint("filler-", i))
		c.fillers.Go(func() { _, _ = c.Reserve(ctx, r) })
		c.fillers.Go(func() { _ = c.Release(ctx, onced.ReleaseRequest{ID: r.ID, Owner: "o"}) })
	}
	synctest.Wait()
	return c
}

func (c *combining) finish() {
	c.unfill()
	c.fillers.Wait()
	finish(c.t, c.Client, c.n)
}

// sent returns the paths of the requests that contained text.
func (c *combining) sent(text string) (paths []string) {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	for _, s := range c.n.seen {
		if s.method == http.MethodPost && strings.Contains(s.path+s.body, text) {
			paths = append(paths, s.path)
		}
	}
	return paths
}

func (c *combining) wantSent(text string, paths ...string) {
	c.t.Helper()
	if diff := cmp.Diff(paths, c.sent(text)); diff != "" {
		c.t.Errorf("the requests with %q (-want +got):\n%s", text, diff)
	}
}

// reserved is the result of a reserve.
type reserved struct {
	onced.ReserveResult
	err  error
	took time.Duration
}

// start begins a reserve. The function that it returns waits for the result.
func (c *combining) start(ctx context.Context, r onced.ReserveRequest) func() reserved {
	began, done := time.Now(), make(chan reserved, 1)
	go func() {
		result, err := c.Reserve(ctx, r)
		done <- reserved{result, err, time.Since(began)}
	}()
	synctest.Wait()
	return sync.OnceValue(func() reserved { return <-done })
}

func (c *combining) wantGranted(r reserved, limit time.Duration) {
	c.t.Helper()
	if r.err != nil || r.Record.Token == 0 || r.took > limit {
		c.t.Errorf("got %+v, want a reservation within %s", r, limit)
	}
}

// store completes a key without the client.
func (n *network) store(t *testing.T, id onced.ID, body []byte) {
	t.Helper()
	r, err := n.keeper.Reserve(t.Context(), onced.ReserveRequest{ID: id, Fingerprint: "f"})
	if err == nil {
		_, err = n.keeper.Complete(t.Context(), onced.CompleteRequest{ID: id, Token: r.Record.Token, Response: &onced.Response{Status: 200, Body: body}})
	}
	if err != nil {
		t.Fatal(err)
	}
}

// hooked calls a function before each reserve.
type hooked struct {
	onced.Keeper
	hook func(ctx context.Context, r onced.ReserveRequest) error
}

func (k hooked) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	if err := k.hook(ctx, r); err != nil {
		return onced.ReserveResult{}, err
	}
	return k.Keeper.Reserve(ctx, r)
}

// serveWith replaces the nodes' keeper.
func (n *network) serveWith(k onced.Keeper) {
	n.handler = httpapi.New(httpapi.Config{Keeper: k, Cluster: oneCluster{}, Authenticator: httpapi.NoAuth{IsHost: func(string) bool { return true }}})
}

const batchPath = "/v1/batch"

func TestLoneCallIsNotDelayed(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := newCombining(t, newNetwork(always(deliver)))
		defer c.finish()
		for i := range 10 {
			key := fmt.Sprint("key-", i)
			c.wantGranted(c.start(t.Context(), reserveOf(key))(), 0)
			c.wantSent(key, "/v1/keys/"+key+"/reserve")
		}
	})
}

func TestConcurrentCallsAreCombined(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(slow))
		n.delay = func() time.Duration { return time.Millisecond }
		c := newCombining(t, n)
		defer c.finish()
		var results []func() reserved
		for i := range 1000 {
			r := reserveOf(fmt.Sprint("key-", i))
			r.Tenant = fmt.Sprint("tenant-", i)
			results = append(results, c.start(t.Context(), r))
		}
		for _, result := range results {
			c.wantGranted(result(), 2*time.Millisecond) // The last batch leaves when a request ends.
		}
		if got, want := len(c.sent("key-")), client.BusyCalls+4; got != want {
			t.Errorf("%d requests, want %d", got, want)
		}
	})
}

// TestCombinedResults makes the same calls alone and in batches, with different credentials and obstacles.
func TestCombinedResults(t *testing.T) {
	refuseBatches := func(status int) func(*combining) {
		return func(c *combining) {
			c.before = func(r *http.Request) *http.Response {
				if r.URL.Path == batchPath {
					return page(status, "text/html", "<html>refused</html>")
				}
				return nil
			}
		}
	}
	obstacles := map[string]func(*combining){
		"none": func(*combining) {}, "path": refuseBatches(404), "size": refuseBatches(413), "rate": refuseBatches(429), "proxy": refuseBatches(502),
		"earlier release": func(c *combining) {
			unknown, next := strings.NewReplacer(`"tenant":`, `"tenant2":`, `"route_digest":`, `"route_digest2":`), c.n.handler
			c.n.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				r.Body, r.ContentLength = io.NopCloser(strings.NewReader(unknown.Replace(string(body)))), -1
				next.ServeHTTP(w, r)
			})
		},
	}
	for _, token := range []string{"client", "gateway", "backup", "wrong"} {
		for name, obstacle := range obstacles {
			t.Run(token+"/"+name, func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T) {
					alone, _ := mixedCalls(t, token, func(*combining) {})
					combined, batches := mixedCalls(t, token, func(c *combining) { obstacle(c); c.fill() })
					if name == "proxy" && token == "gateway" { // The batch may have arrived, so the caller must cancel its owner.
						if !strings.HasPrefix(combined["limited"], "[unavailable") {
							t.Errorf("a refusal after a batch that may have arrived: %s", combined["limited"])
						}
						combined["limited"] = alone["limited"]
					}
					if diff := cmp.Diff(alone, combined); diff != "" {
						t.Errorf("-alone +combined:\n%s", diff)
					}
					if name == "none" && batches != 2 {
						t.Errorf("%d batches, want one with reserves and one with the calls of holders", batches)
					}
				})
			})
		}
	}
}

// mixedCalls describes the results of various calls, and the reserves that have reached the table.
func mixedCalls(t *testing.T, token string, prepare func(*combining)) (results map[string]string, batches int) {
	var mu sync.Mutex
	results = map[string]string{}
	note := func(name string, values ...any) {
		mu.Lock()
		defer mu.Unlock()
		results[name] = fmt.Sprintf("%+v", values)
	}
	n := newNetwork(always(deliver))
	var file string
	for _, role := range []string{"client", "gateway", "backup"} {
		file += fmt.Sprintf("sha256:%x acme %s\n", sha256.Sum256([]byte(role)), role)
	}
	table, err := tokens.Parse([]byte(file))
	if err != nil {
		t.Fatal(err)
	}
	limited := intake.LimitedKeeper(hooked{n.keeper, func(_ context.Context, r onced.ReserveRequest) error {
		note("node: "+string(r.Key), r)
		return nil
	}}, intake.LimitsConfig{Rate: 1, Burst: 20})
	for range 20 {
		_, _ = limited.Reserve(t.Context(), onced.ReserveRequest{ID: onced.ID{Tenant: "greedy", Key: "k"}, Owner: "o"})
	}
	n.handler = httpapi.New(httpapi.Config{
		Keeper: limited, Cluster: oneCluster{}, Authenticator: httpapi.NewTokenAuth(table), MaxResponseBytes: 100, MaxRequestBytes: 2000,
	})
	held := map[string]onced.Token{}
	for _, key := range []string{"running", "complete", "long", "header", "release", "renew", "checkpoint"} {
		r, _ := n.keeper.Reserve(t.Context(), reserveOf(key))
		held[key] = r.Record.Token
	}
	n.store(t, keyOf("replay"), []byte("stored"))
	n.store(t, keyOf("conflict"), nil)

	c := newCombining(t, n, func(cfg *client.Config) { cfg.Token, cfg.Rounds, cfg.Nodes = token, 1, threeNodes[:1] })
	defer c.finish()
	prepare(c)
	var calls sync.WaitGroup
	call := func(name string, f func() (any, error)) {
		calls.Go(func() {
			if result, err := f(); err == nil {
				note(name, result)
			} else {
				p := onced.AsProblem(err)
				note(name, p.Code, p.Detail, p.Advice(), p.RetryAfter > 0, p.Record != nil)
			}
		})
		synctest.Wait()
	}
	for key, change := range map[string]func(*onced.ReserveRequest){
		`new "/\`: func(r *onced.ReserveRequest) { r.Scope = `a "b"` }, "replay": nil, "running": nil,
		"conflict":   func(r *onced.ReserveRequest) { r.Fingerprint = "g" },
		"own tenant": func(r *onced.ReserveRequest) { r.Tenant = "" },
		"other":      func(r *onced.ReserveRequest) { r.Tenant = "other" },
		"limited":    func(r *onced.ReserveRequest) { r.Tenant = "greedy" },
		"route":      func(r *onced.ReserveRequest) { r.RouteDigest = "digest" },
		"service":    func(r *onced.ReserveRequest) { r.Service = "shop" },
	} {
		r := reserveOf(key)
		if r.Owner = "o"; change != nil {
			change(&r)
		}
		call(key, func() (any, error) {
			got, err := c.Reserve(t.Context(), r)
			return []any{got.Replayed, got.Repeated, got.Record.ID, got.Record.Owner, got.Record.Response != nil}, err
		})
	}
	for key, response := range map[string]*onced.Response{
		"complete": ok(), "long": {Status: 200, Body: make([]byte, 101)}, "header": {Status: 200, Headers: []onced.Header{{Name: "a b"}}},
	} {
		call(key, func() (any, error) {
			got, err := c.Complete(t.Context(), onced.CompleteRequest{ID: keyOf(key), Token: held[key], Response: response})
			return []any{got.ID, got.State, got.Token}, err
		})
	}
	for key, checkpoint := range map[string][]byte{"renew": nil, "checkpoint": fmt.Appendf(nil, `"%2000s"`, "")} {
		call(key, func() (any, error) {
			got, err := c.Renew(t.Context(), onced.RenewRequest{ID: keyOf(key), Token: held[key], Checkpoint: checkpoint})
			return got.LeaseExpiresAt != 0, err
		})
	}
	for key, token := range map[string]onced.Token{"release": held["release"], "replay": 999} {
		call("release "+key, func() (any, error) {
			return nil, c.Release(t.Context(), onced.ReleaseRequest{ID: keyOf(key), Token: token})
		})
	}
	calls.Wait()
	return results, len(c.sent(batchPath))
}

func TestRefusedBatchesPause(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := newCombining(t, newNetwork(always(deliver)), func(cfg *client.Config) { cfg.Timeout, cfg.TryTimeout = time.Hour, time.Hour })
		defer c.finish()
		var batches atomic.Int64
		c.before = func(r *http.Request) *http.Response {
			if r.URL.Path != batchPath {
				return nil
			}
			batches.Add(1)
			return page(404, "text/html", "")
		}
		c.fill()
		for i := range 3 {
			c.wantGranted(c.start(t.Context(), reserveOf(fmt.Sprint(i)))(), client.MaxGatherTime)
			time.Sleep(40 * time.Second)
		}
		if batches.Load() != 2 {
			t.Errorf("%d batches, want the first and one after the pause", batches.Load())
		}
	})
}

// TestEndOfOneMember ends a reserve at each stage of its batch.
func TestEndOfOneMember(t *testing.T) {
	for stage, after := range map[string]time.Duration{"gathering": time.Millisecond, "connecting": 15 * time.Millisecond, "sent": 50 * time.Millisecond} {
		t.Run(stage, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				n := newNetwork(always(deliver))
				n.serveWith(hooked{n.keeper, func(ctx context.Context, _ onced.ReserveRequest) error {
					time.Sleep(100 * time.Millisecond)
					return ctx.Err()
				}})
				c := newCombining(t, n)
				c.before = func(r *http.Request) *http.Response {
					if r.URL.Path == batchPath {
						time.Sleep(20 * time.Millisecond)
					}
					return nil
				}
				c.fill()
				ctx, cancel := context.WithCancel(t.Context())
				time.AfterFunc(after, cancel)
				ends, stays := c.start(ctx, reserveOf("ends")), c.start(t.Context(), reserveOf("stays"))
				if r := ends(); onced.CodeOf(r.err) != onced.CodeUnavailable || r.took != after {
					t.Errorf("got %+v, want an error after %s", r, after)
				}
				c.wantGranted(stays(), 120*time.Millisecond+client.MaxGatherTime)
				c.finish()
				if got := c.sent("stays"); len(got) != 1 {
					t.Errorf("the other reserve was sent in %q", got)
				}
				if stage == "sent" {
					c.wantSent("ends", batchPath, batchPath) // The second one cancels the owner.
				} else {
					c.wantSent("ends")
				}
				_, err := n.keeper.Get(t.Context(), onced.GetRequest{ID: keyOf("ends")})
				wantCode(t, err, onced.CodeKeyNotFound)
			})
		})
	}
}

// TestDeadlinesOfMembers verifies that each member waits as long as it would alone, and that the node stops when the last
// one has left.
func TestDeadlinesOfMembers(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := newCombining(t, newNetwork(always(hang)), func(cfg *client.Config) { cfg.Nodes = threeNodes[:1] }).fill()
		defer c.finish()
		results := map[time.Duration]func() reserved{}
		for _, d := range []time.Duration{time.Millisecond, 200 * time.Millisecond, time.Second, 3 * time.Second} {
			r := reserveOf(d.String())
			r.Owner = "o"
			results[d] = c.start(within(t, d), r)
		}
		for d, result := range results {
			if r := result(); r.err == nil || r.took != d {
				t.Errorf("got %+v, want an error after %s", r, d)
			}
		}
		if synctest.Wait(); c.n.open.Load() != 0 {
			t.Errorf("%d requests are still open", c.n.open.Load())
		}
	})
}

func TestMembersLeaveFrozenNode(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := newCombining(t, newNetwork(byHost(map[string]act{"n1": hang})))
		defer c.finish()
		var results []func() reserved
		for i := range 20 {
			results = append(results, c.start(t.Context(), reserveOf(fmt.Sprint(i))))
		}
		for _, result := range results {
			c.wantGranted(result(), results[0]().took+time.Millisecond) // The first one is sent alone.
		}
		if len(c.sent(batchPath)) == 0 {
			t.Error("no batch was sent")
		}
	})
}

// TestReplayInStalledBatch lets a node lose its leader. It can then replay, but not reserve.
func TestReplayInStalledBatch(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n, elected := newNetwork(always(deliver)), make(chan struct{})
		n.store(t, keyOf("stored"), nil)
		var limited atomic.Int64
		n.serveWith(hooked{n.keeper, func(_ context.Context, r onced.ReserveRequest) error {
			if r.Key == "limited" && limited.Add(1) > 1 {
				return onced.Problemf(onced.CodeRateLimited, "too many")
			}
			if r.Key != "stored" {
				<-elected
			}
			return nil
		}})
		c := newCombining(t, n).fill()
		defer c.finish()
		time.AfterFunc(2*time.Second, func() { close(elected) })
		fresh, last, replay := c.start(t.Context(), reserveOf("new")), c.start(t.Context(), reserveOf("limited")), c.start(t.Context(), reserveOf("stored"))
		if r := replay(); !r.Replayed || r.took > 300*time.Millisecond {
			t.Errorf("the replay in the batch: %+v", r)
		}
		if r := c.start(t.Context(), reserveOf("stored"))(); !r.Replayed || r.took > 0 {
			t.Errorf("a later replay: %+v", r)
		}
		c.wantGranted(fresh(), 2*time.Second)
		c.wantGranted(last(), 2*time.Second) // Only its second copy was refused.
	})
}

func TestBusyNodeGetsNoCopies(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(deliver))
		n.serveWith(hooked{n.keeper, func(_ context.Context, r onced.ReserveRequest) error {
			if r.Key == "slow" {
				time.Sleep(time.Second)
			}
			return nil
		}})
		c := newCombining(t, n).fill()
		defer c.finish()
		result := c.start(t.Context(), reserveOf("slow"))
		for i := range 10 {
			time.Sleep(100 * time.Millisecond)
			c.start(t.Context(), reserveOf(fmt.Sprint(i)))()
		}
		c.wantGranted(result(), time.Second+client.MaxGatherTime)
		c.wantSent("slow", batchPath)
	})
}

func TestLargeReplaysInBatch(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n, body := newNetwork(always(deliver)), bytes.Repeat([]byte("x"), 1<<20)
		c := newCombining(t, n, func(cfg *client.Config) { cfg.Rounds, cfg.Nodes = 1, threeNodes[:1] }).fill()
		defer c.finish()
		var replays []func() reserved
		for i := range 5 {
			n.store(t, keyOf(fmt.Sprint(i)), body)
			replays = append(replays, c.start(t.Context(), reserveOf(fmt.Sprint(i))))
		}
		c.wantGranted(c.start(t.Context(), reserveOf("new"))(), client.MaxGatherTime)
		for _, replay := range replays {
			if r := replay(); !r.Replayed || !bytes.Equal(r.Record.Response.Body, body) {
				t.Errorf("no replay: %v", r.err)
			}
		}
		c.wantSent("new", batchPath, "/v1/keys/new/reserve")
	})
}

func TestResponseLimitOfMembers(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(deliver))
		n.store(t, keyOf("long"), make([]byte, 1000))
		c := newCombining(t, n, func(cfg *client.Config) { cfg.Rounds, cfg.Nodes, cfg.MaxResponseBytes = 1, threeNodes[:1], 500 }).fill()
		defer c.finish()
		long, short := c.start(t.Context(), reserveOf("long")), c.start(t.Context(), reserveOf("short"))
		c.wantGranted(short(), client.MaxGatherTime)
		if err := long().err; err == nil || !strings.Contains(err.Error(), "exceeds 500 bytes") {
			t.Errorf("got %v", err)
		}
	})
}

// trace is sampled if it has an ID.
type trace struct {
	tracehook.Request
	id string
}

func (t trace) TraceID() string        { return t.id }
func (t trace) CallNode(h http.Header) { h.Set("Traceparent", "trace "+t.id) }

func TestCallsThatStayAlone(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := newCombining(t, newNetwork(always(deliver))).fill()
		defer c.finish()
		ctx := t.Context()
		first := c.start(tracehook.With(ctx, trace{}), reserveOf("twice"))
		waits := reserveOf("waits")
		waits.Wait = time.Second
		for _, call := range []struct {
			ctx context.Context
			r   onced.ReserveRequest
		}{
			{ctx, waits}, {ctx, reserveOf("twice")}, {within(t, 10*time.Millisecond), reserveOf("hurries")},
			{tracehook.With(ctx, trace{id: "1"}), reserveOf("sampled")},
			{httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{}), reserveOf("hooked")},
		} {
			c.wantGranted(c.start(call.ctx, call.r)(), 0)
			c.wantSent(string(call.r.Key), "/v1/keys/"+string(call.r.Key)+"/reserve")
		}
		_, _ = c.Complete(ctx, onced.CompleteRequest{ID: keyOf("large"), Token: 1, Response: &onced.Response{Status: 200, Body: make([]byte, 20<<10)}})
		c.wantSent("large", "/v1/keys/large/complete")
		_, _ = c.Resolve(ctx, onced.ResolveRequest{ID: keyOf("settled"), Reason: "checked"})
		c.wantSent("settled", "/v1/keys/settled/resolve")

		wantCode(t, first().err, onced.CodeRequestInProgress)
		if last := c.n.seen[len(c.n.seen)-1]; last.path != batchPath || last.header.Get("Traceparent") != "trace " {
			t.Errorf("the batch does not have the trace that is not sampled: %+v", last)
		}
	})
}

func TestCustomTransportGetsEachCall(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(slow))
		c := &combining{Client: newClient(t, n), t: t, n: n, unfill: func() {}}
		defer c.finish()
		for i := range 10 {
			defer c.start(t.Context(), reserveOf(fmt.Sprint(i)))()
		}
		time.Sleep(time.Second)
		c.wantSent(batchPath)
	})
}

// TestResultsReachTheirCallers lets many callers with short deadlines share a client and a few keys, in several tenants
// and scopes, over a faulty network. Each result must belong to its call, each key must be granted at most once, and no
// reservation without a holder may remain.
func TestResultsReachTheirCallers(t *testing.T) {
	for seed := range uint64(8) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) { shareClient(t, seed) })
		})
	}
}

// newFaultyClient returns a client whose requests take time, and sometimes fail.
func newFaultyClient(t *testing.T, seed uint64) *combining {
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(seed, 0))
	below := func(n int) int {
		mu.Lock()
		defer mu.Unlock()
		return random.IntN(n)
	}
	faults := []act{refuse, cut, lose, later, hang, shed, garble, gateway502}
	n := newNetwork(func(*http.Request) act {
		if below(8) == 0 {
			return faults[below(len(faults))]
		}
		return slow
	})
	n.delay = func() time.Duration { return time.Duration(below(20)) * time.Millisecond }
	c := newCombining(t, n)
	// The delays ignore cancellation, so a probe of the closed client can still be in one.
	t.Cleanup(func() { time.Sleep(time.Second) })
	c.before = func(*http.Request) *http.Response {
		time.Sleep(time.Duration(below(3)) * time.Millisecond)
		return nil
	}
	c.after = func(r *http.Request, response *http.Response) {
		if r.URL.Path != batchPath || below(8) != 0 {
			return
		}
		var b struct {
			Results []json.RawMessage `json:"results"`
		}
		if json.NewDecoder(response.Body).Decode(&b) == nil && len(b.Results) > 0 { // The results no longer have their places.
			b.Results = [][]json.RawMessage{b.Results[1:], slices.Concat(b.Results[:1], b.Results)}[below(2)]
		}
		body, _ := json.Marshal(b)
		response.Body, response.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	}
	return c
}

func shareClient(t *testing.T, seed uint64) {
	c := newFaultyClient(t, seed)
	random := rand.New(rand.NewPCG(seed, 1))
	var mu sync.Mutex
	grants := map[onced.ID]int{}
	var callers sync.WaitGroup
	for i := range 600 {
		id := onced.ID{Tenant: fmt.Sprint("t", random.IntN(3)), Scope: fmt.Sprint("s", random.IntN(2)), Key: onced.Key(fmt.Sprint(random.IntN(40)))}
		mu.Lock()
		grants[id] = 0
		mu.Unlock()
		start := time.Duration(random.IntN(10))*5*time.Second + time.Duration(random.IntN(20))*time.Millisecond
		patience := time.Duration(random.IntN(1<<random.IntN(16))) * time.Millisecond
		callers.Go(func() {
			time.Sleep(time.Second + start)
			ctx, cancel := context.WithCancel(context.Background())
			defer time.AfterFunc(patience, cancel).Stop()
			if runOnce(ctx, t, c, id, fmt.Sprint("/", i, "/")) {
				mu.Lock()
				defer mu.Unlock()
				grants[id]++
			}
		})
	}
	callers.Wait()
	c.n.become(always(deliver))
	c.finish()
	for id, count := range grants {
		rec, _ := c.n.keeper.Get(t.Context(), onced.GetRequest{ID: id})
		if want := []onced.State{onced.StateAbsent, onced.StateCompleted}; count > 1 || rec.State != want[count] {
			t.Errorf("%v was granted %d times, and is %s", id, count, rec.State)
		}
	}
	if n := len(c.sent(batchPath)); n < 20 {
		t.Errorf("only %d batches were sent", n)
	}
}

// runOnce reserves and completes a key, and reports whether it got the reservation. Each result contains the key or the
// caller's name.
func runOnce(ctx context.Context, t *testing.T, c *combining, id onced.ID, name string) bool {
	text := fmt.Sprint(id.Tenant, id.Scope, id.Key)
	r, err := c.Reserve(ctx, onced.ReserveRequest{ID: id, Fingerprint: text, OwnerSuffix: name, Lease: time.Hour})
	switch code := onced.CodeOf(err); {
	case code == onced.CodeUnavailable:
		return false
	case code == onced.CodeRequestInProgress && onced.AsProblem(err).Record.ID == id:
		return false
	case err == nil && r.Replayed && string(r.Record.Response.Body) == text:
		return false
	case err != nil || r.Replayed || !bytes.HasSuffix([]byte(r.Record.Owner), []byte(name)):
		t.Errorf("the reserve of %v by %s: %+v, %v", id, name, r, err)
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Minute)
	defer cancel()
	rec, err := c.Complete(ctx, onced.CompleteRequest{ID: id, Token: r.Record.Token, Response: &onced.Response{Status: 200, Body: []byte(text)}})
	if err != nil || rec.ID != id || rec.Token != r.Record.Token {
		t.Errorf("the complete of %v by %s: %+v, %v", id, name, rec, err)
	}
	return true
}
