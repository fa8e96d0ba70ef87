package client_test

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/seeds"
	"github.com/onced/onced/lab/testenv"
)

// TestCalls compares the result of each call over HTTP with that of the Keeper.
func TestCalls(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(deliver))
		c := newClient(t, n)
		defer finish(t, c, n)
		ctx := t.Context()
		id := onced.ID{Tenant: "acme", Scope: "POST /a b", Key: `a/b "c",%2F`}
		r, err := c.Reserve(ctx, onced.ReserveRequest{ID: id, Fingerprint: "fé", Lease: time.Minute, Tombstone: time.Hour, OnLapse: onced.Retry})
		if err != nil || r.Replayed || r.Record.Token == 0 || r.Record.Owner == "" || r.Record.Attempt != 1 || r.Record.Lease != time.Minute {
			t.Fatalf("reserve: %+v, %v", r, err)
		}
		token := r.Record.Token
		renewed, err := c.Renew(ctx, onced.RenewRequest{ID: id, Token: token, Lease: 2 * time.Minute, Checkpoint: []byte(`{"step":1}`)})
		if err != nil || renewed.LeaseExpiresAt != onced.InstantOf(time.Now().Add(2*time.Minute)) {
			t.Fatalf("renew: %+v, %v", renewed, err)
		}
		again, err := c.Reserve(ctx, onced.ReserveRequest{ID: id, Fingerprint: "fé", Owner: r.Record.Owner})
		if err != nil || !again.Repeated || again.Record.Token != token || string(again.Record.Checkpoint) != `{"step":1}` {
			t.Errorf("repeated reserve: %+v, %v", again, err)
		}
		_, err = c.Reserve(ctx, onced.ReserveRequest{ID: id, Fingerprint: "other"})
		wantCode(t, err, onced.CodeConflict)
		_, err = c.Reserve(ctx, onced.ReserveRequest{ID: id, Fingerprint: "fé"})
		wantCode(t, err, onced.CodeRequestInProgress)
		if p := onced.AsProblem(err); p.RetryAfter == 0 {
			t.Errorf("got no RetryAfter in %+v", p)
		}
		response := &onced.Response{Status: 201, Headers: []onced.Header{{Name: "X", Value: "1"}, {Name: "X", Value: "\xff"}}, Body: []byte{0, 0xff}}
		done, err := c.Complete(ctx, onced.CompleteRequest{ID: id, Token: token, Response: response})
		if err != nil || done.State != onced.StateCompleted || done.ID != id {
			t.Fatalf("complete: %+v, %v", done, err)
		}
		replay, err := c.Reserve(ctx, onced.ReserveRequest{ID: id, Fingerprint: "fé"})
		if diff := cmp.Diff(response, replay.Record.Response); err != nil || !replay.Replayed || diff != "" {
			t.Errorf("replay: %v, %s", err, diff)
		}
		got, err := c.Get(ctx, onced.GetRequest{ID: id})
		want, _ := n.keeper.Get(ctx, onced.GetRequest{ID: id})
		if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(onced.Record{}, "OnLapse", "Lease", "Retention", "Tombstone", "Checkpoint", "LeaseExpiresAt")); err != nil || diff != "" {
			t.Errorf("get: %v, %s", err, diff)
		}
		wantCode(t, c.Release(ctx, onced.ReleaseRequest{ID: id, Token: token}), onced.CodeAlreadyCompleted)
		if err := c.Forget(ctx, onced.ForgetRequest{ID: id, Reason: "a test"}); err != nil {
			t.Errorf("forget: %v", err)
		}
		_, err = c.Get(ctx, onced.GetRequest{ID: id, Stale: true})
		wantCode(t, err, onced.CodeKeyNotFound)
	})
}

