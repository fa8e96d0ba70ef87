package notify

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
)

// note is what the table keeps about an open incident.
type note struct {
	subject
	Marker bool   `json:"marker,omitzero"` // the record shows a marker of the Redis port
	Stop   string `json:"stop,omitzero"`   // see stopOf
}

// incidentOf returns the incident that a record has if its outcome is unknown. All attempts of an operation with steps
// or a name have the same one. It does not depend on the token, which an import changes.
func incidentOf(r onced.Record) string {
	attempt := r.Attempt
	if len(r.Steps) > 0 || r.Operation != nil {
		attempt = 0
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "onced incident v1\x00%s\x00%s\x00%s\x00%d\x00%d", r.Tenant, r.Scope, r.Key, r.CreatedAt, attempt))
	return fmt.Sprintf("inc_%x", sum[:16])
}

// stopOf identifies the current stop of a named operation. It returns "" if the record has none.
func stopOf(r onced.Record) string {
	if r.Operation == nil || r.Operation.Stopped == "" {
		return ""
	}
	return fmt.Sprintf("%s%d", r.Operation.Stopped, r.Attempt)
}

// newIncident returns the incident to open for a record, or "" if it has a note. A stop that the first note does not know
// is another incident, so that receivers do not take its event for a duplicate.
func (n *Notifier) newIncident(ctx context.Context, r onced.Record) (string, error) {
	id, stop := incidentOf(r), stopOf(r)
	existing, err := n.get(ctx, onced.GetRequest{ID: internalID(notePrefix + id), Stale: true})
	var first note
	if stop != "" && existing.Response != nil && json.Unmarshal(existing.Response.Body, &first) == nil && first.Stop != stop {
		id += "_" + stop
		existing, err = n.get(ctx, onced.GetRequest{ID: internalID(notePrefix + id), Stale: true})
	}
	if err != nil || existing.State != onced.StateAbsent {
		return "", err
	}
	return id, nil
}

// isAbout reports whether a record is still that of the note.
func (n *note) isAbout(r onced.Record) bool {
	r.Operation = n.Operation // A completed record has lost its name.
	return strings.HasPrefix(n.Incident, incidentOf(r))
}

// isDue reports whether the outcome of a record has been unknown for long enough. If a lookup may settle it, the time
// counts from when "not found" can be trusted.
func (n *Notifier) isDue(r onced.Record) bool {
	from := admin.UnknownSince(r)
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
	id, err := n.newIncident(ctx, r)
	if id == "" {
		return nil, err
	}
	s := subject{
		Incident: id, ClusterID: n.Node.ClusterID(), Tenant: r.Tenant, Scope: r.Scope, Key: r.Key, Step: r.Step,
		Unfinished: r.Unfinished, Route: r.Route, Request: r.Request, Attempt: r.Attempt, UnknownSince: admin.UnknownSince(r),
		Order: orderOf(r), Reason: r.UnknownReason, MayRunUntil: protect.MayRunUntil(r),
		Console: n.Console + "#key?" + url.Values{"tenant": {r.Tenant}, "scope": {r.Scope}, "digest": {r.Digest()}}.Encode(),
	}
	if r.Operation != nil {
		s.Operation, s.Advice = r.Operation, admin.UnknownAdvice(r.Operation.Stopped)
	}
	if len(r.Attempts) > 0 {
		s.Attempt = r.Attempts[len(r.Attempts)-1].Number
	}
	return func(ctx context.Context) error {
		labels := labelsOf(r)
		return n.write(ctx, item(notePrefix+id, note{s, marker, stopOf(r)}, labels...), eventItem(kindUnknown, s.UnknownSince, eventData{subject: s}, labels))
	}, nil
}
