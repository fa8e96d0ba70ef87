package propose

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/lab/testenv"
)

// TestSingleCaller checks that a single caller does not wait for a batch to fill, neither on the
// leader nor on a follower.
func TestSingleCaller(t *testing.T) {
	for leader := range 2 {
		testenv.InVirtualTime(t, func(t *testing.T) {
			s := newSim(t, 2, nil)
			defer s.close()
			s.elect(leader)
			start := time.Now()
			r, err := s.nodes[0].Do(t.Context(), reserve("k", "o"))
			if err != nil || outcome(r) != fsm.OutcomeReserved || r.Index != 1 {
				t.Fatalf("Do() = %+v, %v", r, err)
			}
			if took := time.Since(start); took != 0 {
				t.Errorf("Do took %s", took)
			}
		})
	}
}

func TestBatches(t *testing.T) {
	for _, tc := range []struct {
		name     string
		leader   int // node 0 receives the commands
		commands []*command.Command
		want     []int // the number of commands in each entry
	}{
		{"small commands", 0, []*command.Command{reserve("a", "a"), reserve("b", "b"), reserve("c", "c")}, []int{3}},
		{"frame", 1, []*command.Command{reserve("a", "a"), reserve("b", "b"), reserve("c", "c")}, []int{3}},
		{"expire", 0, []*command.Command{reserve("a", "a"), expire(), reserve("b", "b")}, []int{1, 1, 1}},
		{"MaxBatch", 0, []*command.Command{reserve("a", "a"), reserve("b", "b"), reserve("c", "c"), reserve("d", "d"), reserve("e", "e")}, []int{4, 1}},
		{"MaxBatchBytes", 0, []*command.Command{complete("a", 1, 500), complete("b", 1, 500), complete("c", 1, 100)}, []int{1, 2}},
		{"large command", 0, []*command.Command{reserve("a", "a"), complete("b", 1, 5000), reserve("c", "c")}, []int{1, 1, 1}},
		{"large command in a frame", 1, []*command.Command{reserve("a", "a"), complete("b", 1, 5000), reserve("c", "c")}, []int{1, 1, 1}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				s := newSim(t, 2, func(c *Config) { c.MaxEntries, c.MaxFrames, c.MaxBatch, c.MaxBatchBytes = 1, 1, 4, 1000 })
				defer s.close()
				s.elect(tc.leader)
				s.pause()
				go s.nodes[0].Do(withTimeout(t, time.Minute), reserve("first", "first"))
				synctest.Wait()
				for _, cmd := range tc.commands {
					go s.nodes[0].Do(withTimeout(t, time.Minute), cmd)
					synctest.Wait() // so that they are queued in this order
				}
				for range tc.commands {
					s.resume()
					synctest.Wait()
				}
				var got []int
				last := uint64(1)
				for _, a := range s.log()[1:] {
					if a.index != last {
						got = append(got, a.entrySize)
						last = a.index
					}
				}
				if fmt.Sprint(got) != fmt.Sprint(tc.want) {
					t.Errorf("got entries with %v commands, want %v", got, tc.want)
				}
			})
		})
	}
}

// fixedLog is a Log whose futures all have the same result.
type fixedLog struct {
	results *command.Results
	err     error
}

func (l fixedLog) Append([]byte) Future            { return l }
func (l fixedLog) Wait() (*command.Results, error) { return l.results, l.err }

// TestPartialBatches checks that a partial batch waits while maxPartialBatches are in flight, and a
// full one does not.
func TestPartialBatches(t *testing.T) {
	for _, tc := range []struct {
		name    string
		leader  int // node 0 receives the commands
		batches func(*node) *atomic.Int32
	}{
		{"entries", 0, func(n *node) *atomic.Int32 { return &n.entries }},
		{"frames", 1, func(n *node) *atomic.Int32 { return &n.frames }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				s := newSim(t, 2, func(c *Config) { c.MaxBatch = 4 })
				defer s.close()
				s.elect(tc.leader)
				s.pause()
				n, total := s.nodes[0], 0
				for _, step := range []struct{ commands, want int }{
					{1, 1}, {1, 2}, // the first two leave immediately
					{3, 2}, // a partial batch waits
					{1, 3}, // the batch is full
					{2, 3},
				} {
					for range step.commands {
						total++
						go n.Do(withTimeout(t, time.Minute), reserve(fmt.Sprint(total), fmt.Sprint(total)))
						synctest.Wait()
					}
					if got := tc.batches(n).Load(); got != int32(step.want) {
						t.Errorf("after %d commands: got %d batches in flight, want %d", total, got, step.want)
					}
				}
				s.resume()
				synctest.Wait()
				s.resume()
				synctest.Wait()
				if got := tc.batches(n).Load(); got != 0 {
					t.Errorf("got %d batches in flight after all were applied", got)
				}
				if got := len(s.log()); got != total {
					t.Errorf("got %d commands in the log, want %d", got, total)
				}
			})
		})
	}
}

