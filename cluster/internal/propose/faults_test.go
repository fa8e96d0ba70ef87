package propose

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/lab/testenv"
)

// callerResult is what one caller got for a reserve.
type callerResult struct {
	owner, key string
	submitted  bool // through Submit instead of Do
	result     Result
	err        error
}

// TestRandomFaults combines random network faults with changes of the leader. Afterwards, it
// compares the result of each caller with the log.
func TestRandomFaults(t *testing.T) {
	const seeds = uint64(60)
	kinds := map[string]int{}
	for seed := range seeds {
		testenv.InVirtualTime(t, func(t *testing.T) {
			s := newSim(t, 3, func(c *Config) { c.MaxEntries, c.MaxFrames, c.MaxBatch = 2, 2, 3 })
			defer s.close()
			s.rng = rand.New(rand.NewPCG(seed, 7))
			s.commitDelay = 3 * time.Millisecond
			s.setLink(s.randomFault)
			s.elect(0)
			stop := make(chan struct{})
			var disturbing sync.WaitGroup
			disturbing.Go(func() { s.disturb(stop, rand.New(rand.NewPCG(seed, 8))) })
			results := s.runCallers(seed)
			close(stop)
			disturbing.Wait()
			s.setLink(nil)
			s.resume()
			s.elect(1)
			for _, n := range s.nodes {
				if err := n.retrier.Drain(withTimeout(t, time.Minute)); err != nil {
					t.Errorf("seed %d: %v", seed, err)
				}
			}
			time.Sleep(2 * time.Hour)
			for _, r := range results {
				kinds[s.verify(t, seed, r)]++
			}
			for _, a := range s.log() {
				if a.cmd.NotAfterMs == 0 {
					t.Errorf("seed %d: entry %d contains a command without a deadline: %v", seed, a.index, a.cmd)
				}
			}
		})
	}
	for _, kind := range []string{"Do: applied", "Do: not applied", "Do: unknown", "granted", "refused", "gave up, unknown", "gave up, not applied"} {
		if kinds[kind] == 0 {
			t.Errorf("no caller got the result %q, so the test covers too little: %v", kind, kinds)
		}
	}
	t.Log(kinds)
}

// randomFault returns a random fault for a frame. The caller holds mu.
func (s *sim) randomFault(int, int) fault {
	switch s.rng.IntN(10) {
	case 0:
		return fault{notSent: true}
	case 1:
		return fault{loseReply: true}
	case 2:
		return fault{delay: time.Duration(s.rng.IntN(3000)) * time.Millisecond}
	case 3:
		return fault{delay: time.Duration(s.rng.IntN(60)) * time.Second}
	}
	return fault{delay: time.Duration(s.rng.IntN(2000)) * time.Microsecond}
}

// disturb changes the leader and pauses the log at random until stop is closed.
func (s *sim) disturb(stop <-chan struct{}, rng *rand.Rand) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rng.IntN(700)) * time.Millisecond):
		}
		switch rng.IntN(5) {
		case 0:
			s.elect(-1)
		case 1, 2:
			s.elect(rng.IntN(3))
		case 3:
			s.pause()
		default:
			s.resume()
		}
	}
}

// runCallers runs callers on all nodes and returns their results.
func (s *sim) runCallers(seed uint64) []callerResult {
	var (
		wg      sync.WaitGroup
		mu      sync.Mutex
		results []callerResult
	)
	for i := range 30 {
		rng := rand.New(rand.NewPCG(seed, uint64(100+i)))
		n := s.nodes[i%3]
		wg.Go(func() {
			for round := range 6 {
				r := callerResult{owner: fmt.Sprintf("%d.%d", i, round), submitted: rng.IntN(2) == 0}
				r.key = "own " + r.owner
				if rng.IntN(2) == 0 {
					r.key = fmt.Sprint("shared ", rng.IntN(3))
				}
				ctx := withTimeout(s.t, time.Duration(rng.IntN(1500))*time.Millisecond)
				if r.submitted {
					r.result, r.err = n.retrier.Submit(ctx, reserve(r.key, r.owner), GeneratedOwner)
				} else {
					r.result, r.err = n.Do(ctx, reserve(r.key, r.owner))
				}
				mu.Lock()
				results = append(results, r)
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return results
}

// verify compares a caller's result with the log and the table, and returns its kind.
func (s *sim) verify(t *testing.T, seed uint64, r callerResult) string {
	t.Helper()
	inLog := s.reserves(r.owner)
	row := s.row(r.key)
	holds := row != nil && row.Owner == r.owner
	fail := func(problem string) {
		t.Helper()
		t.Errorf("seed %d: %s of %q: %s: got %v, %v; the log has %v, the table %+v", seed, r.owner, r.key, problem, outcome(r.result), r.err, inLog, row)
	}
	var gaveUp *GaveUpError
	switch {
	case !r.submitted && r.err == nil:
		if len(inLog) != 1 || inLog[0] != outcome(r.result) {
			fail("the log has another result")
		}
		return "Do: applied"
	case !r.submitted && errors.Is(r.err, ErrUnknown):
		if len(inLog) > 1 {
			fail("one call was applied more than once")
		}
		return "Do: unknown"
	case !r.submitted:
		if len(inLog) != 0 {
			fail("the command was applied")
		}
		return "Do: not applied"
	case r.err == nil && (outcome(r.result) == fsm.OutcomeReserved || outcome(r.result) == fsm.OutcomeRepeated):
		if !holds {
			fail("the reservation is missing")
		}
		return "granted"
	case holds:
		fail("there is a reservation without a holder")
		return "reservation without a holder"
	case r.err == nil:
		return "refused"
	case errors.As(r.err, &gaveUp) && gaveUp.Unknown:
		if s.cancels(r.owner) == 0 {
			fail("the owner was not canceled")
		}
		return "gave up, unknown"
	}
	if len(inLog) != 0 {
		fail("the command was applied")
	}
	return "gave up, not applied"
}
