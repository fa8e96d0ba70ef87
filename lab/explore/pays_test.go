package explore

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
)

const paidTwice = "The provider is asked to charge an order that is paid, or may still be."

// Pays is a scenario in which requests with two keys pay one order, which has a lookup (spec §3.19).
type Pays struct {
	Name     string
	Requests uint8
	Periods  int32 // that can pass
	Proof    bool  // the lookup asks the provider; otherwise, it reads a table that is updated late
	Restore  bool  // an earlier table can be restored, once
	Named    bool  // key A is a named operation; see resumeEvents
}

// paysWorld is one state of the search for a Pays. Any request can stop for any time, which includes a crash.
type paysWorld struct {
	paysTable
	backup             paysTable
	lastToken, arrived uint8
	now                int32
	requests           [3]paysRequest
	provider, shop     uint8         // what they know of the order, as an index of statuses
	effects            [noStep]uint8 // of each step
}

type paysTable struct {
	rows   [8]uint32 // in the pool: three keys, the guard, the order, and three steps
	routes uint32    // likewise
}

const (
	isUnpaid = iota
	isPaid
	hasFailed
	isPending
)

var statuses = [...]onced.OrderStatus{onced.OrderUnpaid, onced.OrderPaid, onced.OrderFailed, onced.OrderPending}

// paysRequest is a request in flight. The zero value means that there is none.
type paysRequest struct {
	stage, key, token uint8
	status            uint8 // that its lookup has read, or that its call to the provider has caused
	lastAt            int32 // the last moment at which that call can have its effect
	attempt, step     uint8 // of a named operation: the token of its attempt, and its current step
}

// The stages of a paysRequest.
const (
	hasQuestion = iota + 1
	hasAnswer
	hasReservation
	hasResult
)

// till is a paysWorld that an event is changing, and also its model.
type till struct {
	noValues
	noMemos
	paysWorld
	progress
	rules   Pays
	events  []paysEvent
	pool    *pool
	ids     []onced.ID
	numbers map[paysWorld]uint64
}

// paysEvent is something that can happen to a request in a stage. Those of stage 0 concern the next request, or none.
type paysEvent struct {
	stage    uint8
	sentence string
	apply    func(t *till, r *paysRequest) (possible bool)
}

var paysEvents = []paysEvent{
	{0, "A request with key A arrives.", func(t *till, _ *paysRequest) bool { return t.arrive(0) }},
	{0, "A request with key B arrives.", func(t *till, _ *paysRequest) bool { return t.arrived > 0 && t.arrive(1) }},
	{0, "A period passes.", (*till).passPeriod},
	{0, "The pending payment succeeds.", func(t *till, _ *paysRequest) bool { return t.conclude(isPaid) }},
	{0, "The pending payment fails.", func(t *till, _ *paysRequest) bool { return t.conclude(hasFailed) }},
	{0, "The shop updates its table.", func(t *till, _ *paysRequest) bool { t.shop = t.provider; return !t.rules.Proof }},
	{0, "A backup is made.", func(t *till, _ *paysRequest) bool { t.backup = t.paysTable; return t.rules.Restore && t.routes == 0 }},
	{0, "The backup is restored.", func(t *till, _ *paysRequest) bool { return t.rules.Restore && t.routes == 0 && t.restore() }},
	{0, "All requests are lost, time passes, and key C arrives.", func(t *till, _ *paysRequest) bool { return t.checkPayable() }},
	{hasQuestion, "looks the order up.", func(t *till, r *paysRequest) bool { t.lookUp(r); return true }},
	{hasAnswer, "sends its answer.", func(t *till, r *paysRequest) bool { t.reserve(r); return true }},
	{hasReservation, "charges.", func(t *till, r *paysRequest) bool { return t.charge(r, isPaid) }},
	{hasReservation, "is declined.", func(t *till, r *paysRequest) bool { return t.charge(r, hasFailed) }},
	{hasReservation, "starts a payment that is pending.", func(t *till, r *paysRequest) bool { return t.charge(r, isPending) }},
	{hasReservation, "reports an unknown outcome, but continues.", func(t *till, r *paysRequest) bool {
		t.apply(fsm.CompleteCommand(onced.CompleteRequest{ID: t.ids[r.key], Token: onced.Token(r.token), Unknown: true}))
		return true
	}},
	{hasResult, "responds with 200.", func(t *till, r *paysRequest) bool { return t.respond(r, 200) }},
	{hasResult, "responds with 400.", func(t *till, r *paysRequest) bool {
		return (t.rules.Proof || r.status == hasFailed) && t.respond(r, 400)
	}},
	{hasResult, "responds with 429, which releases the key.", func(t *till, r *paysRequest) bool {
		t.apply(fsm.ReleaseCommand(onced.ReleaseRequest{ID: t.ids[r.key], Token: onced.Token(r.token)}))
		*r = paysRequest{}
		return t.rules.Proof
	}},
}

