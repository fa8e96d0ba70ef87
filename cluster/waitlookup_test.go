package cluster_test

import (
	"testing"
	"time"

	"github.com/onced/onced"
)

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
