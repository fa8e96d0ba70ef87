package clock

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"
)

const (
	hour = int64(3_600_000)
	noon = int64(1_800_000_000_000) // the right time, in milliseconds
)

// bench is a Clock on a monotonic clock that the test moves.
type bench struct {
	*Clock
	mono time.Duration
}

func newBench() *bench {
	b := &bench{}
	b.Clock = New(Config{Mono: func() time.Duration { return b.mono }})
	return b
}

// walls returns the answers of nodes that have heard no leader, received just now.
func (b *bench) walls(ms ...int64) []Answer {
	var answers []Answer
	for _, m := range ms {
		answers = append(answers, Answer{Wall: m, Sent: b.mono, Received: b.mono})
	}
	return answers
}

// lead begins a term and returns the time that it begins at.
func (b *bench) lead(t *testing.T, term uint64, table Table, answers []Answer, voters int) int64 {
	t.Helper()
	if err := b.Lead(term, table, answers, voters); err != nil {
		t.Fatal(err)
	}
	return b.now(t)
}

// leadAt begins term 1 at a time, with the clocks of three voters that agree.
func (b *bench) leadAt(t *testing.T, now int64) {
	t.Helper()
	b.lead(t, 1, Table{}, b.walls(now, now, now), 3)
}

func (b *bench) now(t *testing.T) int64 {
	t.Helper()
	now, leading := b.Now()
	if !leading {
		t.Fatal("the clock does not lead")
	}
	return now
}

// TestColdStart begins terms while no process remembers the time.
func TestColdStart(t *testing.T) {
	for _, tc := range []struct {
		name   string
		table  int64 // its clock, relative to noon
		lag    int64
		walls  []int64 // relative to noon
		voters int
		want   int64 // relative to noon
	}{
		{"all agree", -50, 0, []int64{0, 0, 0}, 3, 0},
		{"one an hour ahead", -50, 0, []int64{hour, 0, 0}, 3, 0},
		{"one an hour behind", -50, 0, []int64{0, -hour, 0}, 3, 0},
		{"one missing, other ahead", -50, 0, []int64{0, hour}, 3, 0},
		{"one missing, other behind", -50, 0, []int64{0, -hour}, 3, -50},
		{"down for two hours", -2 * hour, 0, []int64{0, 3, 9}, 3, 3},
		{"down for two hours, late before", -2 * hour, 800, []int64{0, 0, 0}, 3, -800},
		{"down for two hours, early before", -2 * hour, -800, []int64{0, 0, 0}, 3, 800},
		{"table ahead", hour, 0, []int64{0, 0, 0}, 3, hour},
		{"single voter", -hour, 0, []int64{0}, 1, 0},
		{"two voters, one ahead", -50, 0, []int64{hour, 0}, 2, 0},
		{"four voters, one ahead", -50, 0, []int64{0, 2, hour, 1}, 4, 1},
		{"five voters, two missing, two ahead", -50, 0, []int64{hour, hour, 0}, 5, 0},
		{"impossible clocks", -50, 0, []int64{0, -noon - 5, 1 << 62}, 3, 0},
		{"empty table", -noon, 0, []int64{0, 0, 0}, 3, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			b := newBench()
			b.mono = 77 * time.Second
			for i := range tc.walls {
				tc.walls[i] += noon
			}
			got := b.lead(t, 1, Table{Clock: noon + tc.table, Lag: tc.lag, Term: 1}, b.walls(tc.walls...), tc.voters)
			if got != noon+tc.want {
				t.Fatalf("the term begins at noon%+d ms, want %+d", got-noon, tc.want)
			}
		})
	}
}

// TestLeadNeedsMajority verifies that a leader does not guess the time from the clocks of a minority.
func TestLeadNeedsMajority(t *testing.T) {
	b := newBench()
	for voters, answers := range map[int][]Answer{3: b.walls(noon), 4: b.walls(noon, noon), 5: b.walls(noon, noon)} {
		if err := b.Lead(1, Table{Clock: noon}, answers, voters); err == nil {
			t.Errorf("a term began with %d of %d clocks", len(answers), voters)
		}
	}
}

