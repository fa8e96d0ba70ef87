package overload

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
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
					return errors.Join(harness.Sleep(ctx, c.latency), c.err)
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

func TestCallsOfAPayment(t *testing.T) {
	type reply struct {
		verb   string
		status int
		body   string
	}
	refused, undecided := reply{"reserve", 503, `{"refused":"overload"}`}, reply{"reserve", 503, "{}"}
	reserved, completed := reply{"reserve", 201, `{"token":7}`}, reply{"complete", 200, "{}"}
	for name, c := range map[string]struct {
		replies []reply
		want    error
	}{
		"a refusal is final":               {[]reply{refused}, errRefused},
		"a holder keeps trying":            {[]reply{reserved, {"complete", 503, "{}"}, completed}, nil},
		"an undecided reserve is repeated": {[]reply{undecided, reserved, completed}, nil},
		"a lost reserve is canceled":       {[]reply{undecided, refused, {"release", 200, "{}"}}, errRefused},
	} {
		t.Run(name, func(t *testing.T) {
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Connection", "close")
				if len(c.replies) == 0 || c.replies[0].verb != path.Base(r.URL.Path) {
					t.Errorf("got %s, want %v", r.URL.Path, c.replies)
					return
				}
				w.WriteHeader(c.replies[0].status)
				io.WriteString(w, c.replies[0].body)
				c.replies = c.replies[1:]
			}))
			s := newService()
			err := s.throughAPI(t.Context(), &caller{addr: node.Listener.Addr().String()}, 0)
			node.Close()
			if !errors.Is(err, c.want) || len(c.replies) > 0 {
				t.Errorf("got %v, want %v; missing calls: %v", err, c.want, c.replies)
			}
			s.count(0)
			if ran := s.ranTwice() == 1; ran != (c.want == nil) {
				t.Errorf("the payment ran: %t", ran)
			}
		})
	}
}

func TestBatchCancelsOnlyLostReserves(t *testing.T) {
	var last []byte
	reply := `{"results":[{"code":"unavailable","refused":"overload"},{"code":"unavailable"}]}`
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		last, _ = io.ReadAll(r.Body)
		io.WriteString(w, reply)
		reply = "{}"
	}))
	s := newService()
	err := s.throughBatch(t.Context(), &caller{addr: node.Listener.Addr().String()}, batchSize-1)
	node.Close()
	if want := `{"operations":[{"op":"release","key":"` + s.data.Key(1); err != nil || !strings.HasPrefix(string(last), want) {
		t.Errorf("got %s, %v, want %s", last, err, want)
	}
}