func (t *till) passPeriod(*paysRequest) bool {
	t.now += period
	return t.arrived > 0 && t.now <= (1+t.rules.Periods)*period
}

func (t *till) arrive(key uint8) bool {
	if t.arrived == t.rules.Requests {
		return false
	}
	r := &t.requests[t.arrived]
	t.arrived, r.key = t.arrived+1, key
	t.reserve(r)
	return true
}

func (t *till) request(r *paysRequest) onced.ReserveRequest {
	p := &onced.Payment{Order: []string{"7"}, Proof: t.rules.Proof}
	if r.stage == hasAnswer {
		p.Answer = onced.OrderAnswer{Token: onced.Token(r.token), Status: statuses[r.status]}
	}
	return onced.ReserveRequest{
		ID: t.ids[r.key], Owner: ownerNames[t.lastToken+1], Lease: millis(orderLease), Timeout: millis(orderTimeout), Pays: p,
		ObserveGuards: r.stage == hasResult,
	}.WithDefaults()
}

// reserve takes a request to its next stage. It answers only one question, because another request can stand for the second.
func (t *till) reserve(r *paysRequest) fsm.Result {
	state := func() onced.State { return t.pool.rows[t.rows[r.key]].StateAt(int64(t.now)) }
	before, result := state(), t.apply(fsm.ReserveCommand(t.request(r)))
	switch {
	case result.Outcome == fsm.OutcomeReserved:
		*r = paysRequest{stage: hasReservation, key: r.key, token: uint8(result.Row.Token), lastAt: t.now + period}
	case before == onced.StateAbsent && state() != before:
		t.fail("A key is used although nothing has run.")
	case result.Outcome == fsm.OutcomeReplayed && result.Row.Extra.Standing.OrderPaid:
		t.fail("A key replays although someone else may have paid.")
	case result.Outcome == fsm.OutcomeAskOrder && r.stage == 0:
		r.stage, r.token = hasQuestion, uint8(result.Row.Extra.Asked.Token)
	default:
		*r = paysRequest{}
	}
	return result
}

func (t *till) lookUp(r *paysRequest) {
	if r.stage, r.status = hasAnswer, t.shop; t.rules.Proof {
		r.status = t.provider
	}
}

func (t *till) charge(r *paysRequest, status uint8) bool {
	if t.now > r.lastAt {
		return false
	}
	if t.provider == isPaid || t.provider == isPending {
		t.fail(paidTwice)
	}
	t.provider, r.stage, r.status, r.lastAt = status, hasResult, status, 0
	return true
}

func (t *till) conclude(status uint8) bool {
	was := t.provider
	t.provider = status
	return was == isPending
}

// respond stores a response. Like a client, it reserves the key again if the reservation is lost.
func (t *till) respond(r *paysRequest, status int) bool {
	c := onced.CompleteRequest{ID: t.ids[r.key], Token: onced.Token(r.token), Response: &onced.Response{Status: status}}
	if t.apply(fsm.CompleteCommand(c)).Outcome == fsm.OutcomeStaleToken {
		if again := t.reserve(r); again.Outcome == fsm.OutcomeReserved || again.Outcome == fsm.OutcomeUnknown {
			c.Token = onced.Token(again.Row.Token)
			t.apply(fsm.CompleteCommand(c))
		}
	}
	*r = paysRequest{}
	return true
}

func (t *till) restore() bool {
	t.paysTable, t.backup = t.backup, paysTable{}
	t.PutMeta(t.Meta().WithGap(routelist.GapRestore))
	t.apply(tick)
	return true
}

