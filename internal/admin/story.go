package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
)

// This file says what has happened to a key. The console and the commands only print its sentences.

// Sentence is a message for an operator. Its text can contain the placeholders {time} and {value}.
type Sentence struct {
	Text  string        `json:"text"`
	Time  onced.Instant `json:"time,omitzero"`
	Value string        `json:"value,omitzero"` // can be a user's text
}

// Story describes a key.
type Story struct {
	Result   string     `json:"result"` // see ResultOf
	Headline Sentence   `json:"headline"`
	Details  []Sentence `json:"details,omitempty"`
	Retry    Sentence   `json:"retry"`
	Block    Sentence   `json:"block,omitzero"`
	Standing []Sentence `json:"standing,omitempty"`
}

// Facts is what a node knows about a key, besides its history.
type Facts struct {
	Record onced.Record // without its response, but with ResponseStatus
	Now    onced.Instant

	LacksBody   bool          // no retry can get the stored response
	MayRunUntil onced.Instant // see protect.MayRunUntil

	Refusal onced.Code // what guards would say to another attempt, or ""
	ByOrder bool       // that guard is the order
	Idle    bool       // the operation has stopped before it had an effect, so it blocks nothing

	GapSince      onced.Instant // the start of a gap that can hide an attempt, or 0
	KeepsAttempts bool          // the feature level is high enough for that
	NoLookup      bool          // the gateway's route is known to have none
	NoOrderLookup bool          // no library looks the order up in the background, and no gateway has sent the attempt

	Observing  bool // the route has just reported that it only observes
	Observed   bool // it has done so within a day
	MayObserve bool // the record names no route, and some route has done so
}

// Tell returns the story of a key.
func (h *KeyHistory) Tell() *Story {
	r := h.Record
	s := &Story{Result: ResultOf(r), Details: h.doubts(), Retry: h.retry(), Block: h.Block(), Standing: Standing(r)}
	if h.MayObserve {
		s.Retry.Text += " But if its route only observes, a retry can run in any case."
	}
	var details []Sentence
	s.Headline, details = h.state(len(s.Details) == 0)
	s.Details = append(s.Details, details...)
	if r.ErasedAt != 0 {
		s.Details = append(s.Details, Sentence{Text: "Its content was erased at {time}.", Time: r.ErasedAt})
	}
	return s
}

// ResultOf returns the state of a record for a list, in which a decline must not look like a payment.
func ResultOf(r onced.Record) string {
	switch {
	case r.State == onced.StateAbsent && len(r.Attempts) > 0:
		return "released"
	case r.Unfinished && r.Operation == nil:
		return "unfinished"
	case r.Unfinished && r.Operation.Stopped == "":
		return "resuming"
	case r.Unfinished:
		return "stopped"
	case r.OrderStatus == onced.OrderFailed, r.OrderStatus == onced.OrderPaid && r.Declined:
		return "payment failed"
	case r.Declined:
		return "declined"
	case r.OrderStatus == onced.OrderPaid:
		return "order paid"
	case r.ResponseStatus >= 400:
		return "may have succeeded"
	case r.ResponseStatus/100 == 2:
		return "succeeded"
	}
	return r.State.String()
}

func say(format string, args ...any) Sentence { return Sentence{Text: fmt.Sprintf(format, args...)} }

func noun(r onced.Record) string {
	if r.Scope == onced.StepScope {
		return "step"
	}
	return "operation"
}

// hasLapsed reports whether the next attempt can take a record over, because its policy is onced.Retry.
func hasLapsed(r onced.Record, now onced.Instant) bool {
	return r.State == onced.StateInProgress && r.LeaseExpiresAt <= now
}

// NoRecord explains why a key can lack a record.
const NoRecord = "The key was never used, or its record was released, was deleted, or has expired. Refused requests leave no record."