// TestSecondEntry checks that the commands that arrive during a sync share one entry, which does not wait for the result
// of the first.
func TestSecondEntry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 1, nil)
		defer s.close()
		s.syncTime = 10 * time.Millisecond
		s.elect(0)
		s.pause()
		n := s.nodes[0]
		check := func(entries, commands uint64) {
			t.Helper()
			synctest.Wait()
			if e, c := n.counters.Entries.Load(), n.counters.EntryCommands.Load(); e != entries || c != commands {
				t.Errorf("got %d commands in %d entries, want %d in %d", c, e, commands, entries)
			}
		}
		n.enqueue(newProposals(t, 3))
		for i := range 2 {
			check(1, 3)
			go n.Do(withTimeout(t, time.Minute), reserve(fmt.Sprint(i), "o"))
		}
		check(1, 3)
		time.Sleep(s.syncTime)
		check(2, 5)
		s.resume()
	})
}

// TestSmallBatchAfterLargeOne checks that a single command waits only for the sync of the entry
// before its own.
func TestSmallBatchAfterLargeOne(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 1, nil)
		defer s.close()
		s.syncTime, s.commitDelay = 1500*time.Microsecond, 2*time.Millisecond
		s.elect(0)
		n := s.nodes[0]
		n.enqueue(newProposals(t, 100))
		synctest.Wait()
		start := time.Now()
		if _, err := n.Do(withTimeout(t, time.Minute), reserve("small", "o")); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took != s.syncTime+s.commitDelay {
			t.Errorf("Do took %s, want the time of a sync and an entry, %s", took, s.syncTime+s.commitDelay)
		}
	})
}

func TestLogResults(t *testing.T) {
	one := []*command.Result{{Outcome: uint32(fsm.OutcomeReserved)}}
	for _, tc := range []struct {
		name string
		log  fixedLog
		want string
	}{
		{"applied", fixedLog{results: &command.Results{Results: one}}, "applied"},
		{"not applied", fixedLog{err: fmt.Errorf("not the leader: %w", ErrNotApplied)}, "not applied"},
		{"unknown", fixedLog{err: fmt.Errorf("leadership lost: %w", ErrUnknown)}, "unknown"},
		{"other error", fixedLog{err: errors.New("disk failure")}, "unknown"},
		{"ambiguous error", fixedLog{err: fmt.Errorf("%w, %w", ErrNotApplied, ErrUnknown)}, "unknown"},
		{"too few results", fixedLog{results: &command.Results{}}, "unknown"},
		{"too late", fixedLog{results: &command.Results{Results: []*command.Result{{Outcome: uint32(fsm.OutcomeLate)}}}}, "not applied"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				s := newSim(t, 1, func(c *Config) { c.Log = tc.log })
				defer s.close()
				s.elect(0)
				_, err := s.nodes[0].Do(t.Context(), reserve("k", "o"))
				got := kind(err)
				if tc.name == "ambiguous error" && errors.Is(err, ErrUnknown) {
					got = "unknown"
				}
				if got != tc.want {
					t.Errorf("got %s (%v), want %s", got, err, tc.want)
				}
			})
		})
	}
}

