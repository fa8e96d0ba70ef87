package explore

import (
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/routelist"
)

// Scenario contains the configuration of the route and the faults that may happen. All times are in
// milliseconds.
type Scenario struct {
	Name      string
	Retry     bool  // on_lapse: retry
	LookUp    bool  // on_unknown: lookup
	Lease     int32 // of a reservation
	Retention int32 // of a completed record
	Tombstone int32 // that follows the retention
	Timeout   int32 // after which a gateway gives up on an attempt
	After     int32 // how long the service may continue after the timeout
	Deadline  int32 // of a call to the cluster
	Requests  uint8 // of all callers
	Faults    Faults

	// Gap is GapRestore or GapChange if that can happen once, at any moment. Time then stops before any retention ends.
	Gap    routelist.GapCause
	Shared bool // lookups do not tell accounts apart
}

const (
	callers      = 2
	maxDetached  = 6
	maxAbandoned = 4
)

// world is one state of the search. It has no pointers, so the garbage collector does not scan the
// millions of states that the search keeps. Fields that end in "At" are real time.
type world struct {
	clocks
	tableTime int32  // the largest stamp that the table has seen
	row       uint32 // of the key, in the pool
	lastToken uint8
	lastOwner uint8
	crashed   bool // a gateway has crashed and may have left a reservation behind

	callers   [callers]caller
	detached  [maxDetached]call          // calls that can arrive although no gateway is waiting for the result
	abandoned [maxAbandoned]operation    // operations that the service can carry out although no gateway is waiting for the response
	cancels   [maxDetached]canceledOwner // owners that the table remembers as canceled
	ledger    ledger
	resolver  resolver
	gap       gap
	requests  uint8 // that can still be sent
	left      budget
}

// caller is a client and the gateway that handles its request. The zero value has no request.
type caller struct {
	active    bool
	payload   uint8
	attempt   uint8 // that the cluster granted
	response  uint8 // the attempt whose response is to be stored
	ran       bool  // the request was sent to the service
	working   bool  // the gateway waits for the service's response
	cut       bool  // renewals do not arrive
	orphan    bool  // the key's retention ended while the service was working
	route     uint8 // see gap.route
	early     bool  // its lookup for the gap began before that was quiet
	call      call
	renewedAt int32 // when the last successful reserve or renew was sent
	leaseEnd  int32 // cluster time, as of the last grant or renewal
	gaveUpAt  int32 // the latest time at which the gateway gives up on the attempt
	state     protect.State
}

// call is a call to the cluster that has not been decided. The zero value is no call.
type call struct {
	verb     verb
	owner    uint8
	token    uint8
	takeover uint8
	payload  uint8
	response uint8 // the attempt that the service responded to
	route    uint8 // see gap.route
	confirms bool  // the renewal is for the step Confirm
	repeated bool  // an earlier result was lost
	sentAt   int32
	notAfter int32 // cluster time
}

type verb uint8

const (
	none verb = iota
	reserve
	renew
	complete
	report
	release
	cancel
	resolve // by an operator: completed, or released if there is no response
	ask     // for a question in the background
	answer
)

// operation is an abandoned attempt that the service may still carry out. The zero value is no
// operation.
type operation struct {
	attempt uint8
	payload uint8
	endsAt  int32
}

type canceledOwner struct {
	owner uint8
	until int32
}

// ledger is what happened at the service since the key was last unused.
type ledger struct {
	charged bool
	payload uint8 // of the first charge
	attempt uint8 // of the last charge
	open    uint8 // the set of attempts that were sent and not refused; used only with on_lapse: retry
}

// gateways is the model of a scenario.
type gateways struct {
	rules   Scenario
	pool    *pool
	encoder encoder
}

func newGateways(rules Scenario) model[world] { return &gateways{rules: rules, pool: newPool()} }

func (g *gateways) sim(w world) *sim { return &sim{world: w, rules: &g.rules, pool: g.pool} }

func (g *gateways) first() world {
	s := g.sim(world{clocks: clocks{now: 1000}, requests: g.rules.Requests, left: g.rules.Faults.limits()})
	if g.rules.Gap != "" {
		s.claimRoute(0)
	}
	return s.world
}

func (g *gateways) successors(w *world, visit func(successor[world]) bool) {
	var list [64]event
	s := g.sim(*w)
	s.eachDelay(s.possibleEvents(list[:0]), w.left, func(e event) bool {
		s.world = *w
		s.applyEvent(e)
		return visit(successor[world]{e, &s.world, g.encoder.hash(s), s.broken})
	})
}

func (g *gateways) describe(w *world, e event) string {
	s := g.sim(*w)
	s.story = &story{}
	s.introduce(e)
	s.applyEvent(e)
	*w = s.world
	return s.story.String()
}
