package propose

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/lab/testenv"
)

// TestSubmitDuringFaults checks that Submit gets the reservation despite a temporary fault.
func TestSubmitDuringFaults(t *testing.T) {
	for _, tc := range []struct {
		name  string
		fault func(s *sim)
	}{
		{"lost reply", func(s *sim) {
			s.setLink(func(int, int) fault { return fault{loseReply: true} })
			time.Sleep(50 * time.Millisecond)
			s.setLink(nil) // first, because the new term causes a repetition at once
			s.elect(1)
		}},
		{"leader lost during the commit", func(s *sim) {
			s.pause()
			time.Sleep(50 * time.Millisecond)
			s.elect(2)
			s.resume()
		}},
		{"no leader", func(s *sim) {
			s.elect(-1)
			time.Sleep(3 * time.Second)
			s.elect(0)
		}},
		{"leader unreachable", func(s *sim) {
			s.setLink(func(int, int) fault { return fault{notSent: true} })
			time.Sleep(3 * time.Second)
			s.setLink(nil)
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			for range 10 { // with different random numbers
				testenv.InVirtualTime(t, func(t *testing.T) {
					s := newSim(t, 3, nil)
					defer s.close()
					s.elect(1)
					healed := make(chan struct{})
					go func() { defer close(healed); tc.fault(s) }()
					synctest.Wait()
					r, err := s.nodes[0].retrier.Submit(withTimeout(t, 10*time.Second), reserve("k", "o"), GeneratedOwner)
					if err != nil || outcome(r) != fsm.OutcomeReserved && outcome(r) != fsm.OutcomeRepeated {
						t.Errorf("Submit() = %v, %v; want a reservation", outcome(r), err)
					}
					<-healed
					time.Sleep(time.Minute)
					if row := s.row("k"); row == nil || row.Owner != "o" {
						t.Errorf("the record is %+v, want the owner's reservation", row)
					}
					if s.cancels("o") != 0 {
						t.Error("the owner was canceled although it has a reservation")
					}
				})
			}
		})
	}
}

// TestGiveUp checks that a generated owner is canceled exactly once if its reserve ends without a
// result, and that no reservation remains, regardless of the order in which the reserve and the
// cancel arrive.
func TestGiveUp(t *testing.T) {
	for _, tc := range []struct {
		name  string
		fault fault
		late  bool // the reserve arrives after the caller has given up
	}{
		{"applied, but the reply is lost", fault{loseReply: true}, false},
		{"arrives after the cancel, before the deadline", fault{delay: 2500 * time.Millisecond}, true},
		{"arrives hours later", fault{delay: 3 * time.Hour}, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				s := newSim(t, 2, nil)
				defer s.close()
				s.elect(1)
				n := s.nodes[0]
				if _, err := n.Do(t.Context(), reserve("before", "before")); err != nil {
					t.Fatal(err)
				}
				s.setLink(func(int, int) fault { return tc.fault })
				ctx, cancel := context.WithCancel(withTimeout(t, 5*time.Second))
				time.AfterFunc(2*time.Second, func() { // before the deadline
					s.setLink(nil)
					cancel()
				})
				_, err := n.retrier.Submit(ctx, reserve("k", "o"), GeneratedOwner)
				var gaveUp *GaveUpError
				if !errors.As(err, &gaveUp) || !gaveUp.Unknown || !errors.Is(err, context.Canceled) {
					t.Fatalf("got the error %v, want a GaveUpError with an unknown outcome", err)
				}
				if err := n.retrier.Drain(withTimeout(t, time.Minute)); err != nil {
					t.Fatal(err)
				}
				time.Sleep(4 * time.Hour)
				if got := s.cancels("o"); got != 1 || n.counters.Cancels.Load() != 1 || n.counters.CancelsPending.Load() != 0 {
					t.Errorf("got %d cancels in the log, want one", got)
				}
				if row := s.row("k"); row != nil {
					t.Errorf("a reservation without a holder remains: %+v", row)
				}
				if !tc.late && len(s.reserves("o")) != 1 {
					t.Error("the reserve is not in the log, so this test shows nothing")
				}
			})
		})
	}
}

// fakeDoer is a Doer with fixed errors for reserves. The last one repeats. Cancels always succeed.
type fakeDoer struct {
	mu       sync.Mutex
	errs     []error
	outcome  fsm.Outcome
	commands []*command.Command
}

func (d *fakeDoer) Do(_ context.Context, cmd *command.Command) (Result, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.commands = append(d.commands, cmd)
	if cmd.GetCancel() != nil {
		return Result{Result: &command.Result{Outcome: uint32(fsm.OutcomeDone)}}, nil
	}
	err := d.errs[0]
	if len(d.errs) > 1 {
		d.errs = d.errs[1:]
	}
	if err != nil {
		return Result{}, err
	}
	return Result{Result: &command.Result{Outcome: uint32(d.outcome)}}, nil
}

