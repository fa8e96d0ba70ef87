package propose

import (
	"errors"
	"fmt"
)

// The errors of Do. Except for ErrUnknown and ErrBadCommand, all of them wrap ErrNotApplied.
var (
	// ErrNotApplied means that this call has not added the command to the log and never will.
	ErrNotApplied = errors.New("the command was not applied")
	// ErrUnknown means that the command may be in the log, or may still be added. To find out,
	// repeat it with the same owner or token.
	ErrUnknown = errors.New("it is unknown whether the command was applied")
	// ErrBadCommand means that the command is invalid.
	ErrBadCommand = errors.New("invalid command")

	// ErrOverloaded means that the queue of this node or the leader is full.
	ErrOverloaded = fmt.Errorf("too many commands are waiting: %w", ErrNotApplied)
	// ErrNoLeader means that no leader is known, or that another node has become the leader.
	ErrNoLeader = fmt.Errorf("no leader accepted it: %w", ErrNotApplied)
	// ErrTooLate means that the command's deadline has passed.
	ErrTooLate = fmt.Errorf("its deadline has passed: %w", ErrNotApplied)
	// ErrClosed means that this node is shutting down.
	ErrClosed = fmt.Errorf("%w: %w", errShutdown, ErrNotApplied)

	errShutdown       = errors.New("this node is shutting down")
	errClosedInFlight = fmt.Errorf("%w: %w", ErrUnknown, errShutdown)
	errSuperseded     = fmt.Errorf("%w: another node has become the leader", ErrUnknown)
	errLaterRefusal   = fmt.Errorf("%w: a repetition was refused", ErrUnknown)
	errCancelsPending = fmt.Errorf("too many owners are waiting to be canceled: %w", ErrOverloaded)
)

// classify returns an error that wraps either ErrNotApplied or ErrUnknown. In doubt, it is
// ErrUnknown.
func classify(err error) error {
	if errors.Is(err, ErrNotApplied) != errors.Is(err, ErrUnknown) {
		return err
	}
	return fmt.Errorf("%w: %v", ErrUnknown, err)
}

// GaveUpError means that Submit returned before the result was known.
type GaveUpError struct {
	Unknown bool  // the command may have been applied, or may still be
	Last    error // the last error of Do
	Cause   error // the context's error, or nil if Submit returned for another reason
}

func (e *GaveUpError) Error() string {
	outcome := "nothing was applied"
	if e.Unknown {
		outcome = "it may have been applied"
	}
	if e.Cause == nil {
		return fmt.Sprintf("gave up, %s: %v", outcome, e.Last)
	}
	return fmt.Sprintf("gave up, %s: %v (last error: %v)", outcome, e.Cause, e.Last)
}

func (e *GaveUpError) Unwrap() []error {
	if e.Cause == nil {
		return []error{e.Last}
	}
	return []error{e.Last, e.Cause}
}
