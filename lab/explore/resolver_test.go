package explore

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/protect"
)

// resolver is a gateway that looks up an unknown operation in the background. Other events can happen between its steps.
// The zero value looks up nothing.
type resolver struct {
	step      resolverStep
	token     uint8 // of the unknown attempt
	endsAt    int32 // cluster time from which a lookup can show that the attempt never happened
	ownsFound bool  // a charge that the lookup finds counts as that of the record
	payload   uint8 // of the charge that the lookup found
	response  uint8 // the attempt that charged; 0 means that nothing happened
}

type resolverStep uint8

const (
	idle     resolverStep = iota
	hasRead               // it has read the record
	lookedUp              // the lookup has settled the outcome, but the record has not been changed yet
)

// readUnknown reads the unknown record.
func (s *sim) readUnknown() {
	row := s.current()
	s.resolver = resolver{step: hasRead, token: uint8(row.Token), endsAt: s.attemptEnds(row)}
	s.resolver.ownsFound = protect.OwnsFound(fsm.RecordOf(key, row, int64(s.clock())), s.rules.Shared)
}

// lookUpInBackground asks the service about the attempt that the resolver has read.
func (s *sim) lookUpInBackground() {
	r := &s.resolver
	switch {
	case s.find() != 0 && r.ownsFound:
		r.step, r.payload, r.response = lookedUp, max(s.ledger.payload, 1), s.find()
	case s.find() == 0 && s.clock() >= r.endsAt:
		r.step = lookedUp
	default:
		*r = resolver{}
	}
	r.endsAt = 0
}

// settleInBackground records what the lookup has found.
func (s *sim) settleInBackground() {
	r, e := s.resolver, protect.Ending{Outcome: protect.NotExecuted}
	if r.response != 0 {
		e = protect.Ending{Outcome: protect.Executed, Response: responseOf(call{payload: r.payload, response: r.response})}
	}
	if err := protect.Settle(context.Background(), resolverKeeper{sim: s}, key, onced.Token(r.token), e); err != nil && s.story != nil {
		s.narrate("The gateway gives up.")
	}
	s.resolver = resolver{}
}

// resolverKeeper is the cluster as protect.Settle uses it.
type resolverKeeper struct {
	onced.Keeper
	sim *sim
}

func (k resolverKeeper) Get(context.Context, onced.GetRequest) (onced.Record, error) {
	return fsm.RecordOf(key, k.sim.current(), int64(k.sim.clock())), nil
}

func (k resolverKeeper) Complete(_ context.Context, r onced.CompleteRequest) (onced.Record, error) {
	found := k.sim.resolver
	return onced.Record{}, k.send(call{verb: complete, token: uint8(r.Token), payload: found.payload, response: found.response})
}

func (k resolverKeeper) Release(_ context.Context, r onced.ReleaseRequest) error {
	return k.send(call{verb: release, token: uint8(r.Token)})
}

func (k resolverKeeper) send(c call) error {
	c.notAfter, c.route = k.sim.clock()+k.sim.rules.Deadline, k.sim.gap.route
	k.sim.result = fsm.Result{Outcome: fsm.OutcomeLate} // if the call is delayed
	k.sim.post(c)
	_, err := fsm.RecordResult(key, k.sim.result)
	return err
}