// TestCallerGivesUp ends the contexts of callers whose commands are in flight, queued, and not
// proposed yet.
func TestCallerGivesUp(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 1, func(c *Config) { c.MaxEntries = 1 })
		defer s.close()
		s.elect(0)
		s.pause()
		n := s.nodes[0]
		errs := make(chan error, 2)
		go func() { _, err := n.Do(withTimeout(t, time.Second), reserve("k", "in flight")); errs <- err }()
		synctest.Wait()
		go func() { _, err := n.Do(withTimeout(t, 2*time.Second), reserve("k", "queued")); errs <- err }()
		if err := <-errs; kind(err) != "unknown" {
			t.Errorf("in flight: got the error %v, want ErrUnknown", err)
		}
		if err := <-errs; kind(err) != "not applied" || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("queued: got the error %v, want ErrNotApplied", err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := n.Do(ctx, reserve("k", "canceled")); kind(err) != "not applied" {
			t.Errorf("canceled before Do: got the error %v, want ErrNotApplied", err)
		}
		s.resume()
		synctest.Wait()
		if got := len(s.log()); got != 1 {
			t.Errorf("got %d commands in the log, want only the one that was in flight", got)
		}
		if n.queue.head != nil || n.queue.reserves.commands != 0 || n.queue.reserves.bytes != 0 {
			t.Errorf("the queue is not empty: %+v", n.queue.reserves)
		}
	})
}

func TestClose(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 2, func(c *Config) { c.MaxEntries, c.MaxFrames = 1, 1 })
		s.elect(0)
		s.pause()
		type result struct{ owner, kind string }
		results := make(chan result, 10)
		do := func(n *node, owner string) {
			go func() { _, err := n.Do(context.Background(), reserve("k", owner)); results <- result{owner, kind(err)} }()
			synctest.Wait()
		}
		do(s.nodes[0], "leader, in flight")
		do(s.nodes[0], "leader, queued")
		do(s.nodes[1], "follower, in flight")
		do(s.nodes[1], "follower, queued")
		s.nodes[1].Close()
		s.nodes[0].Close()
		got := map[string]string{}
		for range 4 {
			r := <-results
			got[r.owner] = r.kind
		}
		do(s.nodes[0], "after Close")
		got["after Close"] = (<-results).kind
		for owner, want := range map[string]string{
			"leader, in flight": "unknown", "leader, queued": "not applied",
			"follower, in flight": "unknown", "follower, queued": "not applied", "after Close": "not applied",
		} {
			if got[owner] != want {
				t.Errorf("%s: got %s, want %s", owner, got[owner], want)
			}
		}
		s.close()
	})
}

func TestNoLeader(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 1, nil)
		defer s.close()
		if _, err := s.nodes[0].Do(t.Context(), reserve("k", "o")); !errors.Is(err, ErrNoLeader) {
			t.Errorf("no leader known: got the error %v, want ErrNoLeader", err)
		}
		s.elect(0)
		s.nodes[0].clock.Resign(s.term)
		if _, err := s.nodes[0].Do(t.Context(), reserve("k", "o")); !errors.Is(err, ErrNoLeader) {
			t.Errorf("clock without a term: got the error %v, want ErrNoLeader", err)
		}
	})
}

func TestInvalidCommands(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 1, nil)
		defer s.close()
		s.elect(0)
		withDeadline := reserve("k", "o")
		withDeadline.NotAfterMs = 5
		for name, cmd := range map[string]*command.Command{
			"nil": nil, "no kind": {}, "not_after": withDeadline, "invalid UTF-8": reserve("k", "\xff"),
		} {
			if _, err := s.nodes[0].Do(t.Context(), cmd); !errors.Is(err, ErrBadCommand) {
				t.Errorf("%s: got the error %v, want ErrBadCommand", name, err)
			}
		}
	})
}

