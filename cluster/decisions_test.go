package cluster_test

import (
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// wantProblem verifies the code of an error, and that its detail contains a text.
func wantProblem(t testing.TB, err error, code onced.Code, text string) {
	t.Helper()
	if onced.CodeOf(err) != code || err != nil && !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %q with %q", err, code, text)
	}
}

// giveUp reports that the outcome of a reservation is unknown.
func (c *virtualCluster) giveUp(r onced.Record) onced.Record {
	c.t.Helper()
	_, err := c.nodes[0].Complete(c.t.Context(), onced.CompleteRequest{ID: r.ID, Token: r.Token, Unknown: true})
	c.must(err)
	return r
}

func (c *virtualCluster) wantDecisions(key string, want int) {
	c.t.Helper()
	history, err := c.nodes[0].KeyHistory(c.t.Context(), id(key))
	if err != nil || len(history.Decisions) != want {
		c.t.Errorf("%s has the decisions %+v (%v), want %d", key, history.Decisions, err, want)
	}
}

func TestSecondOperatorLearnsWhoDecided(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		t, ctx := c.t, c.t.Context()
		_, first, second := c.leaderAndFollowers()
		resolve := func(r onced.Record, body string) func(int, string, string) error {
			return func(node int, who, reason string) error {
				request := onced.ResolveRequest{ID: r.ID, Token: r.Token, Who: who, Reason: reason, Resume: r.Operation != nil}
				if body != "" {
					request.Response = response(body)
				}
				_, err := c.nodes[node].Resolve(ctx, request)
				return err
			}
		}
		paid := c.reserve(payment("allowed", "A-1"))
		c.complete(paid, 201)
		allow := func(node int, who, reason string) error {
			_, err := c.nodes[node].Allow(ctx, onced.AllowRequest{ID: paid.ID, Token: paid.Token, Who: who, Reason: reason})
			return err
		}
		released := c.giveUp(c.reserve(onced.ReserveRequest{ID: id("released")}))
		completed := c.giveUp(c.reserve(onced.ReserveRequest{ID: id("completed")}))
		for _, tc := range []struct {
			action string
			call   func(node int, who, reason string) error
			want   onced.Code
		}{
			{"released", resolve(released, ""), onced.CodeStaleToken},
			{"completed", resolve(completed, "ch_1"), onced.CodeAlreadyCompleted},
			{"allowed", allow, onced.CodeStaleToken},
			{"resumed", resolve(c.giveUp(c.reserve(calling("resumed"))), ""), onced.CodeStaleToken},
		} {
			c.must(tc.call(first, "ann", "ticket 1"))
			wantProblem(t, tc.call(second, "bob", "ticket 1"), tc.want, `"ann" `+tc.action)
			wantProblem(t, tc.call(second, "ann", "ticket 2"), tc.want, `"ticket 1"`)
			wantProblem(t, tc.call(second, "ann", "ticket 1"), "", "")
			c.wantDecisions(tc.action, 1)
		}
		wantProblem(t, resolve(completed, "ch_2")(first, "ann", "ticket 1"), onced.CodeAlreadyCompleted, `"ann" completed`)
		wantProblem(t, resolve(completed, "")(first, "bob", "ticket 1"), onced.CodeAlreadyCompleted, `"ann" completed`)

		// A retry has taken the released key before the operator repeats the call.
		retry := c.reserve(onced.ReserveRequest{ID: id("released")})
		wantProblem(t, resolve(released, "")(first, "ann", "ticket 1"), "", "")
		wantProblem(t, resolve(released, "")(first, "bob", "ticket 1"), onced.CodeStaleToken, `"ann" released`)
		wantProblem(t, resolve(retry, "")(first, "ann", "ticket 1"), onced.CodeRequestInProgress, "still running")

		// The decision about the first attempt says nothing about the second, which a lookup has freed.
		c.must(c.nodes[0].Release(ctx, onced.ReleaseRequest{ID: retry.ID, Token: c.giveUp(retry).Token, ByLookup: true}))
		wantProblem(t, resolve(retry, "")(first, "bob", "ticket 3"), "", "")
	})
}

