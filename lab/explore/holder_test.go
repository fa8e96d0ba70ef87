package explore

import (
	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// checkHolder verifies that the reservation has a holder or will be canceled.
func (s *sim) checkHolder() {
	row := s.current()
	if row == nil || row.Phase != fsm.PhaseRunning || row.ReportedUnknownAt != 0 || s.crashed || s.state() == onced.StateAbsent {
		return
	}
	for _, c := range s.callers {
		if c.active && (uint64(c.state.Token) == row.Token || c.call.verb == reserve && ownerNames[c.call.owner] == row.Owner) {
			return
		}
	}
	for _, c := range s.detached {
		if c.verb == cancel && ownerNames[c.owner] == row.Owner {
			return
		}
	}
	s.fail("Nobody holds the reservation with token %d, and nobody will cancel it.", row.Token)
}

// removeObsolete removes calls and canceled owners that can no longer make a difference.
func (s *sim) removeObsolete() {
	for i, c := range s.detached {
		if c.verb == cancel && !s.reserves(c.owner) && !s.owns(c.owner) {
			s.detached[i] = call{}
		}
	}
	for i, c := range s.cancels {
		if c.owner != 0 && !s.reserves(c.owner) {
			s.cancels[i] = canceledOwner{}
		}
	}
}

func (s *sim) owns(owner uint8) bool {
	owns := func(row *fsm.Row) bool {
		return row != nil && row.Phase == fsm.PhaseRunning && row.Owner == ownerNames[owner]
	}
	return owns(s.current()) || owns(s.pool.rows[s.gap.otherRow])
}

// reserves reports whether a reserve of owner is in flight.
func (s *sim) reserves(owner uint8) bool {
	for _, c := range s.detached {
		if c.verb == reserve && c.owner == owner {
			return true
		}
	}
	for _, c := range s.callers {
		if c.call.verb == reserve && c.call.owner == owner {
			return true
		}
	}
	return false
}
