package explore

import (
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/protect"
)

func millis(ms int32) time.Duration { return time.Duration(ms) * time.Millisecond }

// sendWithin returns the largest age of a grant on which an operation may start.
func (s *sim) sendWithin() int32 {
	return min(s.rules.Lease, int32(protect.SendWithin.Milliseconds()))
}

// start has a client send a request.
func (s *sim) start(i int, payload uint8) {
	s.requests--
	s.callers[i] = caller{active: true, payload: payload, route: s.gap.route}
	s.callers[i].state = protect.State{CanLookUp: s.rules.LookUp, AsksInGap: s.rules.LookUp, SharedLookup: s.rules.Shared}
	s.performStep(i)
}

// performStep performs the next step of the gateway's state.
func (s *sim) performStep(i int) {
	c := &s.callers[i]
	token := uint8(c.state.Token)
	switch c.state.Step {
	case protect.Reserve:
		s.lastOwner++
		s.call(i, call{verb: reserve, owner: s.lastOwner, takeover: uint8(c.state.Takeover), payload: c.payload})
	case protect.Confirm:
		s.call(i, call{verb: renew, token: token, confirms: true})
	case protect.Run:
		s.run(i)
	case protect.LookUp:
		s.next(i, protect.Event{Outcome: s.lookUp(c)})
	case protect.Ask:
		s.ask(i)
	case protect.Complete:
		s.call(i, call{verb: complete, token: token, payload: c.payload, response: c.response})
	case protect.Report:
		s.call(i, call{verb: report, token: token})
	case protect.Release:
		s.call(i, call{verb: release, token: token})
	case protect.Done:
		*c = caller{}
	}
}

func (s *sim) next(i int, e protect.Event) {
	s.callers[i].state = s.callers[i].state.Next(e)
	s.performStep(i)
}

// receive hands the result of a call to its gateway, as protect.Operation does.
func (s *sim) receive(i int) {
	c, e := &s.callers[i], protect.Event{}
	done := c.call
	c.call = call{}
	switch r := s.result; r.Outcome {
	case fsm.OutcomeReserved, fsm.OutcomeRepeated, fsm.OutcomeDone:
		if done.verb == reserve || done.verb == renew {
			e = s.extend(c, done)
		}
	case fsm.OutcomeReplayed:
		e.Replayed = true
	default:
		p := fsm.ProblemOf(key, r)
		if e.Code = p.Code; p.Record != nil {
			e.Token, e.InGap = p.Record.Token, p.Record.GapQuietAt != 0
		}
	}
	if e.Code == onced.CodeRequestInProgress && c.state.Next(e) == c.state {
		return // The gateway repeats the reserve, which changes nothing until the event reservesAgain.
	}
	s.next(i, e)
}

// extend records that a call has granted or renewed the lease of c.
func (s *sim) extend(c *caller, by call) protect.Event {
	row, age, before := s.result.Row, s.now-by.sentAt, c.leaseEnd
	c.attempt, c.renewedAt, c.leaseEnd = uint8(row.Attempt), by.sentAt, int32(row.LeaseUntil)
	e := protect.Event{Token: onced.Token(row.Token), Fresh: age < s.sendWithin(), InGap: row.GapQuietAt != 0}
	if by.verb == renew {
		e.Expired = c.leaseEnd-s.rules.Lease >= before
	} else {
		e.Expired = s.result.Outcome == fsm.OutcomeRepeated && age > s.rules.Lease/2
	}
	return e
}

// lookUp asks the service about the unknown attempt that the last reserve found.
func (s *sim) lookUp(c *caller) protect.Outcome {
	if found := s.find(); found != 0 {
		if rec := fsm.RecordOf(key, s.result.Row, s.result.Now); !protect.OwnsFound(rec, s.rules.Shared) {
			s.post(call{verb: report, token: uint8(rec.Token), route: c.route, notAfter: s.clock() + s.rules.Deadline})
			return protect.Unknown
		}
		c.response = found
		return protect.Executed
	}
	if s.result.Now < int64(s.attemptEnds(s.result.Row)) {
		return protect.Unknown
	}
	if s.story != nil {
		s.narrate("The gateway looks up the attempt and concludes that it never happened.")
	}
	return protect.NotExecuted
}

// attemptEnds returns the cluster time from which a lookup can show that the unknown attempt of row
// never happened.
func (s *sim) attemptEnds(row *fsm.Row) int32 {
	w := protect.AttemptWindow{Timeout: millis(s.rules.Timeout), After: millis(s.rules.After)}
	return int32(w.Ends(fsm.RecordOf(key, row, int64(s.clock()))))
}
