package keys

import (
	"cmp"
	"context"
	"crypto/rand"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/store"
)

var _ onced.Lookups = (*Calls)(nil)

const (
	pollInterval     = time.Second
	defaultQuestions = 8
	// maxDueLookups limits the records of one lookup that a scan keeps. The next scan finds the others.
	maxDueLookups = 1000
)

// Answer implements onced.Lookups.
func (k *Calls) Answer(ctx context.Context, r onced.AnswerRequest) (onced.Record, error) {
	if err := r.Validate(); err != nil {
		return onced.Record{}, err
	}
	record, err := k.submitForRecord(ctx, r.ID, fsm.AnswerCommand(r))
	if record.State == onced.StateUnknown && r.Reason != "" {
		k.log.Warn("a lookup did not settle the outcome", "tenant", r.Tenant, "key_digest", r.Digest(), "route", record.Route, "reason", r.Reason)
	}
	return record, err
}

// Questions implements onced.Lookups. This node's table only suggests the records. The log decides who gets a question.
func (k *Calls) Questions(ctx context.Context, r onced.QuestionsRequest) (onced.QuestionsResult, error) {
	if err := r.Validate(); err != nil {
		return onced.QuestionsResult{}, err
	}
	if err := k.node.Ready(); err != nil { // Its table may be old, and the caller would never try another node.
		return onced.QuestionsResult{}, Unavailable(err)
	}
	take := k.dueLookups.take
	switch {
	case r.Key != "":
		take = takeAttempt
	case r.Operations:
		take = k.dueResumes.take
	}
	due, after, err := take(k.table, r)
	if err != nil {
		return onced.QuestionsResult{}, Unavailable(err)
	}
	submit := func(c *command.Command) (fsm.Result, error) { return k.submit(ctx, c, propose.CallerOwner) }
	questions, errs := make([]*onced.Question, len(due)), make([]error, len(due))
	var asking sync.WaitGroup
	for i, d := range due {
		asking.Go(func() { questions[i], errs[i] = fsm.Ask(r, d.ID, d.Row, rand.Text(), submit) })
	}
	asking.Wait()
	granted := onced.QuestionsResult{PollAfter: after}
	for _, q := range questions {
		if q != nil {
			granted.Questions = append(granted.Questions, *q)
		}
	}
	if len(granted.Questions) == 0 {
		err = cmp.Or(errs...)
	}
	return granted, err
}

// takeAttempt is like dueLookups.take for the attempt that a gateway has named. Only the log knows the exact time.
func takeAttempt(table *store.Table, r onced.QuestionsRequest) ([]store.ListRow, time.Duration, error) {
	id := onced.ID{Tenant: r.Tenant, Scope: r.Scope, Key: r.Key}
	row, err := table.Row(id)
	if row == nil || !fsm.AsksFor(r, id, row) || table.Meta().FeatureLevel() < admin.ServiceLevel {
		return nil, pollInterval, err
	}
	return []store.ListRow{{ID: id, Row: row}}, pollInterval, nil
}

// dueLookups shares one scan of the open records among all services that poll.
type dueLookups struct {
	mu    sync.Mutex
	stale time.Time // when the next scan can begin
	rows  map[lookupName][]store.ListRow
}

type lookupName struct{ name, scope, caller, order string }

// take removes the records that the caller of r should look up now. It also returns when it should call again.
func (d *dueLookups) take(table *store.Table, r onced.QuestionsRequest) (taken []store.ListRow, after time.Duration, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !time.Now().Before(d.stale) {
		if err := d.scan(table); err != nil {
			return nil, 0, err
		}
	}
	name := lookupName{r.Name, r.Scope, r.Caller, ""}
	if r.Order != "" {
		name.scope, name.order = "", r.Order
	}
	taken, kept, more := takeRows(d.rows[name], r, cmp.Or(r.Limit, defaultQuestions))
	if len(taken) > 0 {
		d.rows[name] = kept
	}
	if !more {
		after = pollInterval
	}
	return taken, after, nil
}

// takeRows separates up to limit rows that the caller of r may get. It also reports whether there are more of them.
func takeRows(rows []store.ListRow, r onced.QuestionsRequest, limit int) (taken, kept []store.ListRow, more bool) {
	for _, row := range rows {
		mine := fsm.AsksFor(r, row.ID, row.Row)
		if mine && len(taken) < limit {
			taken = append(taken, row)
		} else {
			kept, more = append(kept, row), more || mine
		}
	}
	return taken, kept, more
}

func (d *dueLookups) scan(table *store.Table) error {
	start, meta := time.Now(), table.Meta()
	d.rows = map[lookupName][]store.ListRow{}
	add := func(name lookupName, row store.ListRow) {
		if len(d.rows[name]) < maxDueLookups {
			d.rows[name] = append(d.rows[name], row)
		}
	}
	hasExtra := func(r *fsm.Row) bool { return r.Extra != nil }
	err := table.ListAll(store.ListQuery{Open: true, Match: hasExtra}, func(row store.ListRow) error {
		e := row.Row.Extra
		if l := e.OrderLookup; l != nil && meta.OrderLookupDue(row.Row) {
			add(lookupName{l.Name, "", l.Caller, e.Subject.Pays.Name}, row)
		}
		if l := e.Lookup; l != nil && meta.LookupDue(row.Row) {
			add(lookupName{l.Name, row.ID.Scope, l.Caller, ""}, row)
		}
		return nil
	})
	d.stale = nextScan(start)
	return err
}

// nextScan returns the time of the scan after one that has just ended. Even with millions of records, the scans use at most 5
// percent of one CPU.
func nextScan(start time.Time) time.Time {
	return time.Now().Add(max(pollInterval/2, 20*time.Since(start)))
}

// awaitedLookup is like awaited for an unknown record that the caller's lookup can settle before end. The reserve is not repeated
// regularly until then, because callers answer only a few questions.
func (k *Calls) awaitedLookup(r onced.ReserveRequest, err error, end onced.Instant) *onced.Record {
	if onced.CodeOf(err) != onced.CodeOutcomeUnknown || r.Lookup == nil || r.Step != nil {
		return nil
	}
	refusal := onced.AsProblem(err)
	if refusal.Record == nil || refusal.Advice() != onced.RetrySameKey {
		return nil
	}
	due := protect.MayRunUntil(*refusal.Record).Add(time.Second) // Even an answer that was just too early causes a pause.
	if due <= onced.Instant(k.wall()) || due > end {
		return nil
	}
	return &onced.Record{LeaseExpiresAt: due}
}
