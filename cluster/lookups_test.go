package cluster_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// TestEachQuestionGoesToOneService lets services poll all nodes at once, after the leader that granted the keys is gone.
func TestEachQuestionGoesToOneService(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx := c.t.Context()
		var want []onced.Key
		for i := range 20 {
			key := id(fmt.Sprintf("k%02d", i))
			c.reserve(onced.ReserveRequest{ID: key, Lease: time.Second, Timeout: 5 * time.Second, Lookup: &onced.Lookup{Name: "pay"}})
			want = append(want, key.Key)
		}
		c.reserve(onced.ReserveRequest{ID: id("other"), Lease: time.Second, Timeout: time.Second, Lookup: &onced.Lookup{Name: "refund"}})
		c.changeLeader()
		time.Sleep(time.Minute)
		var mu sync.Mutex
		var questions []onced.Question
		var services sync.WaitGroup
		for _, n := range c.nodes {
			services.Go(func() {
				for pause := time.Duration(0); pause == 0; {
					r, err := n.Questions(ctx, onced.QuestionsRequest{Name: "pay", Tenant: "t", Limit: 3})
					if err != nil || len(r.Questions) > 3 {
						c.t.Errorf("got %+v, %v, want up to 3 questions", r, err)
						return
					}
					mu.Lock()
					questions, pause = append(questions, r.Questions...), r.PollAfter
					mu.Unlock()
				}
			})
		}
		services.Wait()
		var got []onced.Key
		for _, q := range questions {
			got = append(got, q.Key)
			if r, err := c.nodes[0].Answer(ctx, onced.AnswerRequest{ID: q.ID, Token: q.Token, NotExecuted: true}); err != nil || r.State != onced.StateAbsent {
				c.t.Errorf("answering for %s: got %+v, %v, want an unused key", q.Key, r, err)
			}
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			c.t.Errorf("got questions for %q, want one for each of %q", got, want)
		}
	})
}

// runStep completes a step of an operation with a result that the table stores apart from its row.
func (c *virtualCluster) runStep(op onced.Record, name string) onced.ID {
	c.t.Helper()
	granted, err := c.nodes[0].Reserve(c.t.Context(), stepRequest(op, name))
	if err != nil {
		c.t.Fatal(err)
	}
	step := granted.Record
	if _, err := c.nodes[0].Complete(c.t.Context(), onced.CompleteRequest{ID: step.ID, Token: step.Token, Response: response(largeResult)}); err != nil {
		c.t.Fatal(err)
	}
	return step.ID
}

var largeResult = strings.Repeat("r", 5000)

func stepRequest(op onced.Record, name string) onced.ReserveRequest {
	return onced.ReserveRequest{
		ID:   onced.ID{Tenant: op.Tenant, Scope: onced.StepScope, Key: stored.StepKey(stored.StepSeed(op.ID, op.Fingerprint), name)},
		Step: &onced.Step{Name: name, Key: op.Key, Token: op.Token},
	}
}

// TestStepsLiveAsLongAsTheirOperation follows a step through the real table, with restarts in between.
func TestStepsLiveAsLongAsTheirOperation(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx, request := c.t.Context(), onced.ReserveRequest{ID: id("order"), Steps: true, Lease: time.Second, Retention: 30 * time.Second}
		first := c.reserve(request)
		step := c.runStep(first, "charge")
		time.Sleep(2 * time.Minute)
		for i := range c.nodes {
			c.restart(i)
		}
		c.waitReady()
		page, err := c.nodes[1].List(ctx, onced.ListRequest{AllTenants: true, Unfinished: true})
		if err != nil || len(page.Records) != 1 || !slices.Equal(page.Records[0].Steps, []string{"charge"}) {
			c.t.Fatalf("got %+v, %v, want the unfinished operation", page, err)
		}

		second := c.reserve(request)
		if r, err := c.nodes[1].Reserve(ctx, stepRequest(first, "charge")); onced.CodeOf(err) != onced.CodeStaleToken {
			c.t.Errorf("the first attempt got %+v, %v, want stale_token", r, err)
		}
		if r, err := c.nodes[1].Reserve(ctx, stepRequest(second, "charge")); !r.Replayed || string(r.Record.Response.Body) != largeResult {
			c.t.Fatalf("the second attempt got %+v, %v, want a replay", r, err)
		}
		done, err := c.nodes[0].Complete(ctx, onced.CompleteRequest{ID: second.ID, Token: second.Token, Response: response("ok")})
		if err != nil {
			c.t.Fatal(err)
		}
		time.Sleep(29 * time.Second)
		if r, err := c.nodes[2].Get(ctx, onced.GetRequest{ID: step}); err != nil || r.ExpiresAt != done.ExpiresAt || string(r.Response.Body) != largeResult {
			c.t.Errorf("got %+v, %v, want the step until %d", r, err, done.ExpiresAt)
		}
		time.Sleep(3 * time.Second)
		if page, err := c.nodes[0].Export(ctx, ""); err != nil || len(page.Items) != 0 || c.nodes[0].Rows() != 0 {
			c.t.Errorf("got %+v, %v, and %d keys, want an empty table", page, err, c.nodes[0].Rows())
		}
	})
}