// state returns the headline and its details. isSure means that nothing suggests another execution.
func (h *KeyHistory) state(isSure bool) (Sentence, []Sentence) {
	r, it := h.Record, noun(h.Record)
	reason := Sentence{Text: "Reason: {value}", Value: r.UnknownReason}
	switch {
	case r.State == onced.StateAbsent:
		return h.absence()
	case r.OrderStatus == onced.OrderPaid:
		details := []Sentence{say("This request or another one has paid it. No response is stored.")}
		if r.Unconfirmed {
			details = append(details, say("It is unconfirmed, because the rest of its handler may not have run."),
				say("Check the order in your service, and complete or refund it there. Do not delete the key or allow another payment."))
		}
		if r.ExpiresAt == 0 {
			details = append(details, say("The record is kept until an operator marks the order as checked, or erases it."))
		}
		return say("The lookup said that the order is paid"), details
	case r.State == onced.StateExpired:
		return say("The %s has ended, and its response is no longer stored", it), nil
	case r.State == onced.StateCompleted:
		return h.completion(isSure)
	case hasLapsed(r, h.Now):
		return say("The last attempt did not finish"), nil
	case r.State == onced.StateInProgress:
		return say("The %s is running", it), nil
	case r.Operation != nil && r.Operation.Stopped == "":
		return say("The operation is being resumed"), []Sentence{reason, say("If it keeps failing, the log of its service says why.")}
	case r.Operation != nil:
		stop := r.Operation.Stopped
		advice := say("It has stopped, because %s. What to do: %s.", stop.Explanation(), Remedies[stop])
		return say("The operation waits for a person"), []Sentence{advice, reason}
	case r.Unfinished:
		return say("The operation is unfinished"), []Sentence{say("It continues only when a client repeats the request with this key.")}
	}
	details := []Sentence{reason}
	if h.MayRunUntil > h.Now {
		details = append(details, Sentence{Text: "It may still be running until {time}.", Time: h.MayRunUntil})
	}
	if h.NoLookup {
		details = append(details, say("Its route has no lookup, so the key waits for an operator or a late response."))
	}
	if h.NoOrderLookup {
		details = append(details, say("Only another attempt looks its order up. A lookup in the background needs a lookupName in pays."))
	}
	return say("The %s may or may not have happened", it), details
}

func (h *KeyHistory) lastAttempt() (last onced.Attempt) {
	if n := len(h.Attempts); n > 0 {
		last = h.Attempts[n-1]
	}
	return last
}

// WasFreedByLookup reports whether a lookup has found no sign of the key's last attempt.
func (h *KeyHistory) WasFreedByLookup() bool {
	last := h.lastAttempt()
	return last.Outcome == onced.AttemptNotExecuted && last.SettledBy == onced.ByLookup
}

func decided(action string, d Decision) (Sentence, []Sentence) {
	headline := Sentence{Text: action + " by {value}", Value: cmp.Or(d.Who, "an operator")}
	if d.Reason == "" {
		return headline, nil
	}
	return headline, []Sentence{{Text: "Reason: {value}", Value: d.Reason}}
}

func (d Decision) freesKey() bool { return d.Action == DecisionReleased || d.Action == DecisionDeleted }

func (h *KeyHistory) absence() (Sentence, []Sentence) {
	if n := len(h.Remembered); n > 0 {
		return say("A request with this key was completed on %s", h.Remembered[n-1]),
			[]Sentence{say("Its record has ended, and the cluster remembers only a hash of it.")}
	}
	last := h.lastAttempt()
	i := slices.IndexFunc(h.Decisions, func(d Decision) bool { return d.freesKey() && d.At >= last.SettledAt })
	switch {
	case i >= 0 && h.Decisions[i].Action == DecisionDeleted:
		return decided("Deleted", h.Decisions[i])
	case i >= 0:
		return decided("Released", h.Decisions[i])
	case h.WasFreedByLookup():
		return say("A lookup freed the key"), nil
	case len(h.Attempts) > 0:
		return say("The key was released"), nil
	}
	return say("There is no record of this key"), []Sentence{{Text: NoRecord}}
}

