package keys

import (
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/store"
)

// An erasure has phases, and each call runs one page of one of them. The node searches its own table, and proposes commands
// that name what it has found. The records come first, because the later phases remove copies of their content, and an
// erased record gets no new ones.

const (
	erasePage = 500 // rows, values, or decisions that one call reads at most
	// A command ends once it has this much work, so that it delays other requests only briefly. The unit is a small row.
	eraseWork      = 128
	eraseWorkBytes = 16 << 10 // of content that count as another row
)

// erasePhases are in the order in which they run. Each one gets the last ID of its previous page, and returns that of this
// one, or zero at its end.
var erasePhases = []func(e *erasure, after onced.ID) (onced.ID, error){
	(*erasure).records, (*erasure).values, (*erasure).decisions, (*erasure).notes, (*erasure).sessions,
}

// erasure is one call of Erase.
type erasure struct {
	onced.EraseRequest
	k      *Calls
	ctx    context.Context
	result onced.EraseResult

	tenants  map[string]bool   // those of the request's account
	imported map[onced.ID]bool // the keys that it selects instead of the request's, after an import

	next *fsm.Erasure // the next command
	work int          // of next
	err  error        // of a command; no further one is proposed
}

// Erase implements onced.Eraser, together with AwaitPurge of cluster.Node.
func (k *Calls) Erase(ctx context.Context, r onced.EraseRequest) (onced.EraseResult, error) {
	if err := r.Validate(); err != nil {
		return onced.EraseResult{}, err
	}
	phase, after, err := parseEraseCursor(r.Cursor)
	if err != nil {
		return onced.EraseResult{}, err
	}
	ctx, cancel := k.node.WithRequestTimeout(ctx)
	defer cancel()
	if _, err := k.node.WaitForLeaderIndex(ctx); err != nil {
		return onced.EraseResult{}, Unavailable(fmt.Errorf("erasing: %w", err))
	}
	end, err := k.table.TakeTurn(ctx)
	if err != nil {
		return onced.EraseResult{}, Unavailable(err)
	}
	defer end()
	e := &erasure{EraseRequest: r, k: k, ctx: ctx, next: new(fsm.Erasure)}
	if r.Account != "" {
		e.tenants, err = k.tenantsOf(r.Account, r.OfService)
	}
	if err == nil {
		after, err = erasePhases[phase](e, after)
	}
	if err != nil {
		k.node.Fail(err)
		return onced.EraseResult{}, Unavailable(err)
	}
	if after == (onced.ID{}) {
		phase++
	}
	if phase < len(erasePhases) {
		e.result.NextCursor = eraseCursor(phase, after)
	}
	// The last page always has a command, because the files can still have content that has been deleted or has expired.
	if e.work > 0 || e.result.NextCursor == "" {
		e.propose()
	}
	if e.err != nil {
		return onced.EraseResult{}, e.err
	}
	return e.result, nil
}

func eraseCursor(phase int, after onced.ID) string {
	return base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, "%c%s\x00%s\x00%s", 'a'+phase, after.Tenant, after.Scope, after.Key))
}

func parseEraseCursor(cursor string) (phase int, after onced.ID, _ error) {
	if cursor == "" {
		return 0, onced.ID{}, nil
	}
	b, err := base64.RawURLEncoding.DecodeString(cursor)
	parts := strings.SplitN(string(b), "\x00", 3)
	if err != nil || len(parts) != 3 || b[0] < 'a' || int(b[0]-'a') >= len(erasePhases) {
		return 0, onced.ID{}, invalidCursor(cursor)
	}
	return int(b[0] - 'a'), onced.ID{Tenant: parts[0][1:], Scope: parts[1], Key: onced.Key(parts[2])}, nil
}

// added counts the work of what has just been added to the next command.
func (e *erasure) added(rows, bytes int) {
	if e.work += rows + bytes/eraseWorkBytes; e.work >= eraseWork {
		e.propose()
	}
}

func (e *erasure) propose() {
	next, reason := e.next, e.Reason
	if e.next, e.work = new(fsm.Erasure), 0; e.DryRun || e.err != nil {
		return
	}
	if e.Everything { // Millions of decisions would hide all others, and keep their keys for more than a year.
		reason = ""
	}
	result, err := e.k.submit(e.ctx, next.Command(e.Who, reason), propose.CallerOwner)
	if e.err = err; err == nil {
		_, e.err = fsm.RecordResult(onced.ID{}, result)
	}
}

// database returns the Redis database that the request's scope names. isValue is false for the scope of a record.
func (e *erasure) database() (database string, isValue bool) {
	return strings.CutPrefix(e.Scope, onced.MarkerScope)
}

// query selects a page of the request's tenants.
func (e *erasure) query(after onced.ID) store.ListQuery {
	return store.ListQuery{Tenant: e.Tenant, Service: e.OfService, Account: e.Account, IsAccounts: e.selectsTenant, After: after, Limit: erasePage}
}

func (e *erasure) count(tenant string, wasErased bool, counter *int64) {
	if *counter++; wasErased {
		e.result.Already++
	}
	if !slices.Contains(e.result.Tenants, tenant) {
		e.result.Tenants = append(e.result.Tenants, tenant)
	}
}