// TestStepsSurviveAnExport moves an unfinished operation to another cluster. It cannot be released, and a retry
// must skip the finished step.
func TestStepsSurviveAnExport(t *testing.T) {
	request := onced.ReserveRequest{ID: id("order"), Steps: true, Retention: time.Minute}
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx, n := c.t.Context(), c.nodes[0]
		c.runStep(c.reserve(request), "charge")
		exported, err := n.Export(ctx, "")
		if err == nil {
			err = n.Forget(ctx, onced.ForgetRequest{ID: request.ID, Force: true})
		}
		if err != nil {
			c.t.Fatal(err)
		}
		if got, err := n.Import(ctx, admin.ImportRequest{Items: exported.Items}); !slices.Equal(got, []admin.ImportOutcome{admin.ImportAdded, admin.ImportAdded}) {
			c.t.Fatalf("importing: got %v, %v, want the operation and its step", got, err)
		}
		if _, err := n.Resolve(ctx, onced.ResolveRequest{ID: request.ID}); err == nil {
			c.t.Fatal("an operator has released the operation, although its step has charged")
		}
		op := c.reserve(request)
		step := stepRequest(op, "charge")
		if r, err := n.Reserve(ctx, step); !r.Replayed {
			c.t.Fatalf("got %+v, %v, want a replay of the step", r, err)
		}
		done, _ := n.Complete(ctx, onced.CompleteRequest{ID: op.ID, Token: op.Token, Response: response("ok")})
		if r, err := n.Get(ctx, onced.GetRequest{ID: step.ID}); err != nil || r.ExpiresAt != done.ExpiresAt {
			c.t.Errorf("got %+v, %v, want the step to expire at %d", r, err, done.ExpiresAt)
		}
	})
}

// TestWaitCoversALookup follows a retry in a middleware, whose lookup says "not found" too early.
func TestWaitCoversALookup(t *testing.T) {
	for name, want := range map[string]struct {
		wait, took time.Duration
		works      bool
		questions  int
		code       onced.Code
	}{
		"it settles the key":    {30 * time.Second, 6 * time.Second, true, 2, ""},
		"it keeps failing":      {30 * time.Second, 6 * time.Second, false, 2, onced.CodeOutcomeUnknown},
		"the wait is too short": {5 * time.Second, 0, true, 1, onced.CodeOutcomeUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
				ctx, n := c.t.Context(), c.nodes[0]
				request := onced.ReserveRequest{ID: id("k"), Timeout: 5 * time.Second, Lookup: &onced.Lookup{}, Wait: want.wait}
				first := c.reserve(request)
				request.Fingerprint = first.Fingerprint
				if _, err := n.Complete(ctx, onced.CompleteRequest{ID: request.ID, Token: first.Token, Unknown: true}); err != nil {
					c.t.Fatal(err)
				}
				began, questions := time.Now(), 0
				r, err := n.Reserve(ctx, request)
				for ; r.Question != nil; questions++ {
					if _, err := n.Answer(ctx, onced.AnswerRequest{ID: request.ID, Token: r.Question.Token, NotExecuted: want.works}); err != nil {
						c.t.Fatal(err)
					}
					r, err = n.Reserve(ctx, request)
				}
				took := time.Since(began)
				if onced.CodeOf(err) != want.code || questions != want.questions || (took-want.took).Abs() > 2*time.Second {
					c.t.Errorf("got %v after %d questions and %s", err, questions, took)
				}
			})
		})
	}
}
