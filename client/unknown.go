package client

import (
	"cmp"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// UnknownOutcome describes an operation that may have happened. It is the argument of OnUnknown.
type UnknownOutcome struct {
	Key, Scope string // of the operation's record
	Account    string
	Step       string // the step that has stopped the operation; can be ""
	Attempt    uint32 // of the operation
	Reason     string // can be ""
}

const (
	maxNotified      = 4096 // attempts that a process remembers
	maxNotifications = 1024 // calls of OnUnknown that run at the same time
)

// notified has the latest attempts for which this process has called OnUnknown.
var notified struct {
	sync.Mutex
	set     map[attemptID]bool
	order   []attemptID
	running atomic.Int64
}

// attemptID identifies an attempt of an operation or of a step.
type attemptID struct {
	table     any // see tableOf
	operation onced.ID
	token     onced.Token
}

// isNews reports whether this is the first call for an attempt.
func isNews(a attemptID) bool {
	n := &notified
	n.Lock()
	defer n.Unlock()
	if n.set[a] {
		return false
	}
	if n.set == nil {
		n.set = map[attemptID]bool{}
	}
	n.set[a], n.order = true, append(n.order, a)
	if len(n.order) > maxNotified {
		delete(n.set, n.order[0])
		n.order = n.order[1:]
	}
	return true
}

// notifier calls OnUnknown for an operation. A nil notifier does nothing.
type notifier struct {
	keeper    onced.Keeper
	onUnknown func(UnknownOutcome) // nil = the Client's
	log       *slog.Logger
	account   string
	id        onced.ID
}

// refused reports the unknown outcome that a duplicate has found, if err says so.
func (n *notifier) refused(err error) {
	if p, ok := errors.AsType[*onced.Problem](err); ok && n != nil && p.Code == onced.CodeOutcomeUnknown && p.Record != nil {
		n.send(p.Record.Token, UnknownOutcome{Attempt: p.Record.Attempt, Reason: p.Record.UnknownReason})
	}
}

// ended reports the attempt of a reservation if its ending is unknown. s can be nil.
func (n *notifier) ended(reservation onced.Record, e protect.Ending, onLapse onced.OnLapse, s *steps) {
	if n == nil || e.Outcome != Unknown || onLapse == onced.Retry {
		return
	}
	u, token := UnknownOutcome{Attempt: reservation.Attempt, Reason: e.Reason}, reservation.Token
	if stop := s.stopped(); stop != nil { // Each retry is a new attempt that stops at the same attempt of a step.
		u.Step, token = stop.step, cmp.Or(stop.unknown.Token, token)
		if step := stop.unknown.Step; step != nil {
			u.Step = step.Name
		}
	}
	n.send(token, u)
}

// send calls OnUnknown in the background, unless it was already called for the attempt with the token.
func (n notifier) send(token onced.Token, u UnknownOutcome) {
	if c, ok := n.keeper.(*Client); ok && n.onUnknown == nil {
		n.onUnknown = c.onUnknown
	}
	if n.onUnknown == nil {
		return
	}
	if notified.running.Load() >= maxNotifications {
		n.log.Error("client: OnUnknown is not called, because too many of its calls have not returned")
		return
	}
	if !isNews(attemptID{tableOf(n.keeper), n.id, token}) {
		return
	}
	u.Key, u.Scope, u.Account = string(n.id.Key), n.id.Scope, n.account
	notified.running.Add(1)
	release := hold(n.keeper, nil)
	go func() {
		defer release()
		defer notified.running.Add(-1)
		defer func() {
			if cause := recover(); cause != nil {
				n.log.Error("client: OnUnknown panicked", "cause", cause)
			}
		}()
		n.onUnknown(u)
	}()
}
