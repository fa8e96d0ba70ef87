package admission

import (
	"context"
	"slices"

	"github.com/onced/onced"
)

// maxBlockerPages limits the search for blockers.
const maxBlockerPages = 10

// lookUpBlockers looks up the operations that have caused a guard_outcome_unknown problem. first is false if the request
// has just done the same.
func (a *Admission) lookUpBlockers(refusal error, first bool) (Blockers, error) {
	ctx, cancel := a.WaitContext(a.RequestTimeout)
	defer cancel()
	blockers, err := a.blockers(ctx, onced.StateUnknown)
	changed := err == nil && first // If there are none, they have just been settled, or only a retry of their key can do that.
	if len(blockers) > 0 {
		changed, refusal = a.Settle(blockers, refusal)
	}
	if changed {
		return Settled, refusal
	}
	return StillUnknown, refusal
}

// blockers returns the records in a state that share a guard with the request.
func (a *Admission) blockers(ctx context.Context, state onced.State) (all []onced.Record, err error) {
	seen := map[onced.ID]bool{}
	for _, g := range slices.Compact(a.Request.WithDefaults().Subject.Guards()) {
		list := onced.ListRequest{Tenant: a.Request.Tenant, State: state}
		if g.AcrossAccounts {
			list.Tenant, list.AllTenants = "", true
		}
		found, err := a.UnderGuard(ctx, g, list)
		if err != nil {
			return nil, err
		}
		for _, rec := range found {
			if !seen[rec.ID] {
				seen[rec.ID] = true
				all = append(all, rec)
			}
		}
	}
	return all, nil
}

// UnderGuard returns the other records of a list that have one of the request's guards with the same value. Their labels can
// have other names.
func (a *Admission) UnderGuard(ctx context.Context, g onced.Guard, list onced.ListRequest) (found []onced.Record, err error) {
	list.LabelValue, list.Limit = a.Request.WithDefaults().Subject.Value(g), onced.MaxListLimit
	for range maxBlockerPages {
		page, err := a.Internal.List(ctx, list)
		if err != nil {
			return nil, err
		}
		for _, rec := range page.Records {
			same := func(other onced.Guard) bool {
				isCounted := !list.AllTenants || rec.Tenant == a.Request.Tenant || other.AcrossAccounts
				return isCounted && other.Name == g.Name && onced.SameLabelValue(rec.Subject.Value(other), list.LabelValue)
			}
			if rec.ID != a.Request.ID && slices.ContainsFunc(rec.Subject.Guards(), same) {
				found = append(found, rec)
			}
		}
		if list.Cursor = page.NextCursor; list.Cursor == "" {
			return found, nil
		}
	}
	return nil, onced.Problemf(onced.CodeUnavailable, "too many operations have the same label")
}
