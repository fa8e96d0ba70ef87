package admin

import (
	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// This file says what a record means for other keys.

// MainGuard returns the guard to name for a guarded record: its order, unless that ignores the record, and otherwise its first.
func MainGuard(r onced.Record) onced.Guard {
	if r.Subject.HasOrder() && r.OrderStatus != onced.OrderFailed {
		return r.Subject.Pays.Guard()
	}
	return r.Subject.Guards()[0]
}

// Standing returns the reasons why guards ignore a record, or have not stopped it.
func Standing(r onced.Record) (sentences []Sentence) {
	if r.OrderStatus == onced.OrderFailed {
		sentences = append(sentences, say("The payment has failed or was undone, so pays ignores this key."))
	}
	if r.Declined {
		sentences = append(sentences, say("It counts as declined, so it blocks no other key, and is not remembered after its retention."))
	}
	if r.Allowed {
		sentences = append(sentences, say("An operator allowed another operation, so it blocks no other key."))
	}
	if r.WouldRefuse != "" {
		sentences = append(sentences, say("A guard would have refused it with %s. It ran anyway.", r.WouldRefuse))
	}
	return sentences
}

// Block returns a sentence that says which keys the record blocks, and for how long. It is empty if the record blocks none.
func (f *Facts) Block() Sentence {
	r := f.Record
	if !r.Blocks() || f.Idle {
		return Sentence{}
	}
	label := MainGuard(r).Label
	value := r.Subject.Labels[label]
	if _, erased := onced.LabelDigests(value); erased {
		value = "(erased)"
	}
	end, at := f.blockEnd()
	return Sentence{Text: "It blocks new keys for " + label + " {value}. The block ends " + end + ".", Time: at, Value: value}
}

func (f *Facts) blockEnd() (text string, at onced.Instant) {
	r := f.Record
	switch {
	case r.State == onced.StateCompleted, r.State == onced.StateExpired:
		return successEnd(r), r.ExpiresAt.Add(r.Tombstone)
	case r.State == onced.StateInProgress:
		return "no sooner than this attempt", 0
	case r.Unfinished && r.Operation != nil && r.Operation.Stopped != "":
		return "no sooner than the operation, which waits for a person", 0
	case r.Unfinished && r.Operation != nil:
		return "no sooner than the operation", 0
	case r.Imported || r.ErasedAt != 0:
		return "when an operator settles this key", 0
	case r.Unfinished:
		return "when a retry with this key finishes the operation, or an operator settles it", 0
	case !followsOrder(r):
		return "when this key is settled", 0
	case r.Subject.Pays.Proof:
		return "when a lookup of the order after {time} says unpaid or failed. The next attempt makes one at the latest", f.MayRunUntil
	}
	return "when an operator releases this key. A lookup of the order can only confirm the payment", 0
}

// successEnd is blockEnd for a stored success.
func successEnd(r onced.Record) string {
	end := "at {time}"
	if r.Unconfirmed && r.ExpiresAt == 0 {
		end = "one retention period after an operator has checked the order"
	}
	switch {
	case !r.Subject.HasOrder() && stored.IsRemembered(r.ExpiresAt.Sub(r.CompletedAt), r.Tombstone):
		last := stored.DayOf(r.CompletedAt) + stored.RememberedDays
		return "after " + last.String() + ", unless the cluster has no room to remember it that long"
	case !r.Subject.HasOrder():
		return end
	case r.Subject.Pays.Proof && r.Subject.OncePer == onced.Guard{}:
		end += ", or when the lookup says failed"
	}
	return end + ". After that, the lookup alone decides"
}
