package explore

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/protect"
)

// encoder computes the identity of a state. It leaves out whatever cannot make a difference: the
// time, the names of callers, and the values of tokens and owners. Only their order counts.
type encoder struct {
	*sim
	tokens, owners uint64 // the sets of tokens and owners in the state
	out            []byte
	parts          [maxDetached][]byte
}

// hash returns the identity of s.
func (c *encoder) hash(s *sim) uint64 {
	c.sim, c.tokens, c.owners = s, 0, 0
	c.collect()
	c.out = append(c.out[:0], boolByte(s.ledger.charged), s.ledger.payload, s.ledger.attempt, s.ledger.open, boolByte(s.crashed), boolByte(s.fast))
	c.out = append(c.out, s.requests, s.left.total, min(s.left.calls, s.left.total))
	for _, n := range s.left.events {
		c.out = append(c.out, min(n, s.left.total))
	}
	c.encodeRow(c.current())
	if s.rules.Gap != "" {
		c.out = number(append(c.out, boolByte(s.gap.opened), boolByte(s.gap.exempt), boolByte(s.gap.foreign)), max(0, s.quietAt()-s.clock()))
		c.encodeRow(s.pool.used(s.gap.otherRow))
	}
	c.encodeResolver()
	c.sorted(len(s.callers), func(b []byte, i int) []byte { return c.caller(b, &s.callers[i]) })
	c.sorted(len(s.detached), func(b []byte, i int) []byte { return c.encodeCall(b, s.detached[i]) })
	c.sorted(len(s.abandoned), func(b []byte, i int) []byte {
		o := s.abandoned[i]
		return number(append(b, o.attempt, o.payload), max(0, o.endsAt-s.now))
	})
	c.sorted(len(s.cancels), func(b []byte, i int) []byte { return append(b, rank(c.owners, s.cancels[i].owner)) })
	return xxhash.Sum64(c.out)
}

// sorted appends n parts, sorted by their bytes.
func (c *encoder) sorted(n int, part func([]byte, int) []byte) {
	parts := c.parts[:n]
	for i := range parts {
		parts[i] = part(parts[i][:0], i)
	}
	slices.SortFunc(parts, bytes.Compare)
	for _, p := range parts {
		c.out = append(append(c.out, byte(len(p))), p...)
	}
}

func (c *encoder) collect() {
	for _, row := range [...]*fsm.Row{c.current(), c.pool.rows[c.gap.otherRow]} {
		if row != nil {
			c.tokens |= 1 << row.Token
			c.owners |= 1 << ownerNumber(row.Owner)
		}
	}
	for i := range c.callers {
		state := &c.callers[i].state
		c.tokens |= 1<<state.Token | 1<<state.Takeover
		c.collectCall(&c.callers[i].call)
	}
	for i := range c.detached {
		c.collectCall(&c.detached[i])
	}
	for _, x := range c.cancels {
		c.owners |= 1 << x.owner
	}
	c.tokens |= 1 << c.resolver.token
}

func (c *encoder) encodeResolver() {
	r := &c.resolver
	c.out = append(c.out, byte(r.step), rank(c.tokens, r.token), r.payload, r.response, boolByte(r.ownsFound))
	if r.step == hasRead {
		c.out = number(c.out, max(r.endsAt-c.clock(), 0))
	}
}

func (c *encoder) collectCall(x *call) {
	c.tokens |= 1<<x.token | 1<<x.takeover
	c.owners |= 1 << x.owner
}

// rank returns the position of n in set, or 0 for 0.
func rank(set uint64, n uint8) uint8 {
	return uint8(bits.OnesCount64(set >> 1 & (1<<n - 1)))
}

func (c *encoder) encodeRow(row *fsm.Row) {
	if c.out = append(c.out, boolByte(row != nil)); row == nil {
		return
	}
	r := *row
	r.Extra = nil // Without lookups and steps of clients, it only has earlier attempts.
	r.Token = uint64(rank(c.tokens, uint8(row.Token)))
	r.Owner = ownerNames[rank(c.owners, ownerNumber(row.Owner))]
	r.CreatedAt, r.CompletedAt = 0, c.age(row.CompletedAt)
	r.LeaseUntil, r.ReportedUnknownAt = c.age(row.LeaseUntil), c.age(row.ReportedUnknownAt)
	if row.GapQuietAt != 0 {
		r.GapQuietAt = max(1, row.GapQuietAt-int64(c.clock())+1)
	}
	if c.rules.Gap != "" {
		r.CompletedAt = 0
	}
	switch {
	case row.Settled():
		r.LeaseUntil = 0
	case row.Phase == fsm.PhaseUnknown && row.ReportedUnknownAt != 0:
		r.LeaseUntil = 0 // only the report counts
	}
	c.out = r.Append(c.out)
}

// age returns a cluster time relative to now, or 0 for 0. All times that are too old to matter have
// the same age.
func (c *encoder) age(t int64) int64 {
	if t == 0 {
		return 0
	}
	r := c.rules
	matters := r.Lease + r.Timeout + 2*r.After
	if r.Gap == "" {
		matters += r.Retention + r.Tombstone
	}
	return max(1, t-int64(c.clock())+int64(matters))
}

func (c *encoder) caller(b []byte, x *caller) []byte {
	b = append(b, boolByte(x.active), x.payload, x.attempt, x.response, boolByte(x.ran), boolByte(x.working), boolByte(x.cut), boolByte(x.orphan), x.route, boolByte(x.early))
	b = append(b, byte(x.state.Step), rank(c.tokens, uint8(x.state.Token)), rank(c.tokens, uint8(x.state.Takeover)), byte(x.state.Outcome), boolByte(x.state.CanLookUp))
	if x.working {
		b = number(b, x.gaveUpAt-c.now)
	}
	if x.call.verb == renew || x.state.Step == protect.Ask {
		b = number(b, max(x.leaseEnd-c.clock(), 0))
	}
	if x.call.verb == reserve || x.call.verb == renew {
		b = number(b, max(x.call.sentAt-c.now, -c.rules.Lease))
	}
	return c.encodeCall(b, x.call)
}

func (c *encoder) encodeCall(b []byte, x call) []byte {
	if x.verb == none {
		return b
	}
	b = append(b, byte(x.verb), rank(c.owners, x.owner), rank(c.tokens, x.token), rank(c.tokens, x.takeover), x.payload, x.response, x.route, boolByte(x.repeated && x.verb == reserve))
	if x.notAfter == 0 {
		return b
	}
	return number(b, x.notAfter-c.clock())
}

func number(b []byte, n int32) []byte { return binary.LittleEndian.AppendUint32(b, uint32(n)) }

func boolByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}
