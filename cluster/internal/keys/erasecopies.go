package keys

import (
	"context"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/store"
)

// This file erases the copies of content that the table has outside of records and values.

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
	if !page.More {
		page.Next = onced.ID{}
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
	case !e.AllTenants && id.Tenant != e.Tenant, e.Account != "" && !e.tenants[id.Tenant]:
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
