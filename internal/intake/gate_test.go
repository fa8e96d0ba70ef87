package intake_test

import (
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/lab/testenv"
)

const capacity = 1000 // keys per second

// A phase of a simulation has a fixed rate of arrivals.
type phase struct {
	length time.Duration
	rate   int  // per second
	down   bool // the cluster decides nothing
}

// tally is what has happened to the keys that arrived in a phase.
type tally struct {
	passed, refused int
	longest         time.Duration
}

// simulate sends keys through a gate to a cluster that decides them in order, and responds after latency.
func simulate(t *testing.T, latency time.Duration, phases ...phase) []tally {
	tallies := make([]tally, len(phases))
	testenv.InVirtualTime(t, func(*testing.T) {
		gate := intake.Gate{Floor: 64, Log: slog.New(slog.DiscardHandler)}
		var keys sync.WaitGroup
		var mu sync.Mutex
		var free time.Time // when the cluster has decided all keys so far
		for i, p := range phases {
			end := time.Now().Add(p.length)
			write := func() {
				defer gate.Leave(gate.Enter(), true)
				mu.Lock()
				wait := max(time.Until(free), 0)
				if p.down {
					wait = max(wait, time.Until(end))
				}
				free = time.Now().Add(wait + time.Second/capacity)
				tallies[i].passed++
				tallies[i].longest = max(tallies[i].longest, wait)
				mu.Unlock()
				time.Sleep(wait + latency)
			}
			for ; time.Now().Before(end); time.Sleep(time.Second / time.Duration(p.rate)) {
				keys.Go(func() {
					if !gate.Refuses() {
						write()
					} else {
						mu.Lock()
						defer mu.Unlock()
						tallies[i].refused++
					}
				})
			}
		}
		keys.Wait()
	})
	return tallies
}

func TestOverloadCostsOnlyTheExcess(t *testing.T) {
	const s = time.Second
	for _, latency := range []time.Duration{time.Millisecond, 150 * time.Millisecond} {
		got := simulate(t, latency,
			phase{length: 6 * s, rate: 3 * capacity},
			phase{length: 4 * s, rate: 3 * capacity},
			phase{length: 3 * s, rate: 800},
			phase{length: s / 10, rate: 20 * capacity})
		if onset := got[0]; onset.longest > 4*s {
			t.Errorf("latency %v: the gate closes late: %+v", latency, onset)
		}
		if steady := got[1]; steady.passed < 3900 || steady.longest > 100*time.Millisecond+3*latency {
			t.Errorf("latency %v: got %+v, want 4000 keys with short waits", latency, steady)
		}
		if burst := got[3]; burst.refused > 0 {
			t.Errorf("latency %v: the limit outlasts the overload: %+v", latency, burst)
		}
	}
}

func TestNoOverload(t *testing.T) {
	const s = time.Second
	usual := phase{length: 4 * s, rate: 700}
	for name, c := range map[string]struct {
		latency time.Duration
		phases  []phase
	}{
		"a burst":        {0, []phase{usual, {length: s / 10, rate: 40 * capacity}, usual}},
		"an election":    {0, []phase{usual, {length: s, rate: 700, down: true}, usual}},
		"a short outage": {0, []phase{{length: 8 * s, rate: 700, down: true}, usual}},
		"a slow disk":    {2 * s, []phase{{length: 20 * s, rate: 400}}},
		"distant nodes":  {s / 2, []phase{usual}},
	} {
		for i, got := range simulate(t, c.latency, c.phases...) {
			if got.refused > 0 {
				t.Errorf("%s, phase %d: %+v", name, i, got)
			}
		}
	}
}

func TestFullRouteDuringAnElection(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		gate := intake.Gate{Floor: 64, Log: slog.New(slog.DiscardHandler)}
		gate.Leave(gate.Enter(), true)
		for range 500 {
			gate.Enter()
		}
		if gate.Overflowed(); gate.Refuses() {
			t.Error("the keys of other routes cannot wait for the leader")
		}
	})
}

func TestGateStaysClosedBetweenWaves(t *testing.T) {
	wave := phase{length: 6 * time.Second, rate: 3 * capacity}
	got := simulate(t, time.Millisecond, wave, phase{length: time.Second, rate: 500}, wave)
	if second := got[2]; second.longest > 200*time.Millisecond {
		t.Errorf("the second wave has built a queue: %+v", second)
	}
}
