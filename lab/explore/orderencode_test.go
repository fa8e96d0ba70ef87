package explore

import (
	"cmp"

	"github.com/cespare/xxhash/v2"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/protect"
)

// orderEncoder computes the identity of an orderWorld, as appEncoder does for an appWorld.
type orderEncoder struct {
	*shop
	tokens, owners names
	gap            int64 // when the gap began, or 0
	out            []byte
}

// hash returns the identity of s.
func (c *orderEncoder) hash(s *shop) uint64 {
	c.shop, c.tokens, c.owners, c.gap = s, names{}, names{}, 0
	c.out = append(c.out[:0], s.requests, s.polls, s.keys, s.allowed, boolByte(s.doubt), s.left.total, min(s.left.calls, s.left.total))
	for _, n := range s.left.events {
		c.put(min(n, s.left.total))
	}
	if s.routes != 0 {
		c.gap = int64(s.pool.routes[s.routes].Gap.Since)
	}
	c.since(c.gap, 2)
	c.put(s.charged[:]...)
	for r := range s.keys * parts {
		c.encodeRow(r)
	}
	if guard := s.row(guardRecord); guard != nil {
		var settled byte // Their order matters only if there are more of them.
		for _, id := range guard.Extra.Members {
			if record := s.record(id); s.row(record).IsOpen() {
				c.put(id.Key[0])
			} else {
				settled |= 1 << (record / parts)
			}
		}
		c.put(settled)
	}
	for p, a := range s.attempts() {
		c.encodeAttempt(p, a)
	}
	for _, m := range s.detached {
		c.encodeCall(m)
	}
	for _, p := range s.late {
		c.encodePayment(p)
	}
	return xxhash.Sum64(c.out)
}

func (c *orderEncoder) put(b ...byte) { c.out = append(c.out, b...) }

func (c *orderEncoder) flags(set ...bool) {
	var b byte
	for _, is := range set {
		b = b<<1 | boolByte(is)
	}
	c.put(b)
}

// since appends how many periods ago a time was, but at most limit. The time can be 0.
func (c *orderEncoder) since(t int64, limit int32) {
	if t == 0 {
		c.put(0xff)
		return
	}
	c.put(byte(min((c.now+3*period-int32(t))/period, limit+3)))
}

func (c *orderEncoder) encodeRow(record uint8) {
	row := c.row(record)
	remembers := c.rules.Restore || c.rules.Expires // Otherwise, the earlier attempts of a key make no difference.
	if row == nil || row.Phase == fsm.PhaseFree && !remembers {
		c.put(0)
		return
	}
	e := cmp.Or(row.Extra, &fsm.Extra{})
	c.put(byte(row.Phase), c.tokens.name(uint8(row.Token)), c.owners.name(ownerNumber(row.Owner)), byte(e.Standing.Overrode))
	c.flags(e.Subject != nil, e.Standing.Declined, e.Standing.Allowed, e.Standing.RanOutsideSteps, e.Standing.LateResponse, e.Standing.Shared)
	c.flags(row.EarlierMayHaveRun, row.ReportedUnknownAt != 0, e.Lookup != nil, row.GapQuietAt != 0)
	c.put(row.Response...)
	if row.Settled() {
		if c.rules.Expires {
			c.since(row.CompletedAt, 2)
		}
		return
	}
	c.flags(row.CreatedAt < c.gap, max(row.CreatedAt, e.StartedAt) < c.gap, e.ClearedAt < c.gap, remembers && c.hasEffect(record) && len(e.Attempts) > 0)
	c.put(byte(len(e.Steps)))
	switch {
	case row.Phase == fsm.PhaseFree && c.rules.Expires:
		c.since(row.Due(), 0)
	case row.Phase == fsm.PhaseFree:
	case c.rules.LookUp && c.hasEffect(record):
		c.since(cmp.Or(row.ReportedUnknownAt, row.LeaseUntil-row.Lease), 2)
	case row.Phase == fsm.PhaseRunning:
		c.since(row.LeaseUntil, 0)
	}
	c.encodeQuestion(record, e.Asked)
}

func (c *orderEncoder) encodeQuestion(record uint8, q fsm.Asked) {
	if c.put(byte(q.Count), boolByte(q.Wanted)); q.Count > 0 {
		rec := fsm.RecordOf(c.ids[record], c.Meta().InGap(c.row(record)), int64(c.now))
		c.put(c.tokens.name(uint8(q.Token)), c.owners.name(ownerNumber(q.Owner)))
		c.flags(q.At >= int64(protect.MayRunUntil(rec)), q.At >= c.gap, c.gap != 0 && q.At >= c.gap+2*period)
		c.since(q.Until, 1+int32(q.Count/3))
	}
}

func (c *orderEncoder) encodeAttempt(p place, a *attempt) {
	state := a.state
	c.put(p.index(), c.recordAt(p), byte(a.result), byte(state.Step), byte(state.Outcome), state.Questions)
	c.put(c.tokens.of[state.Token], c.tokens.of[state.Takeover])
	c.flags(c.payers[p.handler].cut, a.ran, state.CanLookUp, state.Takeover != 0, a.call.repeated,
		a.call.verb == renew && c.now >= a.leaseEnd, (a.call.verb == reserve || a.call.verb == renew) && a.call.sentAt == c.now)
	c.encodePayment(a.working)
	c.encodeCall(a.call)
}

func (c *orderEncoder) encodeCall(m orderCall) {
	if c.put(byte(m.verb)); m.verb != none {
		c.put(m.record, c.owners.name(m.owner), c.tokens.of[m.token], c.tokens.of[m.operation], c.tokens.of[m.takeover], byte(m.result))
		c.flags(m.stores, m.takeover != 0, c.canceled>>m.owner&1 != 0)
	}
}

func (c *orderEncoder) encodePayment(p payment) {
	c.put(p.record)
	c.since(int64(p.lastAt), 0)
}
