package protect

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/onced/onced"
)

// The first release, commit 1021528, computed other fingerprints for a few kinds of requests. Its records have no
// Request, which the gateway and the middleware have set ever since. Only such a record is also compared by the earlier
// rule, and only after a conflict.

// MayBeEarlier reports whether the first release can have written a record.
func MayBeEarlier(rec onced.Record) bool { return rec.Request == "" }

// KeepEarlier makes the next attempt leave its record without a Request, so that retries still recognize it. A lookup in
// the background needs the Request, so only a retry can look up that attempt.
func (o *Operation) KeepEarlier() { o.Request.Request, o.Request.Service = "", "" }

// reserveEarlier reserves the key, and corrects a conflict with a record that the first release wrote for this request.
func (o *Operation) reserveEarlier(ctx context.Context, wait time.Duration) (onced.ReserveResult, error) {
	for {
		r := o.Request
		r.Wait, r.Takeover, r.Pays = wait, o.State.Takeover, o.payment()
		if o.State.Outcome == Executed { // Only the response remains to be stored, so there is nothing to look up or to refuse.
			r.Lookup, r.ObserveGuards = nil, true
		}
		r.Route, r.Request = shorten(r.Route, onced.MaxRoute), shorten(r.Request, onced.MaxRequestLine)
		granted, refusal := reserveTagged(ctx, o.Keeper, r)
		if onced.CodeOf(refusal) != onced.CodeConflict || o.EarlierFingerprints == nil {
			return granted, refusal
		}
		rec := onced.AsProblem(refusal).Record
		if rec == nil || !MayBeEarlier(*rec) || rec.Fingerprint == r.Fingerprint {
			return granted, refusal
		}
		earlier, err := o.EarlierFingerprints(ctx)
		if !slices.Contains(earlier, rec.Fingerprint) {
			return granted, cmp.Or(err, refusal)
		}
		o.Request.Fingerprint = rec.Fingerprint
		o.KeepEarlier()
	}
}