func (h *KeyHistory) completion(isSure bool) (Sentence, []Sentence) {
	r, it, last := h.Record, noun(h.Record), h.lastAttempt()
	result := fmt.Sprint("returned ", r.ResponseStatus)
	switch {
	case r.Declined:
		result = fmt.Sprint("was declined with ", r.ResponseStatus)
	case it == "step":
		result = "finished"
	}
	i := slices.IndexFunc(h.Decisions, func(d Decision) bool { return d.Action == DecisionCompleted && d.At == r.CompletedAt })
	// An observed duplicate leaves no trace in the record. Nodes keep the reports of routes for a day, and in memory.
	hasReports := h.Replays.Complete && h.Replays.Since <= r.CreatedAt && h.Now.Sub(r.CreatedAt) < 24*time.Hour
	isRequest := r.Route != "" || r.Request != "" || r.ErasedAt != 0
	mayBeObserved := isRequest && (h.MayObserve || !hasReports)
	switch number := max(last.Number, r.Attempt); {
	case i >= 0:
		return decided("Marked as completed", h.Decisions[i])
	case last.SettledBy == onced.ByLookup:
		return say("A lookup found that the %s happened", it), nil
	case number > 1:
		return say("The %s %s in attempt %d", it, result, number), nil
	case isSure && h.KeepsAttempts && !r.Imported && !mayBeObserved:
		return say("The %s ran once and %s", it, result), nil
	}
	return say("The %s %s", it, result), nil
}

// denials says what has freed an attempt, by its SettledBy.
var denials = map[string]string{
	onced.ByLookup:   ", but a lookup found no sign of that",
	onced.ByOperator: ", but an operator decided that it had not",
	onced.ByHolder:   ", but the gateway or client later reported that it had not",
}

// EarlierAttempts returns a sentence for each attempt that may have run before the current one, or before the key became free.
// Those of an operation with steps do not count, because they repeat no step.
func EarlierAttempts(r onced.Record) (sentences []Sentence) {
	for i, a := range r.Attempts {
		isCurrent := i == len(r.Attempts)-1 && r.State != onced.StateAbsent
		isResumed := len(r.Steps) > 0 && a.SettledBy == ""
		if !isCurrent && !isResumed {
			text := fmt.Sprintf("The %s may have run in attempt %d%s.", noun(r), a.Number, denials[a.SettledBy])
			sentences = append(sentences, Sentence{Text: text})
		}
	}
	return sentences
}

// doubts returns the reasons why an operation may have run more often than its state says.
func (h *KeyHistory) doubts() []Sentence {
	r := h.Record
	sentences := EarlierAttempts(r)
	// Older releases kept no attempts, and deleting a record deletes them.
	isUnlisted := func(d Decision) bool {
		return d.freesKey() && !slices.ContainsFunc(h.Attempts, func(a onced.Attempt) bool { return a.SettledAt == d.At })
	}
	wasFreed := r.State != onced.StateAbsent && slices.ContainsFunc(h.Decisions, isUnlisted)
	wasRepeated := len(h.Attempts) == 0 && r.Attempt > 1 && len(r.Steps) == 0
	if wasFreed || wasRepeated {
		sentences = append(sentences, say("An earlier attempt may also have run."))
	}
	if h.GapSince != 0 {
		sentences = append(sentences, Sentence{Text: "An attempt from before the gap of {time} may have run without a record.", Time: h.GapSince})
	}
	if h.Observed {
		sentences = append(sentences, say("A route with this name has only observed within the last day, so duplicates may have run too."))
	}
	for _, step := range h.Steps {
		state := step.State(h.Now)
		switch {
		case strings.HasPrefix(state, "unknown"):
			sentences = append(sentences, Sentence{Text: "The step {value} may or may not have happened.", Value: step.Name})
		case len(step.Attempts) > 1:
			sentences = append(sentences, Sentence{Text: "The step {value} may have run more than once.", Value: step.Name})
		}
	}
	return sentences
}

// State returns the state of a step in words.
func (s StepHistory) State(now onced.Instant) string {
	switch r := s.Record; {
	case r.State == onced.StateAbsent:
		return "did not happen"
	case r.State == onced.StateUnknown:
		return "unknown"
	case hasLapsed(r, now):
		return "unknown, safe to repeat"
	case r.State == onced.StateInProgress:
		return "running"
	case r.Declined:
		return "declined"
	case slices.ContainsFunc(s.Attempts, func(a onced.Attempt) bool { return a.Outcome == onced.AttemptUnknown }):
		return "done, possibly more than once"
	}
	return "done"
}
