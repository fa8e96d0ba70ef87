package explore

import (
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// story collects what happens during an event. A nil story collects nothing.
type story struct{ sentences []string }

func (s *story) String() string { return strings.Join(s.sentences, " ") }

func (s *sim) narrateTime(passed int32, before onced.State) {
	s.narrate("%v pass.", millis(passed))
	if state := s.state(); state != before {
		s.narrate("The record is now %s.", state)
	}
}

func name(i uint8) string { return string(rune('A' + i)) }

// introduce describes an event before it happens.
func (s *sim) introduce(e event) {
	switch who := name(e.index); e.kind {
	case sends:
		s.narrate("Caller %s sends a request.", who)
	case sendsOther:
		s.narrate("Caller %s sends another payload with the same key.", who)
	case charges:
		s.narrate("The service charges for attempt %d (caller %s) and responds.", s.callers[e.index].attempt, who)
	case refuses:
		s.narrate("The service refuses attempt %d (caller %s) with status 429.", s.callers[e.index].attempt, who)
	case breaks:
		s.narrate("The connection to the service breaks during attempt %d (caller %s). The service continues.", s.callers[e.index].attempt, who)
	case crashes:
		s.narrate("The gateway of caller %s crashes.", who)
	case cutsOff:
		s.narrate("The renewals of caller %s no longer arrive.", who)
	case decides:
		s.narrate("The delayed %s of caller %s arrives.", s.callers[e.index].call.name(), who)
	case decidesTwice:
		s.narrate("The delayed %s of caller %s arrives. A copy of it is still in flight.", s.callers[e.index].call.name(), who)
	case losesResult:
		s.narrate("The delayed %s of caller %s arrives. Its result is lost, so it will be repeated.", s.callers[e.index].call.name(), who)
	case givesUp:
		s.narrate("The gateway of caller %s gives up on the delayed %s, which is still in flight.", who, s.callers[e.index].call.name())
	case expires:
		s.narrate("The deadline of the delayed %s of caller %s has passed.", s.callers[e.index].call.name(), who)
	case timesOut:
		s.narrate("The gateway of caller %s gives up on attempt %d after the timeout. The service continues.", who, s.callers[e.index].attempt)
	case arrives:
		s.narrate("A %s arrives that no gateway is waiting for.", s.detached[e.index].name())
	case chargesLate:
		s.narrate("The service charges for attempt %d, which it was still working on.", s.abandoned[e.index].attempt)
	case settles:
		s.narrate("An operator sees what happened at the service, and resolves the record accordingly.")
	case elects:
		s.narrate("A new leader is elected. Its clock is %v ahead and runs 1%% too fast.", millis(leaderAhead))
	case reservesAgain:
		s.narrate("The gateway of caller %s reserves the key again, to store its response.", who)
	case backsUp:
		s.narrate("A backup is made.")
	case opensGap:
		s.narrate("A gap opens because of a %s.", s.rules.Gap)
	case sweeps:
		s.narrate("The cluster removes what has expired.")
	case reconnects:
		s.narrate("The renewals of caller %s arrive again.", who)
	case readsUnknown:
		s.narrate("Another gateway reads the unknown record (token %d), to look up the operation in the background.", s.current().Token)
	case looksUp:
		s.narrate("The other gateway looks up the attempt with token %d.", s.resolver.token)
	case settlesLookup:
		s.narrate("The other gateway records the result of its lookup.")
	}
}

// narrateResult describes how the cluster decided a call.
func (s *sim) narrateResult(c call) {
	row := s.result.Row
	switch outcome := s.result.Outcome; {
	case outcome == fsm.OutcomeReserved:
		s.narrate("The key is reserved (attempt %d, token %d).", row.Attempt, row.Token)
	case outcome == fsm.OutcomeRepeated:
		s.narrate("The same reservation is granted again (attempt %d, token %d).", row.Attempt, row.Token)
	case outcome == fsm.OutcomeReplayed:
		s.narrate("The stored response is replayed.")
	case outcome != fsm.OutcomeDone:
		s.narrate("The %s is refused: %s.", c.name(), outcome)
	case c.token != 0:
		s.narrate("The %s is accepted (token %d).", c.name(), c.token)
	default:
		s.narrate("The %s is accepted.", c.name())
	}
}

func (c call) name() string { return c.verb.String() }

func (v verb) String() string {
	return [...]string{"", "reserve", "renewal", "completion", "report of an unknown outcome", "release", "cancel", "resolution", "poll", "answer"}[v]
}
