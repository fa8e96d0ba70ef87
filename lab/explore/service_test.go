package explore

import "github.com/onced/onced/internal/protect"

// run sends the request to the service.
func (s *sim) run(i int) {
	c := &s.callers[i]
	if c.ran {
		s.fail("The gateway sends the same request to the service twice.")
	}
	if s.rules.Retry && s.ledger.open>>c.attempt != 0 {
		s.fail("The service sees attempt %d again although its outcome is open.", c.attempt)
	}
	if s.rules.Retry {
		s.ledger.open |= 1 << c.attempt
	}
	c.ran, c.working = true, true
	if s.story != nil {
		s.narrate("The gateway sends attempt %d to the service.", c.attempt)
	}
	c.gaveUpAt = c.renewedAt + s.sendWithin() + s.rules.timeout(c.route)
}

// charge has the service carry out an attempt.
func (s *sim) charge(payload, attempt uint8) {
	t := &s.ledger
	switch {
	case !t.charged:
		t.payload = payload
	case !s.rules.Retry:
		s.fail("The service charges twice for one key.")
	case t.payload != payload:
		s.fail("The service charges for two different payloads with one key.")
	}
	t.charged, t.attempt = true, attempt
}

// respond ends the attempt of a caller: the service charges, or refuses.
func (s *sim) respond(i int, outcome protect.Outcome) {
	c := &s.callers[i]
	c.working = false
	switch {
	case outcome == protect.Executed && !c.orphan:
		s.charge(c.payload, c.attempt)
	case !c.orphan:
		s.ledger.open &^= 1 << c.attempt
	}
	c.response = c.attempt
	s.next(i, protect.Event{Outcome: outcome})
}

// disconnect ends the connection between a gateway and the service. The service may continue with
// the operation.
func (s *sim) disconnect(i int) {
	c := &s.callers[i]
	working := c.working && !c.orphan
	c.working = false
	if !working {
		return
	}
	for j := range s.abandoned {
		if s.abandoned[j].attempt == 0 {
			s.abandoned[j] = operation{attempt: c.attempt, payload: c.payload, endsAt: s.now + s.rules.After}
			return
		}
	}
	panic("too many abandoned operations")
}