// records erases a page of rows.
func (e *erasure) records(after onced.ID) (onced.ID, error) {
	if _, isValue := e.database(); isValue {
		return onced.ID{}, nil
	}
	if e.Key != "" {
		id := onced.ID{Tenant: e.Tenant, Scope: e.Scope, Key: e.Key}
		row, err := e.k.table.Row(id)
		if err == nil {
			err = e.record(id, row)
		}
		return onced.ID{}, err
	}
	q := e.query(after)
	if q.LabelValue = e.LabelValue; !e.Everything {
		q.Match = func(row *fsm.Row) bool { return row.Labeled().HasLabel(e.Label, e.LabelValue) }
	}
	page, err := e.k.table.List(q)
	for _, r := range page.Rows {
		if err == nil {
			err = e.record(r.ID, r.Row)
		}
	}
	return page.Next, err
}

// record erases a row, which can be nil, and its steps.
func (e *erasure) record(id onced.ID, row *fsm.Row) error {
	if id.Scope == stored.InternalScope {
		e.internalRecord(id, row)
		return nil
	}
	ids, bytes := []onced.ID{id}, 0
	if row != nil {
		now := e.k.table.Meta().Clock
		isListed := row.StateAt(now) != onced.StateAbsent || len(row.AttemptsAt(now)) > 0
		isStep := id.Scope == onced.StepScope && e.Everything // It is erased with its operation, but may have lost that.
		if isListed && !isStep {
			if e.count(id.Tenant, row.IsErased(), &e.result.Records); row.IsOpen() {
				e.result.Open++
			}
		}
		if err := e.noteExternal(row); err != nil {
			return err
		}
		ids, bytes = append(ids, row.StepIDs(id)...), len(row.Response)
	}
	for _, stepID := range ids[1:] {
		step, err := e.k.table.Row(stepID)
		if step != nil {
			bytes, err = bytes+len(step.Response), e.noteExternal(step)
		}
		if err != nil {
			return err
		}
	}
	if row != nil && (!row.IsErased() || row.Phase == fsm.PhaseFree) {
		e.next.AddRecord(id)
		e.added(len(ids), bytes)
	}
	if e.Everything { // Its scans find the rest.
		return nil
	}
	return e.copiesOf(ids)
}

func (e *erasure) noteExternal(row *fsm.Row) error {
	if row.Phase != fsm.PhaseCompleted {
		return nil
	}
	response, err := fsm.DecodeResponse(row.Response)
	if err != nil {
		return err
	}
	if body, ok := response.External(); ok && !slices.Contains(e.result.External, body) {
		e.result.External = append(e.result.External, body)
	}
	return nil
}

// values erases a page of the values of the Redis port.
func (e *erasure) values(after onced.ID) (onced.ID, error) {
	q := e.query(after)
	if database, isValue := e.database(); isValue {
		q.Scope, q.Prefix, q.Exact = &database, unescapeKey(string(e.Key)), true
	} else if !e.Everything {
		return onced.ID{}, nil
	}
	type found struct {
		id    onced.ID
		bytes int
	}
	var values []found // A command cannot be proposed while the table is in use.
	now := e.k.table.Meta().Clock
	next, err := e.k.table.ScanValues(q, func(id onced.ID, v *fsm.Value) {
		if v.At(now) != nil {
			e.count(id.Tenant, v.Erased, &e.result.Values)
		}
		if !v.Erased {
			values = append(values, found{id, len(v.Data)})
		}
	})
	for _, v := range values {
		e.next.AddValue(v.id)
		e.added(1, v.bytes)
	}
	return next, err
}

// This part erases the copies of content that the table has outside of records and values.

// eraseCopies follows an import, which can have erased restored records and values. It is safe to repeat.
func (k *Calls) eraseCopies(ctx context.Context, items []admin.Item) error {
	items = slices.DeleteFunc(slices.Clone(items), func(i admin.Item) bool { return !i.Erased })
	if len(items) == 0 {
		return nil
	}
	ctx, cancel := k.node.WithRequestTimeout(ctx)
	defer cancel()
	if _, err := k.node.WaitForLeaderIndex(ctx); err != nil {
		return Unavailable(err)
	}
	e := &erasure{k: k, ctx: ctx, next: new(fsm.Erasure), imported: map[onced.ID]bool{}}
	if err := e.copiesOfItems(items); err != nil {
		k.node.Fail(err)
		return Unavailable(err)
	}
	if e.work > 0 {
		e.propose()
	}
	return e.err
}

func (e *erasure) copiesOfItems(items []admin.Item) (err error) {
	for _, item := range items {
		if item.Value != nil {
			e.Scope = onced.MarkerScope // for sessions
			continue
		}
		row, err := e.k.table.Row(item.ID)
		if err == nil && row.IsErased() {
			e.imported[item.ID], err = true, e.copiesOf(append([]onced.ID{item.ID}, row.StepIDs(item.ID)...))
		}
		if err != nil {
			return err
		}
	}
	for after, more := (onced.ID{}), true; more; more = after != (onced.ID{}) {
		if after, err = e.notes(after); err != nil {
			return err
		}
	}
	_, err = e.sessions(onced.ID{})
	return err
}

