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
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/store"
)

// An erasure has phases, and each call runs one page of one of them. The node searches its own table, and proposes commands
// that name what it has found. The records come first, because the later phases remove copies of their content, and an
// erased record gets no new ones.

const (
	erasePage = 500 // rows, values, or decisions that one call reads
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
	e := &erasure{EraseRequest: r, k: k, ctx: ctx, next: new(fsm.Erasure)}
	if r.Account != "" {
		e.tenants, err = k.tenantsOf(r.Account)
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
	return store.ListQuery{Tenant: e.Tenant, Account: e.Account, IsAccounts: e.selectsTenant, After: after, Limit: erasePage}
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
	if !page.More {
		page.Next = onced.ID{}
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
		state := row.StateAt(e.k.table.Meta().Clock)
		isStep := id.Scope == onced.StepScope && e.Everything // It is erased with its operation, but may have lost that.
		if state != onced.StateAbsent && !isStep {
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