func TestOperatorCalls(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(deliver))
		c := newClient(t, n)
		defer finish(t, c, n)
		for _, name := range []string{"a", "b", "."} {
			r, err := c.Reserve(t.Context(), reserveOf(name))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := c.Complete(t.Context(), onced.CompleteRequest{ID: keyOf(name), Token: r.Record.Token, Unknown: true}); err != nil {
				t.Fatal(err)
			}
		}
		page, err := c.List(t.Context(), onced.ListRequest{Tenant: "acme", State: onced.StateUnknown, Limit: 2})
		if err != nil || len(page.Records) != 2 || page.NextCursor == "" {
			t.Fatalf("list: %+v, %v", page, err)
		}
		scope := ""
		rest, err := c.List(t.Context(), onced.ListRequest{Tenant: "acme", Cursor: page.NextCursor, Scope: &scope})
		if err != nil || len(rest.Records) != 1 || rest.NextCursor != "" {
			t.Errorf("second page: %+v, %v", rest, err)
		}
		done, err := c.Resolve(t.Context(), onced.ResolveRequest{ID: keyOf("a"), Response: ok(), Reason: "seen"})
		if err != nil || done.State != onced.StateCompleted {
			t.Errorf("resolve completed: %+v, %v", done, err)
		}
		freed, err := c.Resolve(t.Context(), onced.ResolveRequest{ID: keyOf("."), Reason: "not seen"})
		if err != nil || freed.State != onced.StateAbsent {
			t.Errorf("resolve released: %+v, %v", freed, err)
		}
		wantCode(t, c.Forget(t.Context(), onced.ForgetRequest{ID: keyOf("b")}), onced.CodeOutcomeUnknown)
	})
}

// TestFailover sends a reserve over a network on which tries fail in different ways.
func TestFailover(t *testing.T) {
	for _, c := range []struct {
		name  string
		acts  map[string]act
		code  onced.Code
		hosts string // the nodes that get the call, in order
	}{
		{"the first works", nil, "", "n1"},
		{"refused", map[string]act{"n1": refuse}, "", "n1 n2"},
		{"cut", map[string]act{"n1": cut, "n2": cut}, "", "n1 n2 n3"},
		{"response lost", map[string]act{"n1": lose}, "", "n1 n2"},
		{"hangs", map[string]act{"n1": hang}, "", "n1 n2"},
		{"503", map[string]act{"n1": shed, "n2": refuse}, "", "n1 n2 n3"},
		{"a page instead", map[string]act{"n1": garble}, "", "n1 n2"},
		{"502", map[string]act{"n1": gateway502}, "", "n1 n2"},
	} {
		t.Run(c.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				n := newNetwork(byHost(c.acts))
				cl := newClient(t, n)
				r, err := cl.Reserve(within(t, 10*time.Second), reserveOf("k"))
				wantCode(t, err, c.code)
				if r.Record.Token != 1 || r.Record.Attempt != 1 {
					t.Errorf("got another reservation: %+v", r)
				}
				finish(t, cl, n)
				if got := strings.Join(n.hosts(), " "); got != c.hosts {
					t.Errorf("called %s, want %s", got, c.hosts)
				}
			})
		})
	}
}

// TestOneOwner verifies that all tries of a reserve have the same owner.
func TestOneOwner(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		tries := 0
		n := newNetwork(func(*http.Request) act {
			if tries++; tries < 7 {
				return lose
			}
			return deliver
		})
		c := newClient(t, n)
		r, err := c.Reserve(within(t, time.Minute), reserveOf("k"))
		if err != nil || !r.Repeated || r.Record.Attempt != 1 {
			t.Errorf("%+v, %v", r, err)
		}
		finish(t, c, n)
		for _, s := range n.seen {
			if s.body != n.seen[0].body || !strings.Contains(s.body, `"owner":"`+r.Record.Owner) {
				t.Errorf("the body of a try differs: %s", s.body)
			}
			if s.rewindable || s.header.Get(onced.KeyHeader) != "" {
				t.Errorf("net/http could repeat the request: %+v", s)
			}
		}
	})
}

