package keys

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/store"
)

const (
	// A node offers 100 operations of one name per second, so that a backlog overwhelms neither a service nor its providers.
	offersPerPeriod = 10
	offerPeriod     = 100 * time.Millisecond
	// After suspectCrashes, the operations of a name are resumed one at a time. One that kills its process would otherwise
	// take the same others with it each time, until all have stopped.
	suspectCrashes = 2
)

// dueResumes is like dueLookups, for named operations.
type dueResumes struct {
	mu     sync.Mutex
	stale  time.Time // when the next scan can begin
	queues map[lookupName]*resumeQueue
}

// resumeQueue has the due operations of one name, without their inputs.
type resumeQueue struct {
	rows      []store.ListRow
	periodEnd time.Time
	offers    int // in this period

	suspect     store.ListRow // the one that is next
	suspectRuns bool
}

// take removes the operations that the caller of r should resume now. It also returns when it should call again.
func (d *dueResumes) take(table *store.Table, r onced.QuestionsRequest) (taken []store.ListRow, after time.Duration, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !time.Now().Before(d.stale) {
		err = d.scan(table)
	}
	q := d.queues[lookupName{r.Name, r.Scope, r.Caller, ""}]
	if err != nil || q == nil {
		return nil, pollInterval, err
	}
	if now := time.Now(); !now.Before(q.periodEnd) {
		q.periodEnd, q.offers = now.Add(offerPeriod), 0
	}
	taken, kept, more := takeRows(q.rows, r, min(cmp.Or(r.Limit, defaultQuestions), offersPerPeriod-q.offers))
	q.rows, q.offers = kept, q.offers+len(taken)
	switch {
	case !more: // Polls are anonymous. At a fixed interval, one process would get all offers, even those that it has passed on.
		after = time.Millisecond + rand.N(pollInterval).Truncate(time.Millisecond)
	case q.offers == offersPerPeriod:
		after = max(time.Until(q.periodEnd), 0).Truncate(time.Millisecond) + time.Millisecond
	}
	return taken, after, nil
}

func (d *dueResumes) scan(table *store.Table) error {
	start, meta := time.Now(), table.Meta()
	queues := map[lookupName]*resumeQueue{}
	isNamed := func(r *fsm.Row) bool { return r.Extra != nil && r.Extra.Named != nil }
	err := table.ListAll(store.ListQuery{Open: true, Match: isNamed}, func(row store.ListRow) error {
		name := lookupName{row.Row.Extra.Named.Name, row.ID.Scope, row.Row.Extra.Named.Caller, ""}
		if queues[name] == nil {
			old := cmp.Or(d.queues[name], &resumeQueue{})
			queues[name] = &resumeQueue{periodEnd: old.periodEnd, offers: old.offers}
		}
		queues[name].add(row, meta)
		return nil
	})
	for _, q := range queues {
		if q.suspect.Row != nil && !q.suspectRuns {
			q.rows = append(q.rows, q.suspect)
		}
		q.keepMostUrgent()
	}
	d.queues, d.stale = queues, nextScan(start)
	return err
}

func (q *resumeQueue) add(row store.ListRow, meta fsm.Meta) {
	r := row.Row
	isSuspect := r.Crashes(meta.Clock) >= suspectCrashes
	if !meta.LookupDue(r) {
		q.suspectRuns = q.suspectRuns || isSuspect && meta.Clock < max(r.LeaseUntil, r.Extra.Asked.Until)
		return
	}
	named := *r.Extra.Named
	named.Input = ""
	row.Row = &fsm.Row{Token: r.Token, LeaseUntil: r.LeaseUntil, Extra: &fsm.Extra{Named: &named}}
	if !isSuspect {
		q.rows = append(q.rows, row)
	} else if q.suspect.Row == nil || byUrgency(row, q.suspect) < 0 {
		q.suspect = row
	}
	if len(q.rows) >= 2*maxDueLookups {
		q.keepMostUrgent()
	}
}

func (q *resumeQueue) keepMostUrgent() {
	slices.SortStableFunc(q.rows, byUrgency)
	q.rows = q.rows[:min(len(q.rows), maxDueLookups)]
}

// byUrgency sorts operations with a waiting caller first, and operations that were passed on last. Within each group, the
// longest wait comes first.
func byUrgency(a, b store.ListRow) int {
	rank := func(n *fsm.Named) int {
		switch {
		case n.Wanted:
			return 0
		case n.PassedAt == 0:
			return 1
		}
		return 2
	}
	return cmp.Or(rank(a.Row.Extra.Named)-rank(b.Row.Extra.Named), cmp.Compare(a.Row.LeaseUntil, b.Row.LeaseUntil))
}