func newRetrier(d Doer, adjust func(*RetrierConfig)) *Retrier {
	cfg := RetrierConfig{Doer: d, Leader: new(watch.Value[Leader])}
	if adjust != nil {
		adjust(&cfg)
	}
	return NewRetrier(cfg)
}

func TestSubmit(t *testing.T) {
	for _, tc := range []struct {
		name    string
		errs    []error
		outcome fsm.Outcome
		source  OwnerSource
		want    string // "result", "gave up", or "invalid"
		unknown bool
		cancel  bool
		maxTime time.Duration
	}{
		{"granted", []error{nil}, fsm.OutcomeReserved, GeneratedOwner, "result", false, false, 0},
		{"unknown, granted", []error{ErrUnknown, nil}, fsm.OutcomeRepeated, GeneratedOwner, "result", false, false, time.Second},
		{"refused", []error{nil}, fsm.OutcomeInProgress, GeneratedOwner, "result", false, false, 0},
		{"unknown, refused", []error{ErrUnknown, nil}, fsm.OutcomeInProgress, GeneratedOwner, "result", false, true, time.Second},
		{"not applied", []error{ErrNoLeader}, 0, GeneratedOwner, "gave up", false, false, 5 * time.Second},
		{"unknown", []error{ErrUnknown}, 0, GeneratedOwner, "gave up", true, true, 5 * time.Second},
		{"unknown, not applied", []error{ErrNoLeader, ErrUnknown, ErrNoLeader}, 0, GeneratedOwner, "gave up", true, true, 5 * time.Second},
		{"caller's owner: unknown", []error{ErrUnknown}, 0, CallerOwner, "gave up", true, false, 5 * time.Second},
		{"caller's owner: unknown, refused", []error{ErrUnknown, nil}, fsm.OutcomeInProgress, CallerOwner, "gave up", true, false, time.Second},
		{"caller's owner: refused", []error{nil}, fsm.OutcomeInProgress, CallerOwner, "result", false, false, 0},
		{"caller's owner: not applied, refused", []error{ErrNoLeader, nil}, fsm.OutcomeInProgress, CallerOwner, "result", false, false, time.Second},
		{"caller's owner: unknown, granted", []error{ErrUnknown, nil}, fsm.OutcomeRepeated, CallerOwner, "result", false, false, time.Second},
		{"caller's owner: unknown, replayed", []error{ErrUnknown, nil}, fsm.OutcomeReplayed, CallerOwner, "result", false, false, time.Second},
		{"caller's owner: unknown, asked", []error{ErrUnknown, nil}, fsm.OutcomeAskOrder, CallerOwner, "result", false, false, time.Second},
		{"overloaded", []error{ErrOverloaded}, 0, GeneratedOwner, "gave up", false, false, 0},
		{"unknown, overloaded", []error{ErrUnknown, ErrOverloaded, nil}, fsm.OutcomeRepeated, GeneratedOwner, "result", false, false, time.Second},
		{"unknown, shutting down", []error{errClosedInFlight, ErrClosed}, 0, GeneratedOwner, "gave up", true, true, time.Second},
		{"invalid", []error{ErrBadCommand}, 0, GeneratedOwner, "invalid", false, false, 0},
		{"unknown, invalid", []error{ErrUnknown, ErrBadCommand}, 0, GeneratedOwner, "invalid", false, true, time.Second},
	} {
		t.Run(tc.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				d := &fakeDoer{errs: tc.errs, outcome: tc.outcome}
				r := newRetrier(d, nil)
				defer r.Close()
				start := time.Now()
				cmd := reserve("k", "o")
				result, err := r.Submit(withTimeout(t, 5*time.Second), cmd, tc.source)
				took := time.Since(start)
				var gaveUp *GaveUpError
				got := "result"
				switch {
				case errors.As(err, &gaveUp):
					got = "gave up"
				case errors.Is(err, ErrBadCommand):
					got = "invalid"
				case err != nil:
					got = err.Error()
				}
				if got != tc.want || gaveUp != nil && gaveUp.Unknown != tc.unknown || err == nil && outcome(result) != tc.outcome {
					t.Errorf("Submit() = %v, %v; want %s", outcome(result), err, tc.want)
				}
				if took > tc.maxTime {
					t.Errorf("Submit took %s, want at most %s", took, tc.maxTime)
				}
				if gaveUp != nil && !strings.Contains(gaveUp.Error(), map[bool]string{true: "may have been", false: "nothing was"}[tc.unknown]) {
					t.Errorf("got the message %q", gaveUp)
				}
				synctest.Wait()
				cancel := d.commands[len(d.commands)-1].GetCancel()
				if (cancel != nil) != tc.cancel {
					t.Fatalf("canceled = %t, want %t", cancel != nil, tc.cancel)
				}
				if cancel != nil && (cancel.Owner != "o" || string(cancel.Id.Key) != "k" || cancel.RememberMs != 3_600_000) {
					t.Errorf("got the cancel %v", cancel)
				}
				for _, c := range d.commands {
					if c.GetCancel() == nil && c != cmd {
						t.Error("Submit has proposed a different command")
					}
				}
			})
		})
	}
}