// TestOverload floods the queue with reserves. They are refused, but a holder's command is not.
func TestOverload(t *testing.T) {
	for leader := range 2 {
		testenv.InVirtualTime(t, func(t *testing.T) {
			s := newSim(t, 2, func(c *Config) {
				c.MaxEntries, c.MaxFrames, c.MaxBatch = 1, 1, 1
				c.ReserveLimit = QueueLimit{Commands: 3, Bytes: 1 << 20}
			})
			defer s.close()
			s.elect(leader)
			n := s.nodes[0]
			r, err := n.Do(t.Context(), reserve("held", "holder"))
			if err != nil {
				t.Fatal(err)
			}
			held, _ := fsm.DecodeResult(r.Result)
			s.pause()
			errs := make(chan error, 20)
			for i := range 10 {
				go func() { _, err := n.Do(withTimeout(t, time.Minute), reserve(fmt.Sprint(i), "o")); errs <- err }()
				synctest.Wait() // in the end, one is in flight and three are queued
			}
			completed := make(chan error, 1)
			go func() {
				_, err := n.Do(withTimeout(t, time.Minute), complete("held", held.Row.Token, 10))
				completed <- err
			}()
			synctest.Wait()
			refused := 0
			for range 6 {
				if err := <-errs; errors.Is(err, ErrOverloaded) {
					refused++
				}
			}
			if refused != 6 || n.counters.RefusedReserves.Load() != 6 || n.counters.RefusedHolders.Load() != 0 {
				t.Errorf("got %d refused reserves, want 6", refused)
			}
			s.mu.Lock()
			s.commitDelay = time.Millisecond
			s.mu.Unlock()
			s.resume()
			if err := <-completed; err != nil {
				t.Errorf("the holder's complete: %v", err)
			}
			for range 4 {
				if err := <-errs; err != nil {
					t.Errorf("a reserve within the limit: %v", err)
				}
			}
		})
	}
}

func TestQueueLimits(t *testing.T) {
	q := &queue{}
	q.reserves.limit = QueueLimit{Commands: 2, Bytes: 500}
	q.holders.limit = QueueLimit{Commands: 2, Bytes: 500}
	push := func(cmd *command.Command) (err error) {
		p, err := newProposal(cmd, time.Time{})
		if err != nil {
			t.Fatal(err)
		}
		q.push([]*proposal{p}, func(_ *proposal, e error) { err = e })
		return err
	}
	for i, tc := range []struct {
		cmd  *command.Command
		want error
	}{
		{reserve("a", "a"), nil},
		{complete("a", 1, 5000), nil}, // any size is accepted if there is no other command
		{reserve("b", "b"), nil},
		{reserve("c", "c"), ErrOverloaded},
		{complete("b", 1, 10), ErrOverloaded},
	} {
		if err := push(tc.cmd); err != tc.want {
			t.Errorf("push %d: got the error %v, want %v", i, err, tc.want)
		}
	}
	if got := len(q.take(10, 1<<20)); got != 3 || q.reserves != (usage{limit: q.reserves.limit}) || q.holders != (usage{limit: q.holders.limit}) {
		t.Errorf("took %d proposals, after which the queue has %+v and %+v", got, q.reserves, q.holders)
	}
	q.close()
	if err := push(reserve("a", "a")); err != ErrClosed {
		t.Errorf("push after close: got the error %v, want ErrClosed", err)
	}
}

// TestEntriesUnderLoad limits the number of entries for many concurrent callers on all nodes. Each
// entry costs a sync, a message to each follower, and a write to each table, regardless of its
// size.
func TestEntriesUnderLoad(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 3, nil)
		defer s.close()
		s.syncTime, s.commitDelay = 1500*time.Microsecond, 2*time.Millisecond
		s.elect(0)
		s.setLink(func(int, int) fault { return fault{delay: 100 * time.Microsecond} })
		const callers, rounds = 63, 40
		var wg sync.WaitGroup
		for i := range callers {
			wg.Go(func() {
				for round := range rounds {
					time.Sleep(time.Duration(i*7%13) * 10 * time.Microsecond) // so that the callers are not synchronized
					name := fmt.Sprint(i, ".", round)
					if _, err := s.nodes[i%3].Do(withTimeout(t, time.Minute), reserve(name, name)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		entries := s.nodes[0].counters.Entries.Load()
		if limit := uint64(callers * rounds / 8); entries > limit {
			t.Errorf("got %d entries for %d commands, want at most %d", entries, callers*rounds, limit)
		}
		t.Logf("%d entries, %d and %d frames", entries, s.nodes[1].counters.Frames.Load(), s.nodes[2].counters.Frames.Load())
	})
}

// newProposals returns n reserves of different keys.
func newProposals(t *testing.T, n int) (proposals []*proposal) {
	t.Helper()
	for i := range n {
		p, err := newProposal(reserve(fmt.Sprint("first", i), "o"), time.Now().Add(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		proposals = append(proposals, p)
	}
	return proposals
}