// TestLateReservation verifies that the caller does not get a reservation whose lease may have expired. The outcome of
// its operation may already be settled.
func TestLateReservation(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(lose))
		c := newClient(t, n)
		time.AfterFunc(time.Second, func() { n.become(always(refuse)) })
		time.AfterFunc(45*time.Second, func() { n.become(always(deliver)) })
		r := reserveOf("k")
		r.Lease = 30 * time.Second
		_, err := c.Reserve(within(t, 5*time.Minute), r)
		wantCode(t, err, onced.CodeUnavailable)
		finish(t, c, n)
		if _, err := n.keeper.Get(t.Context(), onced.GetRequest{ID: keyOf("k")}); onced.CodeOf(err) != onced.CodeKeyNotFound {
			t.Errorf("the reservation was not canceled: %v", err)
		}
	})
}

// TestReasonOfFailure verifies that the error of a call contains why a node failed, even if the last try ended with the call.
func TestReasonOfFailure(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		tries := 0
		n := newNetwork(func(*http.Request) act {
			if tries++; tries == 1 {
				return refuse
			}
			return hang
		})
		c := newClient(t, n, func(c *client.Config) { c.Nodes = threeNodes[:1] })
		_, err := c.Get(within(t, time.Second), onced.GetRequest{ID: keyOf("k")})
		if err == nil || !strings.Contains(err.Error(), "connection refused") {
			t.Errorf("got %v", err)
		}
		finish(t, c, n)
	})
}

// TestFinalErrors verifies that a call is not repeated after a node has refused it.
func TestFinalErrors(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(deliver))
		c := newClient(t, n)
		defer finish(t, c, n)
		if _, err := c.Reserve(t.Context(), reserveOf("k")); err != nil {
			t.Fatal(err)
		}
		other := reserveOf("k")
		other.Fingerprint = "g"
		for _, call := range []struct {
			want onced.Code
			do   func() error
		}{
			{onced.CodeRequestInProgress, func() error { _, err := c.Reserve(t.Context(), reserveOf("k")); return err }},
			{onced.CodeConflict, func() error { _, err := c.Reserve(t.Context(), other); return err }},
			{onced.CodeStaleToken, func() error { return c.Release(t.Context(), onced.ReleaseRequest{ID: keyOf("k"), Token: 9}) }},
			{onced.CodeKeyNotFound, func() error { _, err := c.Get(t.Context(), onced.GetRequest{ID: keyOf("none")}); return err }},
		} {
			before := len(n.hosts())
			wantCode(t, call.do(), call.want)
			if tries := len(n.hosts()) - before; tries != 1 {
				t.Errorf("%s: %d tries", call.want, tries)
			}
		}
	})
}

// TestRetryAfter verifies that a node gets no calls before its Retry-After, while others do.
func TestRetryAfter(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		start := time.Now()
		n := newNetwork(func(*http.Request) act {
			if time.Since(start) < 900*time.Millisecond {
				return shed
			}
			return deliver
		})
		c := newClient(t, n)
		defer finish(t, c, n)
		if _, err := c.Reserve(within(t, 5*time.Second), reserveOf("k")); err != nil {
			t.Error(err)
		}
		if took := time.Since(start); took != time.Second || len(n.seen) != 4 {
			t.Errorf("%d tries in %s, want three immediately and one after 1s", len(n.seen), took)
		}
		// The deadline is earlier, so the call fails immediately.
		n.become(always(shed))
		start = time.Now()
		_, err := c.Get(within(t, 800*time.Millisecond), onced.GetRequest{ID: keyOf("k")})
		wantCode(t, err, onced.CodeUnavailable)
		if p := onced.AsProblem(err); time.Since(start) != 0 || p.RetryAfter != time.Second || !strings.Contains(p.Detail, "no leader") {
			t.Errorf("after %s: %+v", time.Since(start), p)
		}
	})
}

// TestFailoverLogRate verifies that failovers are logged once per second at most.
func TestFailoverLogRate(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var log bytes.Buffer
		n := newNetwork(always(refuse))
		c := newClient(t, n, func(cfg *client.Config) { cfg.Logger, cfg.Rounds = slog.New(slog.NewTextHandler(&log, nil)), 2 })
		defer finish(t, c, n)
		start := time.Now()
		for time.Since(start) < 10*time.Second {
			_, _ = c.Get(t.Context(), onced.GetRequest{ID: keyOf("k")})
		}
		if lines := strings.Count(log.String(), "switching to the next"); lines < 9 || lines > 11 || len(n.hosts()) < 200 {
			t.Errorf("got %d log lines for %d tries", lines, len(n.hosts()))
		}
	})
}

