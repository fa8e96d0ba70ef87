package explore

import (
	"cmp"

	"github.com/cespare/xxhash/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// appEncoder computes the identity of an appWorld. Like encoder, it leaves out the time. Tokens and owners are numbered in
// the order in which they appear, and all tokens that no row has are alike.
type appEncoder struct {
	*app
	tokens, owners names
	out            []byte
}

// names gives numbers to tokens or owners. 0 stays 0.
type names struct {
	of   [128]uint8
	last uint8
}

func (n *names) name(value uint8) uint8 {
	if value != 0 && n.of[value] == 0 {
		n.last++
		n.of[value] = n.last
	}
	return n.of[value]
}

// hash returns the identity of a.
func (c *appEncoder) hash(a *app) uint64 {
	c.app, c.tokens, c.owners = a, names{}, names{}
	c.out = append(c.out[:0], a.requests, a.polls, a.left.total, min(a.left.calls, a.left.total))
	for _, n := range a.left.events {
		c.put(min(n, a.left.total))
	}
	c.flags(a.fast, a.restored, a.foreign)
	if a.restored {
		c.since(c.gapSince(), appWindow)
	}
	for r := range a.count() {
		c.encodeRow(a.row(r))
		c.encodeRow(a.pool.rows[a.backup.rows[r]])
		c.put(a.truth[r].attempts)
		c.flags(a.truth[r].charged, a.truth[r].started, a.truth[r].stored)
	}
	for p, r := range a.runs() {
		if h := &a.handlers[p.handler]; p.record == 0 {
			c.put(p.index(), h.cut, h.begun)
			c.flags(h.stopped, h.declined || h.skipped != 0, h.declined)
		}
		c.encodeRun(p, r)
	}
	for _, m := range a.detached {
		c.encodeMessage(m)
	}
	for _, e := range a.late {
		c.encodeEffect(e)
	}
	return xxhash.Sum64(c.out)
}

// appWindow is the time after which an attempt is certainly over for the cluster.
const appWindow = (1000+appTimeout)*101/100 + 100

func (c *appEncoder) put(b ...byte) { c.out = append(c.out, b...) }

func (c *appEncoder) flags(set ...bool) {
	var b byte
	for _, is := range set {
		b = b<<1 | boolByte(is)
	}
	c.put(b)
}

// since appends how long ago a cluster time was, but at most limit.
func (c *appEncoder) since(t int64, limit int32) {
	c.out = number(c.out, min(c.clock()-int32(t), limit))
}

func (c *appEncoder) gapSince() int64 {
	if !c.restored {
		return 1 << 30
	}
	return int64(c.pool.routes[c.routes].Gap.Since)
}

func (c *appEncoder) encodeRow(row *fsm.Row) {
	if row == nil {
		c.put(0)
		return
	}
	e, gap := cmp.Or(row.Extra, &fsm.Extra{}), c.gapSince()
	c.put(byte(row.Phase), byte(row.Attempt), byte(e.NumberOffset), c.tokens.name(uint8(row.Token)), c.owners.name(ownerNumber(row.Owner)))
	c.flags(row.Retry, row.EarlierMayHaveRun, row.ReportedUnknownAt != 0, e.Lookup != nil, e.Resumable, e.Worked, e.StartedAt != 0, row.UnknownReason != "")
	c.put(byte(len(row.Response)), byte(len(e.Attempts)), byte(len(e.Steps)))
	c.put(row.Response...)
	for _, a := range e.Attempts {
		c.put(byte(a.Number), boolByte(a.Outcome == onced.AttemptNotExecuted))
	}
	for _, s := range e.Steps {
		c.put(s.Name[len(s.Name)-1], boolByte(s.Done), boolByte(s.Skipped), boolByte(s.ReleasedIn == e.NumberOffset+row.Attempt))
	}
	if c.flags(row.Due() != 0); row.Due() != 0 && !c.rules.Restore {
		c.since(row.Due(), 0)
	}
	if row.Settled() {
		return
	}
	c.flags(e.ClearedAt >= gap, max(row.CreatedAt, e.StartedAt) >= gap, row.GapQuietAt != 0)
	switch {
	case row.Phase == fsm.PhaseFree:
	case e.Lookup != nil:
		c.since(cmp.Or(row.ReportedUnknownAt, row.LeaseUntil-row.Lease), appWindow)
	case row.Phase == fsm.PhaseRunning:
		c.since(row.LeaseUntil, 0)
	}
	c.encodeQuestion(row, e.Asked)
}

func (c *appEncoder) encodeQuestion(row *fsm.Row, q fsm.Asked) {
	count, pause := min(q.Count, 1), int32(appPause)
	if c.polls > 0 { // Only the poller's pause grows.
		count, pause = q.Count, appPause<<q.Count
	}
	if c.put(byte(count)); count > 0 {
		counts := c.countsAt(row)
		c.put(c.tokens.name(uint8(q.Token)), c.owners.name(ownerNumber(q.Owner)))
		c.flags(counts != 0 && q.At >= counts)
		c.since(q.Until, pause)
	}
}

func (c *appEncoder) encodeRun(p place, r *run) {
	c.put(p.index(), r.questions, r.effect.attempt, byte(r.state.Step), byte(r.state.Outcome), c.tokens.of[r.state.Token])
	c.flags(r.ran, r.working, r.orphan, r.stored, r.call.repeated)
	if r.working {
		c.encodeEffect(r.effect)
	}
	if r.call.verb == renew {
		c.since(int64(r.leaseEnd), 0)
	}
	if r.call.verb == reserve || r.call.verb == renew {
		c.out = number(c.out, min(c.now-r.call.sentAt, appLease/2+1))
	}
	c.encodeMessage(r.call)
}

func (c *appEncoder) encodeMessage(m message) {
	if c.put(byte(m.verb)); m.verb != none {
		c.put(m.record, c.owners.name(m.owner), c.tokens.of[m.token], c.tokens.of[m.operation], byte(m.result))
		c.flags(m.lookUp, c.canceled>>m.owner&1 != 0, c.backup.canceled>>m.owner&1 != 0)
	}
}

func (c *appEncoder) encodeEffect(e effect) {
	if c.flags(e.lastAt != 0); e.lastAt != 0 {
		c.out = number(append(c.out, e.record, e.attempt, e.operation), max(e.lastAt-c.now, -1))
	}
}