// TestAnswersAge verifies that a term's start includes the time since the answers arrived.
func TestAnswersAge(t *testing.T) {
	b := newBench()
	cold := b.walls(noon, noon, noon)
	b.mono = time.Second
	if got := b.lead(t, 1, Table{}, cold, 3); got != noon+1000 {
		t.Errorf("after a restart of all nodes, the term begins %d ms after the answers, want 1000", got-noon)
	}
	warm := b.walls(noon, noon, noon)
	warm[1].Floor, warm[1].Term = noon, 1
	b.mono += time.Second
	b.Resign(1)
	if got := b.lead(t, 2, Table{Term: 1}, warm, 3); got != noon+990 {
		t.Errorf("after an election, the term begins %d ms after the answers, want 990", got-noon)
	}
}

func TestCheckSlews(t *testing.T) {
	for _, tc := range []struct {
		name    string
		answers []int64 // relative to the clock
		voters  int
		checked bool
		after   int64 // how far the clock advances in 10 s, in milliseconds
		lag     int64 // right after the check
	}{
		{"all agree", []int64{0, 0, 0}, 3, true, 10_000, 0},
		{"one wrong changes nothing", []int64{0, hour, 0}, 3, true, 10_000, 0},
		{"two an hour ahead", []int64{hour, hour, 0}, 3, true, 10_100, hour},
		{"two an hour behind", []int64{-hour, -hour, 0}, 3, true, 9_900, -hour},
		{"a little ahead", []int64{40, 40, 40}, 3, true, 10_040, 40},
		{"a little behind", []int64{-40, -40, -40}, 3, true, 9_960, -40},
		{"two of three, one ahead", []int64{0, hour}, 3, true, 10_000, hour},
		{"two of three, one behind", []int64{0, -hour}, 3, true, 10_000, 0},
		{"no majority", []int64{hour}, 3, false, 10_000, 0},
		{"half is no majority", []int64{hour, hour}, 4, false, 10_000, 0},
		{"single voter", []int64{hour}, 1, true, 10_100, hour},
	} {
		t.Run(tc.name, func(t *testing.T) {
			b := newBench()
			b.leadAt(t, noon)
			b.mono += 5 * time.Second
			before := b.now(t)
			for i := range tc.answers {
				tc.answers[i] += before
			}
			if _, ok := b.Check(1, b.walls(tc.answers...), tc.voters); ok != tc.checked {
				t.Fatalf("Check = %v", ok)
			}
			if got := b.now(t); got != before {
				t.Errorf("the check itself moved the clock by %d ms", got-before)
			}
			if got := b.Lag(); got != tc.lag {
				t.Errorf("Lag = %d, want %d", got, tc.lag)
			}
			b.mono += 10 * time.Second
			if got := b.now(t) - before; got != tc.after {
				t.Errorf("in 10 s, the clock advances by %d ms, want %d", got, tc.after)
			}
			if got := b.Lag(); got != tc.lag-(tc.after-10_000) {
				t.Errorf("after 10 s, Lag = %d, want %d", got, tc.lag-(tc.after-10_000))
			}
		})
	}
}

// TestCorrectionConverges verifies that corrections end where the voters' clocks are, however often they are compared.
func TestCorrectionConverges(t *testing.T) {
	b := newBench()
	b.leadAt(t, noon)
	for range 200 {
		right := noon + b.mono.Milliseconds() + 10_000 // the clock begins ten seconds behind
		b.Check(1, b.walls(right, right, right), 3)
		b.mono += 10 * time.Second
	}
	if off := noon + b.mono.Milliseconds() + 10_000 - b.now(t); off < -1 || off > 1 {
		t.Errorf("after 2,000 s the clock is still off by %d ms", off)
	}
}

func TestTerms(t *testing.T) {
	b := newBench()
	if _, leading := b.Now(); leading {
		t.Fatal("a new clock leads")
	}
	answers := b.walls(noon, noon, noon)
	b.lead(t, 5, Table{}, answers, 3)
	for _, term := range []uint64{4, 5} {
		if b.Lead(term, Table{}, answers, 3) == nil {
			t.Errorf("term %d began after term 5", term)
		}
	}
	b.Resign(4)
	b.now(t)
	if _, ok := b.Check(4, answers, 3); ok {
		t.Error("a check for another term changed the clock")
	}
	b.Resign(5)
	if _, leading := b.Now(); leading {
		t.Error("the clock leads after Resign")
	}
	if _, ok := b.Check(5, answers, 3); ok {
		t.Error("a check after Resign changed the clock")
	}
	b.lead(t, 6, Table{}, answers, 3)
}