func TestResultOfFunctionMustBeReadable(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		unknown := func(r onced.ReserveRequest) onced.ID {
			granted, err := c.nodes[0].Reserve(c.t.Context(), r)
			c.must(err)
			return c.giveUp(granted.Record).ID
		}
		complete := func(id onced.ID, status int, body string) error {
			r := onced.ResolveRequest{ID: id, Response: &onced.Response{Status: status, Body: []byte(body)}}
			_, err := c.nodes[0].Resolve(c.t.Context(), r)
			return err
		}
		for _, function := range []onced.ID{
			unknown(calling("named")),
			unknown(stepRequest(c.reserve(calling("steps")), "charge")),
			unknown(onced.ReserveRequest{ID: id("once"), Fingerprint: "f1:a"}),
		} {
			for _, body := range []string{"Refunded by hand", "", "\"\xff\""} {
				wantProblem(c.t, complete(function, 200, body), onced.CodeInvalidRequest, "a body in JSON")
			}
			wantProblem(c.t, complete(function, 402, "{}"), onced.CodeInvalidRequest, "the status 200")
			c.must(complete(function, 201, `"Refunded by hand"`))
		}
		for _, r := range []onced.ReserveRequest{
			{ID: id("middleware"), Fingerprint: "f1:a", Request: "POST /pay"},
			{ID: id("gateway"), Fingerprint: "f1:a", Service: "shop"},
			{ID: id("api"), Fingerprint: "a"},
		} {
			c.must(complete(unknown(r), 402, "Refunded by hand"))
		}
	})
}

func TestResumeNeedsSettledSteps(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx := c.t.Context()
		interrupt := func(key string, lookup *onced.Lookup) (step onced.Record) {
			op := c.reserve(calling(key))
			r := stepRequest(op, "charge")
			r.Lookup, r.Timeout = lookup, time.Second
			granted, err := c.nodes[0].Reserve(ctx, r)
			c.must(err)
			defer c.giveUp(op)
			return c.giveUp(granted.Record)
		}
		resume := func(key string) error {
			_, err := c.nodes[0].Resolve(ctx, onced.ResolveRequest{ID: id(key), Resume: true})
			return err
		}
		step := interrupt("stuck", nil)
		wantProblem(c.t, resume("stuck"), onced.CodeOutcomeUnknown, `"charge" is unknown`)
		c.wantDecisions("stuck", 0)
		_, err := c.nodes[0].Resolve(ctx, onced.ResolveRequest{ID: step.ID})
		c.must(err)
		c.must(resume("stuck"))

		interrupt("lookup", &onced.Lookup{}) // The resume looks the step up.
		c.must(resume("lookup"))
	})
}

// TestFollowerActsOnConfirmedChange relies on slowHeartbeats, with which a follower learns of a commit a second later.
func TestFollowerActsOnConfirmedChange(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx := c.t.Context()
		_, i, _ := c.leaderAndFollowers()
		follower := c.nodes[i]
		for _, key := range []string{"deleted", "erased", "imported"} {
			c.complete(c.reserve(onced.ReserveRequest{ID: id(key)}), 201)
		}
		c.must(follower.Forget(ctx, onced.ForgetRequest{ID: id("deleted")}))
		c.checkReserve(i, "deleted", "")

		_, err := follower.Erase(ctx, onced.EraseRequest{Tenant: "t", Key: "erased", Reason: "asked"})
		c.must(err)
		if got := c.checkReserve(i, "erased", "replayed"); !got.Response.IsErased() {
			c.t.Error("the follower has replayed an erased response")
		}

		erased := admin.Item{ID: id("imported"), State: onced.StateCompleted, Response: response("").Erased(), Erased: true}
		_, err = follower.Import(ctx, admin.ImportRequest{Items: []admin.Item{erased}})
		c.must(err)
		if got := c.checkReserve(i, "imported", "replayed"); !got.Response.IsErased() {
			c.t.Error("the follower has replayed a response that an import has erased")
		}

		start := time.Now()
		c.checkReserve(i, "ordinary", "")
		if took := time.Since(start); took > 100*time.Millisecond {
			c.t.Errorf("a reserve took %v, so it has waited for the follower's table", took)
		}
	})
}
