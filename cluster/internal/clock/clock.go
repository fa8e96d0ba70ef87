package clock

import (
	"fmt"
	"sync"
	"time"
)

// slewShare limits corrections to 1/100 of the time that passes.
const slewShare = 100

// Config holds the clocks that a Clock reads. The zero value selects the process's own clocks.
type Config struct {
	// Mono returns the time since some fixed moment. It never goes back.
	Mono func() time.Duration
	// Wall returns the time of day, which may be wrong and may be set at any time.
	Wall func() time.Time
}

// Clock returns the cluster's time while this node leads, and estimates it while another
// node does. It is safe for concurrent use.
type Clock struct {
	mono func() time.Duration
	wall func() time.Time

	mu      sync.Mutex
	leading bool
	term    uint64        // the latest term that this node led
	anchor  time.Duration // the reading of mono that base and voters belong to
	base    int64         // cluster time at anchor, in microseconds
	voters  int64         // the latest that the voters' clocks can have shown at anchor, in microseconds
	slew    int64         // the correction to spread over the time after anchor, in microseconds; may be negative

	heard     int64         // the latest leader's time at heardAt, in milliseconds; 0 if this process has heard none
	heardAt   time.Duration // a reading of mono
	heardTerm uint64        // that leader's term
}

// Table describes the clock of the key table.
type Table struct {
	Clock int64  // the largest stamp, in milliseconds
	Lag   int64  // how far Clock was behind the voters' clocks, in milliseconds
	Term  uint64 // the term of the table's last entry
}

// New returns a Clock that does not lead.
func New(cfg Config) *Clock {
	if cfg.Mono == nil {
		start := time.Now()
		cfg.Mono = func() time.Duration { return time.Since(start) }
	}
	if cfg.Wall == nil {
		cfg.Wall = time.Now
	}
	return &Clock{mono: cfg.Mono, wall: cfg.Wall}
}

// Wall returns this node's wall clock, in milliseconds.
func (c *Clock) Wall() int64 { return c.wall().UnixMilli() }

// Mono returns the monotonic clock that Answer.Sent and Answer.Received refer to.
func (c *Clock) Mono() time.Duration { return c.mono() }

// Answer returns this node's response to a leader that compares the clocks.
func (c *Clock) Answer() Answer {
	c.mu.Lock()
	defer c.mu.Unlock()
	a := Answer{Sent: c.mono(), Wall: c.Wall(), Term: c.heardTerm}
	if c.leading {
		a.Term = c.term
	}
	a.Floor, a.Received = c.floor(a.Sent), c.mono()
	return a
}

// Heard records the time, in milliseconds, of the leader of a term. The caller passes only what the
// leader has just sent, never what it reads from disk. The time of a later term replaces that of an
// earlier one even if it is smaller, because the later leader grants leases by its own time.
func (c *Clock) Heard(term uint64, now int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at := c.mono()
	if term > c.heardTerm || term == c.heardTerm && now > c.floor(at) {
		c.heard, c.heardAt, c.heardTerm = now, at, term
	}
}

// floor returns the least that the cluster's time can be now, in milliseconds, or 0 if this
// process has heard no leader. c.mu is held.
func (c *Clock) floor(now time.Duration) int64 {
	if c.leading {
		return c.micros(now) / 1000
	}
	if c.heard == 0 {
		return 0
	}
	return c.heard + slowest(now-c.heardAt)/1000
}

// Lead begins a term. The table must hold every entry from before the term. The answers are those
// of the voters, including this node; voters is the number of voters. Lead fails if fewer than a
// majority answered.
func (c *Clock) Lead(term uint64, table Table, answers []Answer, voters int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.mono()
	low, high, ok := wallRange(answers, voters, now)
	if !ok {
		return fmt.Errorf("%d of %d voters reported their clocks, which is not a majority", len(answers), voters)
	}
	if term <= c.term {
		return fmt.Errorf("term %d is over", term)
	}
	start := running(answers, table.Term, now)
	if start == 0 {
		start = low - table.Lag*1000
	}
	c.leading, c.term = true, term
	c.anchor, c.base = now, max(start, table.Clock*1000)
	c.correct(low, high)
	return nil
}

// Resign ends the term. It does nothing if this node leads in another term, so that
// a late call does not end its successor.
func (c *Clock) Resign(term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if term == c.term && c.leading {
		now := c.mono()
		c.heard, c.heardAt, c.heardTerm = c.floor(now), now, term
		c.leading = false
	}
}

// Now returns the cluster's time in milliseconds and true, or false if this node does not lead.
func (c *Clock) Now() (int64, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.leading {
		return 0, false
	}
	return c.micros(c.mono()) / 1000, true
}

// Lag returns how far the cluster's time is behind the voters' clocks, in milliseconds. If the
// voters disagree, it is the largest value that is possible while a majority is right. It is
// negative if the cluster's time is ahead. It is valid only while this node leads.
func (c *Clock) Lag() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.mono()
	return (c.voters + c.elapsed(now) - c.micros(now)) / 1000
}

// Saw moves the time forward to a stamp, in milliseconds, that the table has applied. Only an entry
// that this node stamped in an earlier term and wrote to the log in this one can be ahead.
func (c *Clock) Saw(stamp int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := c.mono(); c.leading && c.micros(now) < stamp*1000 {
		c.advance(now)
		c.base = stamp * 1000
	}
}

// Check compares the time with the voters' clocks and begins to correct the difference, which it
// returns. It does nothing and returns false if fewer than a majority answered or this node does
// not lead in the term.
func (c *Clock) Check(term uint64, answers []Answer, voters int) (time.Duration, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.mono()
	low, high, ok := wallRange(answers, voters, now)
	if !ok || !c.leading || term != c.term {
		return 0, false
	}
	c.advance(now)
	c.correct(low, high)
	return time.Duration(c.slew) * time.Microsecond, true
}

// correct records the range that contains the right time at anchor, and begins to move the
// cluster's time into it. c.mu is held.
func (c *Clock) correct(low, high int64) {
	c.voters = high
	c.slew = min(max(c.base, low), high) - c.base
}

// advance moves the anchor to now and ends the correction. c.mu is held.
func (c *Clock) advance(now time.Duration) {
	c.base, c.voters = c.micros(now), c.voters+c.elapsed(now)
	c.anchor, c.slew = now, 0
}

// elapsed returns the microseconds from anchor to now. c.mu is held.
func (c *Clock) elapsed(now time.Duration) int64 { return (now - c.anchor).Microseconds() }

// micros returns the cluster's time in microseconds. c.mu is held.
func (c *Clock) micros(now time.Duration) int64 {
	elapsed := c.elapsed(now)
	most := elapsed / slewShare
	return c.base + elapsed + min(max(c.slew, -most), most)
}

// slowest returns the least cluster time that can pass in d, in microseconds.
func slowest(d time.Duration) int64 { return d.Microseconds() * (slewShare - 1) / slewShare }