// TestSaw verifies that a stamp ahead of the clock moves it, and that time continues from there.
func TestSaw(t *testing.T) {
	b := newBench()
	b.leadAt(t, noon)
	b.Saw(noon + 500)
	b.Saw(noon + 3)
	if lag := b.Lag(); lag != -500 {
		t.Errorf("Lag = %d, want -500", lag)
	}
	b.mono += 2 * time.Second
	if got := b.now(t); got != noon+2500 {
		t.Errorf("it is %d ms after noon, want 2500", got-noon)
	}
}

// TestRateIsBounded verifies that no answers make a leader's time go back, stop, or jump.
func TestRateIsBounded(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 1))
		b := newBench()
		b.leadAt(t, noon)
		last := noon
		for range 200 {
			switch rng.IntN(3) {
			case 0:
				wild := noon + rng.Int64N(4*hour) - 2*hour
				b.Check(1, b.walls(wild, wild+rng.Int64N(hour), wild), 3)
			case 1:
				b.Saw(last - rng.Int64N(1000))
			}
			step := time.Duration(rng.Int64N(int64(5 * time.Second)))
			b.mono += step
			now := b.now(t)
			ran, ms := now-last, step.Milliseconds()
			if ran < ms*99/100-2 || ran > ms*101/100+2 {
				t.Fatalf("seed %d: %d ms became %d ms", seed, ms, ran)
			}
			last = now
		}
	}
}

func TestConcurrentUse(t *testing.T) {
	c := New(Config{})
	if err := c.Lead(1, Table{}, []Answer{c.Answer()}, 1); err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			last := int64(0)
			for i := range 500 {
				now, _ := c.Now()
				if now < last {
					t.Errorf("time went back by %d ms", last-now)
					return
				}
				last = now
				c.Saw(now + int64(i%3))
				c.Check(1, []Answer{c.Answer()}, 1)
			}
		})
	}
	wg.Wait()
}

// TestTimeContinuesAcrossTerms verifies that a term continues the time that a process remembers. Wall clocks
// neither move it nor hold it back, even if all of them were set since.
func TestTimeContinuesAcrossTerms(t *testing.T) {
	const idle = 20 * time.Minute
	for _, off := range []int64{0, hour, -hour} {
		b := newBench()
		b.Heard(1, noon)
		b.mono = idle
		answers := append(b.walls(noon+off, noon+off), b.Answer())
		start := b.lead(t, 2, Table{Clock: noon, Term: 1}, answers, 3)
		if passed := start - noon; passed != idle.Milliseconds()*99/100 {
			t.Errorf("other clocks off by %d ms: the term begins after %d ms, want 99 %% of %v", off, passed, idle)
		}
	}
}

// TestFloorIsNeverAhead verifies that a follower never overestimates the time, even if its leader
// is as slow as it can be.
func TestFloorIsNeverAhead(t *testing.T) {
	leader, follower := newBench(), newBench()
	leader.leadAt(t, noon)
	leader.Check(1, leader.walls(noon-hour), 1)
	random := rand.New(rand.NewPCG(1, 0))
	for range 1000 {
		follower.Heard(1, leader.now(t))
		step := time.Duration(random.Int64N(int64(time.Minute)))
		leader.mono += step
		follower.mono += step
		if floor, now := follower.Answer().Floor, leader.now(t); floor > now {
			t.Fatalf("the floor is %d ms ahead", floor-now)
		}
	}
	if newBench().Answer().Floor != 0 {
		t.Error("a node that has heard no leader has a floor")
	}
}

// TestLatestLeaderCounts verifies that a term continues the time of the latest leader that wrote an entry, even
// if the one before was ahead of it. Leases of the latest one would end early otherwise.
func TestLatestLeaderCounts(t *testing.T) {
	b := newBench()
	old := Answer{Wall: noon, Floor: noon + 500, Term: 1}
	latest := Answer{Wall: noon, Floor: noon, Term: 2}
	if start := b.lead(t, 3, Table{Term: 1}, []Answer{old, latest}, 3); start != noon {
		t.Errorf("the term begins %d ms after the time of the latest leader", start-noon)
	}
	restarted := Answer{Wall: noon} // the node that led in term 2
	if start := b.lead(t, 4, Table{Clock: noon - 1, Term: 2}, []Answer{old, restarted}, 3); start != noon {
		t.Errorf("the term begins %d ms after the time of the latest leader, which has restarted", start-noon)
	}
}
