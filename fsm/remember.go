package fsm

import (
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// This file implements spec §3.21: which records are remembered, and which reserves that refuses.
//
// A record's memos are written when its ended row is deleted or replaced. The sweeper can lag, so whatever reads memos first
// retires the ended rows that could add to them.

func isOwnScope(scope string) bool { return strings.HasPrefix(scope, "onced:") }

// mayRemember reports whether a row has ended, and is remembered unless its response is a decline. r can be nil.
func (m Meta) mayRemember(id onced.ID, r *Row) bool {
	if r == nil || r.Phase != PhaseCompleted || m.Clock < r.ExpiresAt() {
		return false
	}
	if !stored.IsRemembered(duration(r.Retention), duration(r.Tombstone)) || isOwnScope(id.Scope) {
		return false
	}
	standing := r.extra().Standing
	return !standing.Declined && !standing.Allowed && !r.subject().HasOrder() && m.Memory.Keeps(dayOf(r.CompletedAt))
}

// lacksVerdict reports whether only the response of a completed row shows a decline. Other rows have Standing.Declined,
// so that their responses expire without being read.
func (m Meta) lacksVerdict(r *Row) bool {
	return r.subject() == nil && (r.Imported || r.CompletedAt <= m.Memory.Since)
}

// MemosOf returns the memos that a row leaves, or none if it has not ended. That of its key comes first. r can be nil, but
// must not be detached.
func (m Meta) MemosOf(id onced.ID, r *Row) ([]stored.Memo, error) {
	if !m.mayRemember(id, r) {
		return nil, nil
	}
	if m.lacksVerdict(r) {
		if response, err := DecodeResponse(r.Response); err != nil || response.Declines() {
			return nil, err
		}
	}
	key := stored.Memo{Day: dayOf(r.CompletedAt), Name: stored.KeyName(id)}
	if !r.AnyFingerprint {
		key.Value = stored.RequestHash(id, r.Fingerprint, r.Owner)
	}
	memos := []stored.Memo{key}
	for _, guard := range oncePerIDs(id.Tenant, r.subject()) {
		memos = append(memos, key.GuardMemo(guardName(guard), r.subject().OncePer.Label))
	}
	return memos, nil
}

// oncePerIDs returns the GuardID of a subject's once_per in its own tenant and, if it spans accounts, in all of them.
// Two guards count each other's records if they have one of these in common. s can be nil.
func oncePerIDs(tenant string, s *onced.Subject) []onced.ID {
	if s == nil || s.OncePer == (onced.Guard{}) {
		return nil
	}
	guard := GuardID(tenant, s, s.OncePer)
	own := guard
	own.Tenant = tenant
	return slices.Compact([]onced.ID{own, guard})
}

// guardName returns the name of the memos of a GuardID.
func guardName(guard onced.ID) string {
	key := string(guard.Key)
	return stored.GuardPrefix(key[:LabelPrefixBytes], guard.Tenant) + stored.GuardSuffix(key) + stored.ServiceSuffix(guard.Tenant)
}

// GuardSearch returns how the names of the memos for a query by value begin, and which of those memos it selects.
func GuardSearch(q admin.MemoryQuery) (prefix string, selects func(stored.Memo) bool) {
	subject := &onced.Subject{Labels: map[string]string{"": q.Value}}
	key := string(GuardID(q.Tenant, subject, onced.Guard{Name: q.Guard}).Key)
	label := key[:LabelPrefixBytes]
	copies := stored.GuardPrefix(label, allAccounts) // Each of these also has a memo in its own tenant.
	return stored.GuardPrefix(label, q.Tenant), func(m stored.Memo) bool {
		fitsGuard := q.Guard == "" || m.HasGuard(stored.GuardSuffix(key))
		fitsLabel := q.Label == "" || m.HasLabel(q.Label)
		return fitsGuard && fitsLabel && !strings.HasPrefix(m.Name, copies)
	}
}

// remember stores the memos of a row that is leaving the table. row can be nil.
func (x executor) remember(id onced.ID, row *Row) (err error) {
	if row == nil || row.Phase != PhaseCompleted { // This is the usual case, so it saves copying the metadata.
		return nil
	}
	meta := x.Meta()
	if !meta.mayRemember(id, row) {
		return nil
	}
	if row.Detached && meta.lacksVerdict(row) {
		if row, err = x.Attached(id, row); err != nil {
			return err
		}
	}
	memos, err := meta.MemosOf(id, row)
	if err != nil {
		return err
	}
	for _, memo := range memos {
		if _, err := x.addMemo(memo); err != nil {
			return err
		}
	}
	return nil
}

// retire deletes the rows that have ended and may leave memos, as the sweeper would.
func (x executor) retire(ids ...onced.ID) error {
	for _, id := range ids {
		row, err := x.Row(id)
		if err == nil && x.Meta().mayRemember(id, row) {
			err = x.put(id, row, nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// loadRetired is like load, but first retires the rows whose memos could refuse the request.
func (x executor) loadRetired(r *request) error {
	ids := []onced.ID{r.id}
	if s := r.guards.subject; s != nil && s.OncePer != (onced.Guard{}) {
		guard := r.guards.ids[0]
		for _, tenant := range []string{r.id.Tenant, accountsOf(r.id.Tenant)} {
			guard.Tenant = tenant
			g, err := x.readGuard(guard)
			if err != nil {
				return err
			}
			ids = append(ids, g.members...)
		}
	}
	if err := x.retire(ids...); err != nil {
		return err
	}
	return x.load(r)
}

// recall returns the memos with a name that are recent enough to refuse a request.
func (x reader) recall(r *request, name string) ([]stored.Memo, error) {
	memos, err := x.Memos(name)
	if r.TombstoneMs != 0 { // Its own periods replace the memory.
		isOver := func(m stored.Memo) bool { return int64(m.Day.Start())+r.RetentionMs+r.TombstoneMs <= x.now }
		memos = slices.DeleteFunc(memos, isOver)
	}
	return memos, err
}

// checkMemory refuses a request that is remembered, whichever other request has the key now.
func (x executor) checkMemory(r *request) (*Row, Outcome, error) {
	hasRecord := !r.isUnused() && r.row.mayHaveFingerprint(r.id, string(r.Fingerprint))
	if hasRecord || isOwnScope(r.id.Scope) || x.Meta().Memory.Total() == 0 {
		return nil, proceed, nil
	}
	memos, err := x.recall(r, stored.KeyName(r.id))
	for _, memo := range memos {
		if memo.IsRequest(stored.RequestHash(r.id, string(r.Fingerprint), r.Owner)) {
			return resultWithDay(memo.Day), OutcomeRemembered, err
		}
	}
	return nil, proceed, err
}

// mayHaveFingerprint is like hasFingerprint, but is also true for an imported row that has none yet.
func (r *Row) mayHaveFingerprint(id onced.ID, fingerprint string) bool {
	return r.AnyFingerprint || r.hasFingerprint(id, fingerprint)
}

// findRemembered returns the obstacle of a remembered operation that blocks the request's once_per, or the outcome proceed.
func (x reader) findRemembered(r *request, s *onced.Subject) (obstacle, error) {
	if x.Meta().Memory.Total() == 0 {
		return obstacle{}, nil
	}
	for _, guard := range oncePerIDs(r.id.Tenant, s) {
		memos, err := x.recall(r, guardName(guard))
		if err != nil {
			return obstacle{}, err
		}
		for _, memo := range memos {
			for _, key := range memo.KeyNames() {
				if _, blocks, err := x.Memo(memo.Day, key); blocks || err != nil {
					return obstacle{member{row: resultWithDay(memo.Day)}, s.OncePer, OutcomeGuardDone}, err
				}
			}
		}
	}
	return obstacle{}, nil
}

// forgetMemos deletes the memos of a key, and reports whether it had any.
func (x executor) forgetMemos(id onced.ID) (bool, error) {
	if err := x.retire(id); err != nil {
		return false, err
	}
	memos, err := x.Memos(stored.KeyName(id))
	if err != nil {
		return false, err
	}
	return x.deleteMemos(memos)
}

// forgetRemembered runs an operator's forget or allow for a key without a record.
func (x executor) forgetRemembered(id onced.ID, d *command.Decision) (*Row, Outcome, error) {
	if deleted, err := x.forgetMemos(id); !deleted || err != nil {
		return nil, OutcomeKeyNotFound, err
	}
	return nil, OutcomeDone, x.addDecision(d, &Row{})
}
