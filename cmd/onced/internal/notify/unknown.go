package notify

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/protect"
)

// note is what the table keeps about an open incident.
type note struct {
	subject
	Marker bool `json:"marker,omitzero"` // the record shows a marker of the Redis port
}

// incidentOf returns the incident that a record has if its outcome is unknown. All attempts of an operation with steps
// have the same one. It does not depend on the token, which an import changes.
func incidentOf(r onced.Record) string {
	attempt := r.Attempt
	if len(r.Steps) > 0 {
		attempt = 0
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "onced incident v1\x00%s\x00%s\x00%s\x00%d\x00%d", r.Tenant, r.Scope, r.Key, r.CreatedAt, attempt))
	return fmt.Sprintf("inc_%x", sum[:16])
}

// unknownSince returns when the incident of an unknown record began. Retries that fail again do not postpone it.
func unknownSince(r onced.Record) onced.Instant {
	first := slices.IndexFunc(r.Attempts, func(a onced.Attempt) bool { return a.Outcome == onced.AttemptUnknown })
	if r.Unfinished && first >= 0 {
		return r.Attempts[first].UnknownAt
	}
	return r.UnknownSince()
}

// isDue reports whether the outcome of a record has been unknown for long enough. If a lookup may settle it, the time
// counts from when "not found" can be trusted.
func (n *Notifier) isDue(r onced.Record) bool {
	from := unknownSince(r)
	if r.Lookup != nil || r.ProbeAfter > 0 {
		from = max(from, protect.MayRunUntil(r))
	}
	return time.Since(from.Time()) >= n.After
}

// openIncidents goes once through the unknown records and markers.
func (n *Notifier) openIncidents(ctx context.Context) error {
	r := onced.ListRequest{AllTenants: true, State: onced.StateUnknown}
	examine := func(marker bool) examiner {
		return func(ctx context.Context, r onced.Record) (job, error) { return n.examineUnknown(ctx, r, marker) }
	}
	return errors.Join(n.scan(ctx, n.Node.List, r, examine(false)), n.scan(ctx, n.Node.ListMarkers, r, examine(true)))
}

// examineUnknown returns the job that opens the incident of a record, or nil if it is not due or already has a note.
func (n *Notifier) examineUnknown(ctx context.Context, r onced.Record, marker bool) (job, error) {
	if r.Scope == protect.InternalScope || !n.isDue(r) {
		return nil, nil
	}
	incident := incidentOf(r)
	existing, err := n.get(ctx, onced.GetRequest{ID: internalID(notePrefix + incident), Stale: true})
	if err != nil || existing.State != onced.StateAbsent {
		return nil, err
	}
	s := subject{
		Incident: incident, ClusterID: n.Node.ClusterID(), Tenant: r.Tenant, Scope: r.Scope, Key: r.Key, Step: r.Step,
		Unfinished: r.Unfinished, Route: r.Route, Request: r.Request, Attempt: r.Attempt, UnknownSince: unknownSince(r),
		Order: orderOf(r), Reason: r.UnknownReason, MayRunUntil: protect.MayRunUntil(r),
		Console: n.Console + "#key?" + url.Values{"tenant": {r.Tenant}, "scope": {r.Scope}, "digest": {r.Digest()}}.Encode(),
	}
	if len(r.Attempts) > 0 {
		s.Attempt = r.Attempts[len(r.Attempts)-1].Number
	}
	return func(ctx context.Context) error {
		labels := labelsOf(r)
		return n.write(ctx, item(notePrefix+incident, note{s, marker}, labels...), eventItem(kindUnknown, s.UnknownSince, eventData{subject: s}, labels))
	}, nil
}