// copiesOf erases the decisions about an operation and its steps, and its redirects and the responses of its released attempts. The operation is
// the first ID.
func (e *erasure) copiesOf(ids []onced.ID) error {
	if e.DryRun {
		return nil
	}
	for _, id := range ids {
		q := store.ListQuery{Tenant: id.Tenant, Scope: &id.Scope, Prefix: string(id.Key), Exact: true, Limit: erasePage}
		for more := true; more; more = q.After != (onced.ID{}) {
			var err error
			if q.After, err = e.decisionPage(q); err != nil {
				return err
			}
		}
	}
	queries := []store.ListQuery{{LabelValue: stored.KeyDigest(ids[0])}}
	for _, prefix := range stored.ReleasedPrefixes(ids[0]) {
		queries = append(queries, store.ListQuery{Prefix: prefix})
	}
	for _, q := range queries {
		q.Tenant, q.Scope = ids[0].Tenant, new(stored.InternalScope)
		if err := e.k.table.ListAll(q, func(r store.ListRow) error { e.internalRecord(r.ID, r.Row); return nil }); err != nil {
			return err
		}
	}
	return nil
}

// internalRecord deletes an internal record if it is the copy of a response. The others are locks and notes, which the gateways
// need to prevent operations. row can be nil.
func (e *erasure) internalRecord(id onced.ID, row *fsm.Row) {
	if row != nil && row.Settled() && stored.IsResponse(id.Key) {
		e.next.AddRecord(id)
		e.added(1, len(row.Response))
	}
}

// decisions erases a page of the decisions of whole tenants, which includes those whose records are gone.
func (e *erasure) decisions(after onced.ID) (onced.ID, error) {
	if !e.Everything || e.DryRun {
		return onced.ID{}, nil
	}
	return e.decisionPage(e.query(after))
}

func (e *erasure) decisionPage(q store.ListQuery) (onced.ID, error) {
	var numbers []uint64
	var found []*admin.Decision
	next, err := e.k.table.ScanDecisions(q, func(number uint64, d *admin.Decision) {
		if d.Request != "" {
			numbers, found = append(numbers, number), append(found, d)
		}
	})
	for i, d := range found {
		e.next.AddDecision(numbers[i], d)
		e.added(1, 0)
	}
	return next, err
}

// notes erases a page of the notifier's notes and undelivered events. The refused payments come first, because events are made
// from them. They have no phase of their own, so that a cursor means the same to nodes of earlier releases.
func (e *erasure) notes(after onced.ID) (_ onced.ID, err error) {
	if after.Tenant != stored.NotificationTenant {
		if after, err = e.refusedPayments(after); err != nil || after != (onced.ID{}) {
			return after, err
		}
	}
	if e.DryRun {
		return onced.ID{}, nil
	}
	page, err := e.k.table.List(store.ListQuery{Tenant: stored.NotificationTenant, Scope: new(stored.InternalScope), After: after, Limit: erasePage})
	for _, r := range page.Rows {
		if err == nil && r.Row.Phase == fsm.PhaseCompleted {
			err = e.note(r.ID, r.Row)
		}
	}
	return page.Next, err
}

func (e *erasure) note(id onced.ID, row *fsm.Row) error {
	response, err := fsm.DecodeResponse(row.Response)
	if err != nil {
		return err
	}
	about, erased, ok := stored.EraseNotification(response.Body)
	if !ok {
		return nil
	}
	record, err := e.k.table.Row(about.ID)
	if err != nil {
		return err
	}
	selected, err := e.selectsPayment(about.ID, stored.NoteLabels(response.Headers), about.Order)
	if selected || record.IsErased() {
		e.next.AddNote(id, erased)
		e.added(1, len(erased))
	}
	return err
}

// selects reports whether the request selects a key with these labels, even if it has no record. s can be nil.
func (e *erasure) selects(id onced.ID, s *onced.Subject) bool {
	switch {
	case e.imported != nil:
		return e.imported[id]
	case !e.AllTenants && id.Tenant != e.Tenant, e.Account != "" && !e.tenants[id.Tenant], !stored.InService(id.Tenant, e.OfService):
		return false
	case e.LabelValue != "":
		return s.HasLabel(e.Label, e.LabelValue)
	}
	return e.Everything || id.Scope == e.Scope && id.Key == e.Key
}

// sessions erases the values that sessions of the Redis port have returned, such as by GETDEL. There are about as many such
// sessions as concurrent commands, so they have only one page.
func (e *erasure) sessions(onced.ID) (onced.ID, error) {
	if _, isValue := e.database(); e.DryRun || !isValue && !e.Everything {
		return onced.ID{}, nil
	}
	names, err := e.k.table.SessionsWithValues()
	for _, name := range names {
		e.next.AddSession(name)
		e.added(eraseWork/8, 0) // Its value can be large.
	}
	return onced.ID{}, err
}
