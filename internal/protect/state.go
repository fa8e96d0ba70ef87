package protect

import "github.com/onced/onced"

// Step is the next action of a protected operation.
type Step uint8

const (
	Reserve  Step = iota // reserve the key, with State.Takeover if it is set
	Confirm              // renew the lease, because the last grant is too old to start the operation
	Run                  // run the operation
	LookUp               // query the service about the attempt with State.Token
	Complete             // store the response under State.Token
	Report               // record that the outcome of the attempt is unknown
	Release              // release the key, because nothing was executed
	Done                 // nothing is left to do
	Ask                  // query the service whether the operation ran before a gap, while holding the reservation
	Answer               // look the operation up, and answer the question that the Keeper has asked
)

// MaxQuestions is how many questions of the Keeper one operation answers before it gives up.
const MaxQuestions = 3

// String returns the name of the step.
func (s Step) String() string {
	return [...]string{"reserve", "confirm", "run", "look up", "complete", "report unknown", "release", "done", "ask", "answer"}[s]
}

// State is the progress of one protected operation. The zero value starts with Reserve. Next returns
// a new State and does not modify the old one.
type State struct {
	Step      Step
	Token     onced.Token // the reservation that the next call refers to
	Takeover  onced.Token // the unknown attempt that a reserve takes over, because it never happened
	Outcome   Outcome     // how the operation ended, once it is known
	CanLookUp bool        // the service can look up an operation with an unknown outcome
	AsksInGap bool        // the service can look up an operation from before a gap (spec §3.12)
	// SharedLookup means that a lookup may find the operation of another account that has used the same key.
	SharedLookup bool

	Questions uint8 // how many questions of the Keeper it has answered
	HasSteps  bool  // the operation has effects only in its steps
	IsStep    bool  // the operation is a step of another one
}

// Event is the result of a step.
type Event struct {
	Code     onced.Code  // why the Keeper refused the call; "" if it accepted it
	Token    onced.Token // the token of the reservation, or of the record that a refusal is about
	Replayed bool        // the reserve found a completed record
	Question bool        // the reserve returned a question instead of a reservation
	Fresh    bool        // the reserve or renew is recent enough to start the operation
	Expired  bool        // the lease had expired before the reserve or renew extended it
	Outcome  Outcome     // the result of Run, LookUp, or Ask
	InGap    bool        // the reservation, or the record that a refusal is about, has a GapQuietAt
	Early    bool        // the lookup of Ask may have begun before that time
}

// Next returns the state after the current step, which resulted in e. If the state does not change,
// the caller repeats the step.
func (s State) Next(e Event) State {
	switch s.Step {
	case Reserve:
		return s.reserved(e)
	case Confirm:
		return s.confirmed(e)
	case Run:
		return s.Ended(e.Outcome)
	case LookUp:
		return s.lookedUp(e.Outcome)
	case Ask:
		return s.asked(e)
	case Answer:
		return s.answered()
	case Complete:
		return s.completed(e.Code)
	case Report, Release:
		if e.Code == "" || Lost(e.Code) {
			s.Step = Done
		}
	}
	return s
}

// Ended returns the state after the operation ended with outcome.
func (s State) Ended(outcome Outcome) State {
	s.Outcome = outcome
	s.Step = map[Outcome]Step{Unknown: Report, Executed: Complete, NotExecuted: Release}[outcome]
	return s
}

// reserved returns the state after a reserve. An operation that has already happened only needs a
// token to store its response. An operation that has not started must not start if its lease has
// expired since the first grant, because a lookup or an operator may have concluded that it never
// happened.
func (s State) reserved(e Event) State {
	happened := s.Outcome == Executed
	switch {
	case e.Code == "" && e.Replayed:
		s.Step = Done
	case e.Code == "" && e.Question:
		s.Step = Answer
	case e.Code == "":
		s.Token, s.Takeover = e.Token, 0
		s.Step = Confirm
		switch {
		case happened:
			s.Step = Complete
		case e.InGap && s.AsksInGap && !e.Expired:
			s.Step = Ask
		default:
			s = s.confirmed(e)
		}
	case e.Code == onced.CodeStaleToken && s.Takeover != 0:
		s.Takeover = 0 // the record has changed: reserve again without a takeover
	case e.Code == onced.CodeStaleToken && s.IsStep:
		s.Step = Done // the attempt that the step belongs to has ended
	case e.Code == onced.CodeOutcomeUnknown && e.Token != 0 && happened:
		s.Token, s.Step = e.Token, Complete
	case e.Code == onced.CodeOutcomeUnknown && e.Token != 0 && s.CanLookUp:
		s.Token, s.Step = e.Token, LookUp
	case happened && !refusesReserve(e.Code):
		// Not decided: reserve again.
	case happened && e.Code == onced.CodeRequestInProgress && e.InGap && s.AsksInGap:
		// The other holder may only be asking the service, and then does not know the response: reserve again.
	default:
		s.Step = Done
	}
	return s
}

// confirmed returns the state after a renewal that must succeed before the operation runs.
func (s State) confirmed(e Event) State {
	switch {
	case e.Code != "" || e.Expired:
		return s.Ended(NotExecuted)
	case e.Fresh:
		s.Step = Run
	}
	return s
}

// lookedUp returns the state after a lookup. Each request looks up at most one unknown attempt.
func (s State) lookedUp(outcome Outcome) State {
	s.CanLookUp = false
	switch outcome {
	case Executed:
		return s.Ended(Executed)
	case NotExecuted:
		s.Takeover, s.Step = s.Token, Reserve
	default:
		s.Step = Done
	}
	return s
}

// asked returns the state after the lookup for a reservation that was granted during a gap. If the lookup proves nothing,
// the key is released, because the next reservation asks again. Otherwise, the operation starts with Confirm, even if the
// lease is fresh, because the Keeper must learn that its holder has asked (see Confirmation).
func (s State) asked(e Event) State {
	switch {
	case e.Outcome == Executed && s.SharedLookup:
		return s.Ended(Unknown)
	case e.Outcome == Executed:
		return s.Ended(Executed)
	case e.Outcome == NotExecuted && !e.Early:
		s.Step = Confirm
		return s
	}
	return s.Ended(NotExecuted)
}

// answered returns the state after an answer. The Keeper decides whether it counts, so only the next reserve tells.
func (s State) answered() State {
	s.Step = Reserve
	if s.Questions++; s.Questions >= MaxQuestions {
		s.Step = Done
	}
	return s
}

// completed returns the state after a call to store the response. If the reservation is lost, the
// next step reserves the key again. An operation with steps does not, because that would take over from an attempt that
// is resuming it. Its response is also refused while one of its steps is running or unknown.
func (s State) completed(code onced.Code) State {
	switch {
	case code == "":
		s.Step = Done
	case s.HasSteps && (Lost(code) || code == onced.CodeRequestInProgress):
		return s.Ended(Unknown)
	case Lost(code):
		s.Step = Reserve
	}
	return s
}

// Lost reports whether a refusal means that the caller no longer holds its reservation. Other errors,
// such as a rejected credential or an overloaded node, do not affect the reservation.
func Lost(code onced.Code) bool {
	return code == onced.CodeStaleToken || code == onced.CodeAlreadyCompleted || code == onced.CodeOutcomeUnknown
}

// refusesReserve reports whether code means that the key is not available to the caller.
func refusesReserve(code onced.Code) bool {
	switch code {
	case onced.CodeRequestInProgress, onced.CodeConflict, onced.CodeKeyExpired, onced.CodeOutcomeUnknown, onced.CodeRouteChanged,
		onced.CodeGuardDone:
		return true
	}
	return false
}
