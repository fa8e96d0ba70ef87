package onced

import (
	"cmp"
	"slices"
)

// Repeat says that an operation has the same route and label as an earlier one with another key.
type Repeat struct {
	Of    ID // the earlier operation
	Cause RepeatCause
}

// RepeatCause is the likely reason why an operation was sent again with another key.
type RepeatCause string

// The causes, in the order in which they are considered.
const (
	RepeatAllowed      RepeatCause = "allowed"
	RepeatAfterDecline RepeatCause = "after_decline"
	RepeatAfterUnknown RepeatCause = "after_unknown"
	RepeatWhileRunning RepeatCause = "while_running"
	RepeatOtherAccount RepeatCause = "other_account"
	RepeatErased       RepeatCause = "erased"
	RepeatSameRequest  RepeatCause = "same_request"
	RepeatOtherRequest RepeatCause = "other_request"
)

var repeatTexts = map[RepeatCause]string{
	RepeatAllowed:      "An operator allowed another one after the earlier request.",
	RepeatAfterDecline: "The earlier request was declined, so this is probably a new try.",
	RepeatAfterUnknown: "The outcome of the earlier request was unknown, and the client retried with a new key.",
	RepeatWhileRunning: "The earlier request was still running: probably a second click, a reload, or a retry with a new key.",
	RepeatOtherAccount: "It comes from another account or login than the earlier request.",
	RepeatErased:       "One of the two requests was erased, so they cannot be compared.",
	RepeatSameRequest:  "The same request was sent again with a new key, perhaps because the response was lost.",
	RepeatOtherRequest: "It differs from the earlier request, so it may be a separate operation.",
}

// Text explains the cause to an operator.
func (c RepeatCause) Text() string { return repeatTexts[c] }

// MarkRepeats sets the Repeats of records that a list has found by the value of a label.
func MarkRepeats(records []Record, value string) {
	byTime := make([]*Record, len(records))
	for i := range records {
		byTime[i] = &records[i]
	}
	slices.SortStableFunc(byTime, func(a, b *Record) int {
		return cmp.Or(cmp.Compare(a.CreatedAt, b.CreatedAt), cmp.Compare(a.Token, b.Token))
	})
	for i, r := range byTime {
		for _, earlier := range slices.Backward(byTime[:i]) {
			if r.isLike(earlier, LabelValue(value)) {
				r.Repeats = &Repeat{earlier.ID, r.causeAfter(earlier)}
				break
			}
		}
	}
}

// isLike reports whether both records are the same kind of operation for the thing that value identifies. A guard knows that
// best. Without one, another value of any label makes them different things.
func (r *Record) isLike(other *Record, value string) bool {
	if r.Subject == nil || other.Subject == nil {
		return false
	}
	a, b := r.Subject, other.Subject
	if a.OncePer != (Guard{}) && b.OncePer != (Guard{}) {
		return a.OncePer.Name == b.OncePer.Name && SameLabelValue(a.Labels[a.OncePer.Label], b.Labels[b.OncePer.Label]) &&
			(r.Tenant == other.Tenant || a.OncePer.AcrossAccounts)
	}
	shared := false
	for name, v := range a.Labels {
		if w, ok := b.Labels[name]; ok && !SameLabelValue(v, w) {
			return false
		}
		shared = shared || SameLabelValue(v, value) && SameLabelValue(b.Labels[name], value)
	}
	sameKind := r.Route == other.Route && (r.Route != "" || r.Request == other.Request && r.Scope == other.Scope)
	return shared && sameKind && (r.Tenant == other.Tenant || r.Request != "" && r.Request == other.Request)
}

func (r *Record) causeAfter(earlier *Record) RepeatCause {
	wasUnknown := func(a Attempt) bool { return a.UnknownAt != 0 && a.UnknownAt <= r.CreatedAt }
	hadEnded := earlier.CompletedAt != 0 && earlier.CompletedAt <= r.CreatedAt
	switch {
	case earlier.Allowed && hadEnded:
		return RepeatAllowed
	case earlier.Declined && hadEnded:
		return RepeatAfterDecline
	case earlier.State == StateUnknown && earlier.UnknownSince() <= r.CreatedAt, !hadEnded && slices.ContainsFunc(earlier.Attempts, wasUnknown):
		return RepeatAfterUnknown
	case !hadEnded:
		return RepeatWhileRunning
	case r.Tenant != earlier.Tenant:
		return RepeatOtherAccount
	case r.ErasedAt != 0 || earlier.ErasedAt != 0:
		return RepeatErased
	case r.Fingerprint == earlier.Fingerprint:
		return RepeatSameRequest
	}
	return RepeatOtherRequest
}
