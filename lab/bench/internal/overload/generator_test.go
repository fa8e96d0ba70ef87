package overload

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"testing"
	"time"

	"github.com/onced/onced/lab/load"
	"github.com/onced/onced/lab/testenv"
)

func TestOpenLoopCountsEachArrivalOnce(t *testing.T) {
	type counts struct{ successes, inTime, refusals, failures, unsent, callers int }
	for name, c := range map[string]struct {
		latency time.Duration
		err     error
		want    counts
	}{
		"fast":      {5 * time.Millisecond, nil, counts{successes: 100, inTime: 100, callers: 1}},
		"slow":      {95 * time.Millisecond, nil, counts{successes: 100, inTime: 91, callers: 10}},
		"full pool": {495 * time.Millisecond, nil, counts{successes: 40, inTime: 21, unsent: 60, callers: 20}},
		"refused":   {5 * time.Millisecond, errRefused, counts{refusals: 100, callers: 1}},
		"broken":    {5 * time.Millisecond, io.EOF, counts{failures: 100, callers: 1}},
		"hanging":   {time.Hour, nil, counts{failures: 20, unsent: 80, callers: 20}},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				g := &generator{size: 1, operate: func(ctx context.Context, _ *caller, _ int) error {
					return errors.Join(load.Sleep(ctx, c.latency), c.err)
				}}
				l := newOpenLoop()
				l.run(t.Context(), g, 100, time.Second, 20)
				got := counts{
					int(l.successes.Count()), int(l.inTime.Load()), int(l.refusals.Count()),
					int(l.failures.Count()), int(l.unsent.Load()), l.callers,
				}
				if got != c.want || l.open() != 0 {
					t.Errorf("got %+v and %d open, want %+v", got, l.open(), c.want)
				}
			})
		})
	}
}

func TestLatencyBeginsAtScheduledArrival(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		g := &generator{size: 1, operate: func(context.Context, *caller, int) error { return nil }}
		l := newOpenLoop()
		l.run(t.Context(), g, 10_000, 10*tick, 100)
		if got, want := l.successes.Max(), tick*9/10; got != want {
			t.Errorf("the longest latency is %s, want %s until the next tick", got, want)
		}
	})
}

func TestOnlyHoldersRetry(t *testing.T) {
	statuses := []int{503, 201, 503, 200}
	var calls []string
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close")
		w.WriteHeader(statuses[len(calls)])
		calls = append(calls, path.Base(r.URL.Path))
		io.WriteString(w, `{"token":7}`)
	}))
	s, c := newService(), &caller{addr: node.Listener.Addr().String()}
	for i, want := range []error{errRefused, nil} {
		if err := s.throughAPI(t.Context(), c, i); !errors.Is(err, want) {
			t.Errorf("payment %d: got %v, want %v", i, err, want)
		}
	}
	node.Close()
	if want := []string{"reserve", "reserve", "complete", "complete"}; !slices.Equal(calls, want) {
		t.Errorf("got %v, want %v", calls, want)
	}
	s.count(0)
	s.count(1)
	if got := s.ranTwice(); got != 1 {
		t.Errorf("%d keys ran twice, want only the one that was reserved", got)
	}
}
