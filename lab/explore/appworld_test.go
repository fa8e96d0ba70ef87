package explore

import (
	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// Service is a scenario in which a service uses a client. Its operation has either a lookup or steps.
type Service struct {
	Name     string
	Steps    []Step
	Parallel bool  // the handler starts all steps at once
	Requests uint8 // of the service's client
	Polls    uint8 // for questions in the background
	Restore  bool  // can happen once, at any moment; time then stops before any retention ends
	Shared   bool  // the lookup does not tell accounts apart
	Faults   Faults
	Fewer    uint8 // how many faults fewer than usual this scenario can afford
}

// Step is a step of a handler.
type Step struct {
	LookUp bool
	Retry  bool // on_lapse: retry
	Caught bool // the handler continues after an error of the step, if it may
}

// Times of all services, in milliseconds. A lease can end long before the effect of its attempt.
const (
	appLease   = 3000
	appTimeout = 5000
	appPause   = 1000 // after a lookup that settled nothing
)

var appSendWithin = int32(protect.SendWithin.Milliseconds())

func (r *Service) retention() int32 {
	if r.Restore {
		return 3_600_000
	}
	return 2000
}

// step returns the rules of a record. The operation is record 0, and its steps follow.
func (r *Service) step(record uint8) Step {
	if record == 0 {
		return Step{LookUp: len(r.Steps) == 0}
	}
	return r.Steps[record-1]
}

// hasEffect reports whether a record calls the provider itself.
func (r *Service) hasEffect(record uint8) bool { return record > 0 || len(r.Steps) == 0 }

const (
	records  = 4
	handlers = 2
	poller   = handlers // its position after them
)

// appWorld is one state of the search for a Service. Like world, it has no pointers.
type appWorld struct {
	clocks
	appTable
	backup    appTable
	tableTime int32
	routes    uint32 // in the pool; they have the gap
	lastToken uint8
	lastOwner uint8
	restored  bool
	foreign   bool // another account has an operation with the same key

	handlers [handlers + 1]handler // the oldest first
	detached [maxDetached]message  // can arrive at any time, although nobody is waiting for the result
	late     [maxAbandoned]effect  // can still happen, although nobody is waiting for the provider
	truth    [records]truth
	requests uint8 // that can still be sent
	polls    uint8 // likewise
	left     budget
}

// appTable is what a backup contains.
type appTable struct {
	rows       [records]uint32 // in the pool
	canceled   uint64          // a set of owners
	keys, open int8            // the tenant's counts
}

// handler is a request that an instance of the service is handling. The zero value means that there is none.
type handler struct {
	name     uint8 // only for the story
	cut      uint8 // the set of records whose renewals do not arrive
	begun    uint8 // the number of steps
	stopped  bool  // a step has stopped the operation
	declined bool  // a step has not happened, and the handler responds with an error
	skipped  uint8 // the set of steps whose errors it has caught
	runs     [records]run
}

// run is the part of a handler that protects one record. The zero value means that there is none.
type run struct {
	active    bool
	ran       bool  // its function has been called
	working   bool  // that waits for the provider
	orphan    bool  // the retention of the key has ended since it ran
	stored    bool  // it has a result that the cluster has, too
	questions uint8 // so far
	effect    effect
	leaseEnd  int32 // cluster time, as of the last grant or renewal
	call      message
	state     protect.State
}

// message is a call to the cluster that has not been decided. The zero value means that there is none.
type message struct {
	verb      verb
	record    uint8
	owner     uint8
	token     uint8
	operation uint8 // in the reserve of a step, the token of its operation
	result    result
	lookUp    bool
	repeated  bool // an earlier result was lost
	sentAt    int32
}

// result is the body of a response, or what a lookup has found.
type result uint8

const (
	noResult    result = iota
	notFound           // only in an answer
	success            // the effect has happened; for an operation with steps, those of all steps
	partial            // the handler has caught the error of a step, or an operator has made up the response
	oldSuccess         // from before the end of the retention
	wrongResult        // of another account
)

// effect is a call to the provider. The zero value means that there is none.
type effect struct {
	record    uint8
	attempt   uint8 // its number in the history of the record; 0 if a restore has lost it
	operation uint8 // the same for the operation of a step
	lastAt    int32 // the last moment at which it can happen
}

// truth is what has happened to a record since the retention of the key last ended.
type truth struct {
	charged  bool
	attempts uint8 // the set of those that had an effect, or one of whose steps had
	started  bool  // of an operation: one of its steps was reserved
	stored   bool  // the record was completed
}

// serviceModel is the model of a Service.
type serviceModel struct {
	rules    Service
	pool     *pool
	ids      []onced.ID
	commands map[message]*command.Command
	encoder  appEncoder
}

func newServiceModel(rules Service) model[appWorld] {
	m := &serviceModel{rules: rules, pool: newPool(), ids: []onced.ID{key}, commands: map[message]*command.Command{}}
	for i := range rules.Steps {
		m.ids = append(m.ids, onced.ID{Tenant: key.Tenant, Scope: onced.StepScope, Key: stored.StepKey(stored.StepSeed(key, "X"), recordNames[i+1])})
	}
	return m
}

var recordNames = [records]string{"the operation", "step 1", "step 2", "step 3"}

func (m *serviceModel) first() appWorld {
	return appWorld{clocks: clocks{now: 1000}, requests: m.rules.Requests, polls: m.rules.Polls, left: m.rules.Faults.limits()}
}

func (m *serviceModel) successors(w *appWorld, visit func(successor[appWorld]) bool) {
	var list [64]event
	a := &app{appWorld: *w, serviceModel: m}
	a.eachDelay(a.possibleEvents(list[:0]), w.left, func(e event) bool {
		a.appWorld = *w
		if a.applyEvent(e); e.kind == recovers { // It is only a check.
			a.appWorld, a.sent = *w, 0
		}
		return visit(successor[appWorld]{e, &a.appWorld, m.encoder.hash(a), a.broken})
	})
}

func (m *serviceModel) describe(w *appWorld, e event) string {
	a := &app{appWorld: *w, serviceModel: m, progress: progress{story: &story{}}}
	a.introduce(e)
	a.applyEvent(e)
	*w = a.appWorld
	return a.story.String()
}

// app is an appWorld that an event is changing.
type app struct {
	noValues
	noMemos
	appWorld
	progress
	*serviceModel
}
