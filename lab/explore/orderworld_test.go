package explore

import (
	"fmt"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// Order is a scenario in which several keys pay for one order, which has a guard.
type Order struct {
	Name       string
	Keys       uint8
	Requests   uint8 // with any of the keys
	Client     bool  // a service uses a client; otherwise, it is behind gateways
	LookUp     bool  // of the operation, or of each step
	Retry      bool  // on_lapse: retry
	Steps      uint8 // of a client's operation, one after another
	OneAtATime bool  // instead of once_per
	Allow      bool  // an operator can allow another payment, once
	Expires    bool  // the retention and the tombstone end within a history
	Restore    bool  // a backup that lacks nothing can be restored, once
	Faults     Faults
	Fewer      uint8 // how many faults fewer than usual this scenario can afford
}

// Time passes in periods, because the other worlds test its limits. A lease lasts one period. An attempt has its effect in
// the period in which it starts or in the next one, and after a broken connection only in the current one. All values are
// in milliseconds.
const (
	period       = 4000
	orderLease   = period
	orderTimeout = period
	orderAfter   = 1000
)

const (
	spareKey    = 3 // the key that checkPayable uses, after those of the scenario
	parts       = 3 // of a key: its operation, and then its steps
	guardRecord = (spareKey + 1) * parts
)

// orderWorld is one state of the search for an Order. Like world, it has no pointers.
type orderWorld struct {
	now, tableTime int32
	rows           [guardRecord + 1]uint32 // in the pool
	routes         uint32                  // likewise; they have the gap
	canceled       uint64                  // a set of owners
	lastToken      uint8
	lastOwner      uint8

	payers   [handlers]payer        // the oldest first
	detached [maxDetached]orderCall // can arrive at any time, although nobody is waiting for the result
	late     [maxAbandoned]payment  // can still happen, although nobody is waiting for the provider
	charged  [spareKey + 1]uint8    // for each key, the set of its parts that had an effect, until its record ends
	allowed  uint8                  // the set of keys that an operator has excepted from the guard
	doubt    bool                   // the cluster cannot know that a decline was the only attempt
	keys     uint8                  // that have been sent
	requests uint8                  // that can still be sent
	polls    uint8                  // likewise
	left     budget
}

// payer is a request that a gateway or a service is handling. The zero value means that there is none.
type payer struct {
	key  uint8
	step uint8 // the last one that it has begun
	cut  bool  // its renewals do not arrive
	runs [2]attempt
}

// attempt is the part of a payer that protects the operation, or the current step. The zero value means that there is none.
type attempt struct {
	active   bool
	ran      bool
	result   result // success, or partial for a decline
	working  payment
	leaseEnd int32
	call     orderCall
	state    protect.State
}

// payment is a call to the provider. The zero value means that there is none.
type payment struct {
	record uint8
	lastAt int32 // the last moment at which it can have its effect
}

// orderCall is a call to the cluster that has not been decided. The zero value means that there is none.
type orderCall struct {
	message
	takeover uint8
	stores   bool // the reserve is only for a response that the caller already has
}

// orderModel is the model of an Order.
type orderModel struct {
	rules    Order
	pool     *pool
	subject  *onced.Subject
	ids      []onced.ID
	records  map[onced.ID]uint8
	commands map[orderCall]*command.Command
	encoder  orderEncoder
}

func newOrderModel(rules Order) model[orderWorld] {
	m := &orderModel{rules: rules, pool: newPool(), records: map[onced.ID]uint8{}, commands: map[orderCall]*command.Command{}}
	m.subject = &onced.Subject{Labels: map[string]string{"order": "7"}, OncePer: onced.Guard{Label: "order", Name: "pay"}}
	if rules.OneAtATime {
		m.subject.OncePer, m.subject.OneAtATime = onced.Guard{}, m.subject.OncePer
	}
	for k := range uint8(spareKey + 1) {
		id := onced.ID{Tenant: key.Tenant, Key: onced.Key(name(k))}
		m.ids = append(m.ids, id)
		for _, step := range recordNames[1:parts] {
			m.ids = append(m.ids, onced.ID{Tenant: id.Tenant, Scope: onced.StepScope, Key: stored.StepKey(stored.StepSeed(id, "X"), step)})
		}
	}
	m.ids = append(m.ids, fsm.GuardIDs(key.Tenant, m.subject)...)
	for record, id := range m.ids {
		m.records[id] = uint8(record)
	}
	return m
}

// recordName returns the name of a record in the story.
func recordName(record uint8) string {
	return fmt.Sprintf("%s of key %s", recordNames[record%parts], name(record/parts))
}

func (m *orderModel) first() orderWorld {
	return orderWorld{now: period, requests: m.rules.Requests, polls: 1, left: m.rules.Faults.limits()}
}

func (m *orderModel) successors(w *orderWorld, visit func(successor[orderWorld]) bool) {
	var list [64]event
	s := &shop{orderWorld: *w, orderModel: m}
	s.eachDelay(s.possibleEvents(list[:0]), w.left, func(e event) bool {
		s.orderWorld = *w
		if s.applyEvent(e); e.kind == recovers { // It is only a check.
			s.orderWorld, s.sent = *w, 0
		}
		return visit(successor[orderWorld]{e, &s.orderWorld, m.encoder.hash(s), s.broken})
	})
}

func (m *orderModel) describe(w *orderWorld, e event) string {
	s := &shop{orderWorld: *w, orderModel: m, progress: progress{story: &story{}}}
	s.introduce(e)
	s.applyEvent(e)
	*w = s.orderWorld
	return s.story.String()
}

// shop is an orderWorld that an event is changing.
type shop struct {
	noValues
	noMemos
	orderWorld
	progress
	*orderModel
}
