package client_test

import (
	"context"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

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