// TestRounds verifies that Config.Rounds ends a call before its deadline.
func TestRounds(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(refuse))
		c := newClient(t, n, func(cfg *client.Config) { cfg.Rounds = 1 })
		defer finish(t, c, n)
		start := time.Now()
		_, err := c.Get(t.Context(), onced.GetRequest{ID: keyOf("k")})
		wantCode(t, err, onced.CodeUnavailable)
		if got := strings.Join(n.hosts(), " "); got != "n1 n2 n3" || time.Since(start) != 0 {
			t.Errorf("called %s in %s", got, time.Since(start))
		}
		for _, node := range threeNodes {
			if !strings.Contains(err.Error(), node) {
				t.Errorf("the error does not mention %s: %v", node, err)
			}
		}
	})
}

// TestOperatorCallsAreSentOnce verifies that an operator's call is not repeated if it may have arrived,
// because the record may have changed since.
func TestOperatorCallsAreSentOnce(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		for _, c := range []struct {
			act   act
			tries int
		}{{refuse, 2}, {lose, 1}, {shed, 1}} {
			n := newNetwork(byHost(map[string]act{"n1": c.act}))
			cl := newClient(t, n)
			err := cl.Forget(within(t, 10*time.Second), onced.ForgetRequest{ID: keyOf("k")})
			if c.tries == 1 {
				wantCode(t, err, onced.CodeUnavailable)
			} else {
				wantCode(t, err, onced.CodeKeyNotFound)
			}
			if got := len(n.hosts()); got != c.tries {
				t.Errorf("act %d: %d tries, want %d", c.act, got, c.tries)
			}
			finish(t, cl, n)
		}
	})
}

// TestWaitIsShared verifies that the time a call has waited at one node is not repeated at the next.
func TestWaitIsShared(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(func(r *http.Request) act {
			if r.URL.Hostname() == "n1" && r.URL.Path != "/readyz" {
				return hang
			}
			return deliver
		})
		c := newClient(t, n)
		if _, err := n.keeper.Reserve(t.Context(), reserveOf("k")); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		r := reserveOf("k")
		r.Wait = 8 * time.Second
		_, err := c.Reserve(t.Context(), r)
		wantCode(t, err, onced.CodeRequestInProgress)
		if took := time.Since(start).Truncate(10 * time.Millisecond); took != 8*time.Second+client.DefaultTryTimeout {
			t.Errorf("the call took %s", took)
		}
		finish(t, c, n)
		if first, last := n.seen[0].body, n.seen[len(n.seen)-1].body; !strings.Contains(first, `"wait":"8s"`) || strings.Contains(last, "wait") {
			t.Errorf("%s, then %s", first, last)
		}
	})
}

func TestHeaders(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(deliver))
		c := newClient(t, n, func(cfg *client.Config) { cfg.Token, cfg.Tenant = "secret", "ours" })
		defer finish(t, c, n)
		if _, err := c.Reserve(t.Context(), onced.ReserveRequest{ID: onced.ID{Key: "k"}}); err != nil {
			t.Fatal(err)
		}
		if h := n.seen[0].header; h.Get("Authorization") != "Bearer secret" || h.Get("Onced-Tenant") != "ours" || h.Get("Content-Type") != "application/json" {
			t.Errorf("%v", h)
		}
		if _, err := n.keeper.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "ours", Key: "k"}}); err != nil {
			t.Error(err)
		}
	})
}

