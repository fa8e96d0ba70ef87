package intake

import (
	"context"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

func TestOnlyIndividualCallsWait(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		line, individual := NewLine(), Individual(t.Context())
		want := func(ctx context.Context, calls int, admitted bool, wait time.Duration) {
			t.Helper()
			for i := range calls {
				start := time.Now()
				if got := line.Admits(ctx); got != admitted || time.Since(start) != wait {
					t.Fatalf("call %d: got %t after %v, want %t after %v", i, got, time.Since(start), admitted, wait)
				}
			}
		}
		want(t.Context(), 1, false, 0)
		want(individual, lineTurns, true, 0)
		want(individual, 1, false, 2*time.Second)

		time.AfterFunc(time.Second, line.Leave)
		want(individual, 1, true, time.Second)
	})
}
