package keys_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/lab/testenv"
)

// TestStoryOfSteps is like TestStoryPredictsRetry, for a handler whose first attempt fails in or after its step.
func TestStoryOfSteps(t *testing.T) {
	find := func(context.Context, client.Question) (*int, error) { return new(1), nil }
	for name, tc := range map[string]struct {
		stepErr     error
		lookup      func(context.Context, client.Question) (*int, error)
		said, retry string
	}{
		"after the step": {nil, nil, "A retry now resumes the operation. The steps that are done return their stored results.", replayed},
		"in the step":    {errors.New("lost"), nil, "A retry now receives outcome_unknown until the step {value} is settled.", "outcome_unknown"},
		"with a lookup": {errors.New("lost"), find,
			"A retry now looks up the step {value}, and resumes the operation if that settles it.", replayed},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				s := newShop(t, routeKind{}, func(s *shop, _ *reports.Store) http.Handler {
					status := http.StatusBadGateway
					handler := func(w http.ResponseWriter, r *http.Request) {
						charge := func(context.Context, client.Attempt) (*int, error) {
							s.charge(httptest.NewRecorder(), r)
							return new(1), tc.stepErr
						}
						if _, err := client.Step(r.Context(), "charge", charge, &client.StepOptions[*int]{Lookup: tc.lookup}); err != nil {
							status = http.StatusBadGateway
						}
						w.WriteHeader(status)
						status = http.StatusCreated
					}
					account := func(*http.Request) (string, error) { return "ann", nil }
					return client.Middleware(s.calls, client.Options{Account: account, Steps: true, Timeout: shopTimeout})(http.HandlerFunc(handler))
				})
				s.send("k")
				said := s.story("k").Retry.Text
				if got := s.send("k"); said != tc.said || got != tc.retry {
					t.Errorf("the node has said %q, and the outcome is %s; want %q and %s", said, got, tc.said, tc.retry)
				}
			})
		})
	}
}