// TestInvalidRequests verifies that invalid requests fail without calling a node.
func TestInvalidRequests(t *testing.T) {
	n := newNetwork(always(deliver))
	c := newClient(t, n)
	defer finish(t, c, n)
	for name, call := range map[string]func() error{
		"tenant": func() error { return c.Forget(t.Context(), onced.ForgetRequest{ID: onced.ID{Tenant: "a b", Key: "k"}}) },
		"no key": func() error { return c.Forget(t.Context(), onced.ForgetRequest{ID: onced.ID{Tenant: "a"}}) },
		"fingerprint": func() error {
			_, err := c.Reserve(t.Context(), onced.ReserveRequest{ID: keyOf("k"), Fingerprint: "\xff"})
			return err
		},
		"no token": func() error { _, err := c.Renew(t.Context(), onced.RenewRequest{ID: keyOf("k")}); return err },
		"wait": func() error {
			_, err := c.Get(t.Context(), onced.GetRequest{ID: keyOf("k"), Wait: time.Hour})
			return err
		},
		"list": func() error { _, err := c.List(t.Context(), onced.ListRequest{Tenant: "ü"}); return err },
	} {
		if code := onced.CodeOf(call()); code != onced.CodeInvalidRequest && code != onced.CodeKeyInvalid {
			t.Errorf("%s: code %q", name, code)
		}
	}
	if len(n.hosts()) != 0 {
		t.Errorf("called %v", n.hosts())
	}
}

func TestInvalidConfig(t *testing.T) {
	for _, c := range []struct {
		cfg  client.Config
		want string
	}{
		{client.Config{Nodes: []string{}}, "the list of nodes is empty"},
		{client.Config{Nodes: []string{"n1:8480"}}, "not the URL of a node"},
		{client.Config{Nodes: []string{"http://n1:8480/v1"}}, "not the URL of a node"},
		{client.Config{Nodes: []string{"http://n1:1", "http://n1:1/"}}, "twice"},
		{client.Config{Nodes: threeNodes, Tenant: "a b"}, "tenant"},
		{client.Config{Nodes: threeNodes, Token: "a\nb"}, "token"},
		{client.Config{Nodes: threeNodes, Timeout: -1}, "negative"},
		{client.Config{Nodes: threeNodes, RootCAs: x509.NewCertPool(), Transport: http.DefaultTransport}, "RootCAs"},
	} {
		if _, err := client.New(c.cfg); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, want %q", c.cfg, err, c.want)
		}
	}
}

// TestFailedReserveIsCanceled verifies that a reserve with an unknown outcome leaves no reservation, no
// matter when its tries arrive.
func TestFailedReserveIsCanceled(t *testing.T) {
	for name, a := range map[string]act{"lost responses": lose, "late arrival": later, "hangs": hang} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				n := newNetwork(always(a))
				n.delay = func() time.Duration { return 5 * time.Second }
				c := newClient(t, n)
				_, err := c.Reserve(within(t, 2*time.Second), reserveOf("k"))
				wantCode(t, err, onced.CodeUnavailable)
				n.become(always(deliver))
				finish(t, c, n)
				_, err = n.keeper.Get(context.Background(), onced.GetRequest{ID: keyOf("k")})
				wantCode(t, err, onced.CodeKeyNotFound)
				if last := n.seen[len(n.seen)-1]; !strings.HasSuffix(last.path, "/release") || !strings.Contains(last.body, `"owner"`) {
					t.Errorf("the last request is %+v, want a cancel", last)
				}
			})
		})
	}
}

// TestNothingToCancel verifies that the client does not cancel a reserve if nothing was sent, or if the
// caller supplied the owner.
func TestNothingToCancel(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		own := reserveOf("k")
		own.Owner = "mine"
		for _, c := range []struct {
			act act
			r   onced.ReserveRequest
		}{{refuse, reserveOf("k")}, {shed, own}} {
			n := newNetwork(always(c.act))
			cl := newClient(t, n)
			_, err := cl.Reserve(within(t, 2*time.Second), c.r)
			wantCode(t, err, onced.CodeUnavailable)
			n.become(always(deliver))
			finish(t, cl, n)
			if slices.ContainsFunc(n.seen, func(s seen) bool { return strings.Contains(s.path, "release") }) {
				t.Errorf("act %d: a cancel was sent", c.act)
			}
		}
	})
}

// TestCloseTimeout verifies that Close respects its context while a cancel keeps failing.
func TestCloseTimeout(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(hang))
		c := newClient(t, n)
		_, err := c.Reserve(within(t, time.Second), reserveOf("k"))
		wantCode(t, err, onced.CodeUnavailable)
		start := time.Now()
		if err := c.Close(within(t, 3*time.Second)); err == nil || time.Since(start) != 3*time.Second {
			t.Errorf("%v after %s", err, time.Since(start))
		}
		n.late.Wait()
	})
}