// TestOverloadedHolder checks that Submit repeats a holder's command if the queue is full.
func TestOverloadedHolder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		r := newRetrier(&fakeDoer{errs: []error{ErrOverloaded, ErrOverloaded, ErrOverloaded, nil}, outcome: fsm.OutcomeDone}, nil)
		defer r.Close()
		if _, err := r.Submit(withTimeout(t, 10*time.Second), complete("k", 1, 1), CallerOwner); err != nil {
			t.Error(err)
		}
	})
}

// TestBackoff checks the pauses between the attempts. A new leader ends a pause. It refuses commands
// until it is ready, so the next pause is short.
func TestBackoff(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		d := &fakeDoer{errs: []error{ErrNoLeader}}
		r := newRetrier(d, nil)
		defer r.Close()
		r.Submit(withTimeout(t, 10*time.Second), reserve("k", "o"), GeneratedOwner)
		if n := len(d.commands); n < 50 || n > 115 {
			t.Errorf("got %d attempts in 10 s, want one every 100 to 200 ms in the end", n)
		}
		for term, errs := range [][]error{{nil}, {ErrNotApplied, nil}} {
			d.errs = []error{ErrNoLeader}
			go func() {
				time.Sleep(5 * time.Second)
				d.mu.Lock()
				d.errs, d.outcome = errs, fsm.OutcomeReserved
				d.mu.Unlock()
				r.cfg.Leader.Set(Leader{Name: "n1", Term: uint64(term) + 2})
			}()
			start, refusals := time.Now(), time.Duration(len(errs)-1)
			_, err := r.Submit(withTimeout(t, 10*time.Second), reserve("k", "o"), GeneratedOwner)
			took := time.Since(start)
			if err != nil || took < 5*time.Second || took > 5*time.Second+refusals*minBackoff {
				t.Errorf("after %s and %d refusals: got the error %v, want a result as soon as the leader is ready", took, refusals, err)
			}
		}
	})
}

// blockedDoer is a Doer whose outcome is unknown until free is closed.
type blockedDoer struct{ free chan struct{} }

func (d blockedDoer) Do(ctx context.Context, cmd *command.Command) (Result, error) {
	select {
	case <-d.free:
		return Result{Result: &command.Result{Outcome: uint32(fsm.OutcomeDone)}}, nil
	case <-ctx.Done():
		return Result{}, fmt.Errorf("%w: %w", ErrUnknown, ctx.Err())
	}
}

func TestMaxCancelsAndDrain(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var log bytes.Buffer
		d := blockedDoer{make(chan struct{})}
		r := newRetrier(d, func(c *RetrierConfig) { c.MaxCancels, c.Logger = 2, slog.New(slog.NewTextHandler(&log, nil)) })
		for range 2 {
			r.Submit(withTimeout(t, time.Second), reserve("k", "o"), GeneratedOwner)
		}
		start := time.Now()
		if _, err := r.Submit(withTimeout(t, time.Second), reserve("k", "o"), GeneratedOwner); !errors.Is(err, ErrOverloaded) || time.Since(start) != 0 {
			t.Errorf("reserve above MaxCancels: got the error %v, want ErrOverloaded", err)
		}
		r.Submit(withTimeout(t, time.Second), complete("k", 1, 1), CallerOwner)
		if err := r.Drain(withTimeout(t, time.Minute)); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "2 cancels") {
			t.Errorf("Drain with two pending cancels: got the error %v", err)
		}
		close(d.free)
		if err := r.Drain(withTimeout(t, time.Minute)); err != nil {
			t.Errorf("Drain: %v", err)
		}
		r.Close()
		if log.Len() != 0 {
			t.Errorf("got the log %s", &log)
		}
	})
}

func TestCloseWithPendingCancels(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var log bytes.Buffer
		r := newRetrier(blockedDoer{nil}, func(c *RetrierConfig) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		for range 3 {
			r.Submit(withTimeout(t, time.Second), reserve("k", "o"), GeneratedOwner)
		}
		r.Close()
		if !strings.Contains(log.String(), "count=3") {
			t.Errorf("got the log %q, want the number of pending cancels", &log)
		}
		r.Submit(withTimeout(t, time.Second), reserve("k", "after"), GeneratedOwner)
		if !strings.Contains(log.String(), "owner=after") {
			t.Errorf("got the log %q, want the owner that was not canceled", &log)
		}
	})
}
