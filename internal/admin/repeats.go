package admin

import (
	"cmp"
	"slices"

	"github.com/onced/onced"
)

// MarkRepeats sets the Repeats of records that a list has found by the value of a label.
func MarkRepeats(records []onced.Record, value string) {
	byTime := make([]*onced.Record, len(records))
	for i := range records {
		byTime[i] = &records[i]
	}
	slices.SortStableFunc(byTime, func(a, b *onced.Record) int {
		return cmp.Or(cmp.Compare(a.CreatedAt, b.CreatedAt), cmp.Compare(a.Token, b.Token))
	})
	for i, r := range byTime {
		for _, earlier := range slices.Backward(byTime[:i]) {
			if isLike(r, earlier, onced.LabelValue(value)) {
				r.Repeats = &onced.Repeat{Of: earlier.ID, Cause: causeAfter(r, earlier)}
				break
			}
		}
	}
}

// isLike reports whether both records are the same kind of operation for the thing that value identifies. A guard knows that
// best. Without one, another value of any label makes them different things.
func isLike(r, other *onced.Record, value string) bool {
	if r.Subject == nil || other.Subject == nil || onced.ServiceOf(r.Tenant) != onced.ServiceOf(other.Tenant) {
		return false
	}
	a, b := r.Subject, other.Subject
	if a.HasOrder() && b.HasOrder() {
		return a.Pays.Name == b.Pays.Name && onced.SameLabelValue(a.Labels[a.Pays.Label], b.Labels[b.Pays.Label])
	}
	if a.OncePer != (onced.Guard{}) && b.OncePer != (onced.Guard{}) {
		return a.OncePer.Name == b.OncePer.Name && onced.SameLabelValue(a.Labels[a.OncePer.Label], b.Labels[b.OncePer.Label]) &&
			(r.Tenant == other.Tenant || a.OncePer.AcrossAccounts)
	}
	shared := false
	for name, v := range a.Labels {
		if w, ok := b.Labels[name]; ok && !onced.SameLabelValue(v, w) {
			return false
		}
		shared = shared || onced.SameLabelValue(v, value) && onced.SameLabelValue(b.Labels[name], value)
	}
	sameKind := r.Route == other.Route && (r.Route != "" || r.Request == other.Request && r.Scope == other.Scope)
	return shared && sameKind && (r.Tenant == other.Tenant || r.Request != "" && r.Request == other.Request)
}

func causeAfter(r, earlier *onced.Record) onced.RepeatCause {
	wasUnknown := func(a onced.Attempt) bool { return a.UnknownAt != 0 && a.UnknownAt <= r.CreatedAt }
	hadEnded := earlier.CompletedAt != 0 && earlier.CompletedAt <= r.CreatedAt
	switch {
	case earlier.Allowed && hadEnded:
		return onced.RepeatAllowed
	case (earlier.Declined || earlier.OrderStatus == onced.OrderFailed) && hadEnded:
		return onced.RepeatAfterDecline
	case earlier.State == onced.StateUnknown && earlier.UnknownSince() <= r.CreatedAt, !hadEnded && slices.ContainsFunc(earlier.Attempts, wasUnknown):
		return onced.RepeatAfterUnknown
	case !hadEnded:
		return onced.RepeatWhileRunning
	case r.Tenant != earlier.Tenant:
		return onced.RepeatOtherAccount
	case r.ErasedAt != 0 || earlier.ErasedAt != 0:
		return onced.RepeatErased
	case r.Fingerprint == earlier.Fingerprint:
		return onced.RepeatSameRequest
	}
	return onced.RepeatOtherRequest
}