// TestCloseWithNothingToCancel verifies that an ended context is no error if Close has nothing to wait for.
func TestCloseWithNothingToCancel(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for range 64 { // A select picks one of its ready cases at random.
		if err := newClient(t, newNetwork(always(hang))).Close(ended); err != nil {
			t.Fatal(err)
		}
	}
}

func TestEnvironment(t *testing.T) {
	const two = "http://n1:1,http://n2:1"
	both, own := []string{"http://n1:1", "http://n2:1"}, []string{"http://n3:1"}
	for _, c := range []struct {
		name         string
		nodes, token string // in the environment
		cfg          client.Config
		wantNodes    []string
		wantHeader   string
	}{
		{"empty variables", "", "", client.Config{}, []string{"http://127.0.0.1:8480"}, ""},
		{"only a token", "", "secret", client.Config{}, []string{"http://127.0.0.1:8480"}, "Bearer secret"},
		{"both variables", two, "secret", client.Config{}, both, "Bearer secret"},
		{"whitespace", " http://n1:1/ ,\thttp://n2:1\r\n", " secret\r\n", client.Config{}, both, "Bearer secret"},
		{"blank token", two, "\n", client.Config{}, both, ""},
		{"own token", two, "not valid", client.Config{Token: "own"}, both, "Bearer own"},
		{"own nodes get no token", two, "secret", client.Config{Nodes: own}, own, ""},
		{"own nodes and invalid variables", "not valid", "not valid", client.Config{Nodes: own, Token: "own"}, own, "Bearer own"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("ONCED_NODES", c.nodes)
			t.Setenv("ONCED_TOKEN", c.token)
			testenv.InVirtualTime(t, func(t *testing.T) {
				var calls []string
				n := newNetwork(func(r *http.Request) act {
					if r.Method == http.MethodPost {
						calls = append(calls, "http://"+r.URL.Host+" "+r.Header.Get("Authorization"))
					}
					return deliver
				})
				c.cfg.Transport = n // This network opens no sockets.
				k, err := client.New(c.cfg)
				if err != nil {
					t.Fatal(err)
				}
				defer finish(t, k, n)
				if !slices.Equal(k.Settings().Nodes, c.wantNodes) {
					t.Errorf("nodes are %q, want %q", k.Settings().Nodes, c.wantNodes)
				}
				if _, err := k.Reserve(t.Context(), reserveOf("k")); err != nil {
					t.Fatal(err)
				}
				if want := []string{c.wantNodes[0] + " " + c.wantHeader}; !slices.Equal(calls, want) {
					t.Errorf("calls are %q, want %q", calls, want)
				}
			})
		})
	}
}

func TestInvalidEnvironment(t *testing.T) {
	for _, c := range []struct{ nodes, token, want string }{
		{"n1:8480", "", `ONCED_NODES: "n1:8480" is not the URL of a node`},
		{"http://n1:1,", "", `ONCED_NODES: "" is not the URL of a node`},
		{" ", "", `ONCED_NODES: " " is not the URL of a node`},
		{"http://n1:1 http://n2:1", "", `ONCED_NODES: "http://n1:1 http://n2:1" is not the URL of a node`},
		{"http://n1:1,http://n1:1/", "", "ONCED_NODES: the node http://n1:1 is listed twice"},
		{"http://n1:1", "secret\nsecond line", "ONCED_TOKEN: the token has byte 0x0A at position 6"},
	} {
		t.Setenv("ONCED_NODES", c.nodes)
		t.Setenv("ONCED_TOKEN", c.token)
		_, err := client.New(client.Config{})
		if err == nil || !strings.HasPrefix(err.Error(), c.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q, %q: got %v, want %q without the token", c.nodes, c.token, err, c.want)
		}
	}
}