// checkPayable reports whether an order with proof needs a person. Otherwise, the event is only a check.
func (t *till) checkPayable() bool {
	if !t.rules.Proof || t.provider == isPending {
		return false
	}
	t.now += 2 * period
	r := &paysRequest{key: 2}
	t.reserve(r)
	t.lookUp(r)
	t.reserve(r)
	if t.provider != isPaid && r.stage != hasReservation || t.pool.rows[t.rows[0]].IsOpen() || t.pool.rows[t.rows[1]].IsOpen() {
		t.fail("The order needs a person.")
	}
	return t.broken != ""
}

func (t *till) apply(c *command.Command) fsm.Result {
	result, err := t.pool.apply(t, t.now, c)
	if err != nil {
		t.fail("The state machine stops: %v", err)
	}
	if t.story != nil {
		t.narrate("The cluster decides: %s.", result.Outcome)
	}
	return result
}

func newPaysModel(rules Pays) model[paysWorld] {
	t := &till{rules: rules, events: paysEvents, pool: newPool(), numbers: map[paysWorld]uint64{}}
	for k := range uint8(3) {
		t.ids = append(t.ids, onced.ID{Tenant: name(k), Key: onced.Key(name(k))})
	}
	s := t.request(&paysRequest{}).Subject
	t.ids = append(t.ids, fsm.GuardIDs("", s)[0], fsm.OrderID("t", s))
	if rules.Named {
		t.events = resumeEvents
		seed := stored.StepSeed(t.ids[0], t.callRequest(&paysRequest{}).Fingerprint)
		for _, step := range resumeSteps {
			t.ids = append(t.ids, onced.ID{Tenant: name(0), Scope: onced.StepScope, Key: stored.StepKey(seed, step)})
		}
	}
	return t
}

func (t *till) first() paysWorld { return paysWorld{now: period} }

func (t *till) successors(w *paysWorld, visit func(successor[paysWorld]) bool) {
	for k, e := range t.events {
		for i, r := range w.requests {
			if e.stage == 0 && i > 0 || e.stage != 0 && e.stage != r.stage {
				continue
			}
			t.paysWorld = *w
			if e.apply(t, &t.requests[i]) &&
				!visit(successor[paysWorld]{event{kind: kind(k), index: uint8(i)}, &t.paysWorld, t.identity(), t.broken}) {
				return
			}
		}
	}
}

// identity numbers the states, because this world is small enough to keep them all.
func (t *till) identity() uint64 {
	if t.numbers[t.paysWorld] == 0 {
		t.numbers[t.paysWorld] = uint64(len(t.numbers) + 1)
	}
	return t.numbers[t.paysWorld]
}

func (t *till) describe(w *paysWorld, e event) string {
	t.paysWorld, t.story = *w, &story{}
	if t.events[e.kind].stage != 0 {
		t.narrate("Request %d", e.index+1)
	}
	t.narrate("%s", t.events[e.kind].sentence)
	t.events[e.kind].apply(t, &t.requests[e.index])
	*w = t.paysWorld
	return t.story.String()
}

// The other methods implement fsm.Tx. No call is repeated, and nothing expires.

func (t *till) Row(id onced.ID) (*fsm.Row, error) {
	if i := slices.Index(t.ids, id); i >= 0 {
		return t.pool.rows[t.rows[i]], nil
	}
	return nil, nil
}

func (t *till) PutRow(id onced.ID, old, row *fsm.Row) {
	if id.Scope == "\x7fname" { // That row only matters after a minute.
		return
	}
	n := &t.rows[slices.Index(t.ids, id)]
	if t.pool.rows[*n] != old && t.pool.number(old) != *n {
		t.fail("The state machine replaces another row than the one in the table, which corrupts the indexes.")
	}
	*n = t.pool.number(row)
}

func (t *till) Meta() fsm.Meta {
	return newMeta(t.now, t.lastToken, t.pool.routes[t.routes])
}

func (t *till) PutMeta(m fsm.Meta) {
	if t.lastToken = uint8(m.LastToken); m.Routes != t.pool.routes[t.routes] {
		t.routes = t.pool.numberRoutes(m.Routes)
	}
}

func (*till) CanceledUntil(onced.ID, string) (int64, error) { return 0, nil }
func (*till) PutCancel(onced.ID, string, int64, int64)      {}
func (*till) Due(int64, int) ([]fsm.DueItem, error)         { return nil, nil }
func (*till) PutDecision(fsm.DueItem, *admin.Decision)      {}
func (*till) Counts(string) (fsm.Counts, error)             { return fsm.Counts{}, nil }
func (*till) PutCounts(string, fsm.Counts)                  {}