func TestAuthorityFromEnvironment(t *testing.T) {
	authority := certtest.New(t)
	for _, c := range []struct {
		nodes, file string
		cfg         client.Config
		want        *x509.CertPool
	}{
		{"https://n1:1", authority.File, client.Config{}, authority.Pool()},
		{"HTTPS://n1:1", authority.File, client.Config{}, authority.Pool()},
		{"https://n1:1", "", client.Config{}, nil},
		{"http://n1:1", "missing.crt", client.Config{}, nil},
		{"https://n1:1", "missing.crt", client.Config{RootCAs: authority.Pool()}, authority.Pool()},
		{"https://n1:1", "missing.crt", client.Config{Transport: http.DefaultTransport}, nil},
		{"https://n1:1", "missing.crt", client.Config{Nodes: []string{"https://n2:1"}}, nil},
	} {
		t.Setenv("ONCED_NODES", c.nodes)
		t.Setenv("ONCED_CA", c.file)
		if k, err := client.New(c.cfg); err != nil || !k.Settings().RootCAs.Equal(c.want) {
			t.Errorf("%+v: the client has other authorities; error: %v", c, err)
		}
	}
	if _, err := client.New(client.Config{}); err == nil || !strings.HasPrefix(err.Error(), "ONCED_CA: ") {
		t.Errorf("got %v for a missing file", err)
	}
}

// TestOnce sends many reserves for a few keys, each with its own client, over a network that loses,
// delays, and changes messages. Each key must be granted at most once, and no reservation without a
// holder may remain.
func TestOnce(t *testing.T) {
	for seed := range seeds.All(t, 10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) { once(t, seeds.Shared(seed)) })
		})
	}
}

const (
	onceKeys    = 12
	oncePerKey  = 6
	faultChance = 0.6
)

func once(t *testing.T, random *rand.Rand) {
	faults := []act{refuse, cut, lose, later, hang, shed, garble, gateway502}
	n := newNetwork(func(*http.Request) act { // under the network's lock
		if random.Float64() < faultChance {
			return faults[random.IntN(len(faults))]
		}
		return deliver
	})
	n.elect("n2")
	n.delay = func() time.Duration { return time.Duration(random.Int64N(int64(10 * time.Second))) }
	var clients []*client.Client
	for range 3 {
		clients = append(clients, newClient(t, n))
	}
	var mu sync.Mutex
	grants := map[string]int{}
	var callers sync.WaitGroup
	for i := range onceKeys * oncePerKey {
		key, c := fmt.Sprintf("key-%d", i%onceKeys), clients[i%len(clients)]
		start, patience := time.Duration(random.IntN(3000))*time.Millisecond, time.Duration(random.IntN(6000))*time.Millisecond
		callers.Go(func() {
			time.Sleep(start)
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			r, err := c.Reserve(ctx, reserveOf(key))
			if err != nil || r.Replayed {
				return
			}
			mu.Lock()
			grants[key]++
			mu.Unlock()
			time.Sleep(time.Second)
			ctx, cancel = context.WithTimeout(context.Background(), time.Hour)
			defer cancel()
			if _, err := c.Complete(ctx, onced.CompleteRequest{ID: keyOf(key), Token: r.Record.Token, Response: ok()}); err != nil {
				t.Errorf("%s: complete: %v", key, err)
			}
		})
	}
	callers.Wait()
	n.become(always(deliver))
	for _, c := range clients {
		if err := c.Close(context.Background()); err != nil {
			t.Error(err)
		}
	}
	n.late.Wait()
	for i := range onceKeys {
		key := fmt.Sprintf("key-%d", i)
		rec, _ := n.keeper.Get(context.Background(), onced.GetRequest{ID: keyOf(key)})
		switch {
		case grants[key] > 1:
			t.Errorf("%s was granted %d times", key, grants[key])
		case grants[key] == 1 && rec.State != onced.StateCompleted:
			t.Errorf("%s was granted, but its state is %s", key, rec.State)
		case grants[key] == 0 && rec.State != onced.StateAbsent:
			t.Errorf("%s was not granted to anyone, but its state is %s", key, rec.State)
		}
	}
	if len(grants) == 0 {
		t.Error("no reserve succeeded")
	}
}
