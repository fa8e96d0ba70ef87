package keys

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"math"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

// List implements onced.Keeper.
func (k *Calls) List(ctx context.Context, r onced.ListRequest) (onced.ListResult, error) {
	return k.list(ctx, r, store.ListQuery{})
}

// list returns a page of records or of the markers of values. It uses only Markers and NextKey of kind.
func (k *Calls) list(ctx context.Context, r onced.ListRequest, kind store.ListQuery) (onced.ListResult, error) {
	markers := kind.Markers
	limit, err := checkPage(r.Tenant, r.AllTenants, r.Limit)
	if err != nil {
		return onced.ListResult{}, err
	}
	if err := r.ValidateLabel(); err != nil {
		return onced.ListResult{}, err
	}
	after, err := parseCursor(r, markers)
	if err != nil {
		return onced.ListResult{}, err
	}
	if r.Cursor == "" { // The rows of orders precede all tenants, and no cursor can name them.
		after = onced.ID{Tenant: fsm.OrderID("", &onced.Subject{}).Tenant, Scope: "\xff"}
	}
	ctx, cancel := k.node.WithRequestTimeout(ctx)
	defer cancel()
	if _, err := k.node.WaitForLeaderIndex(ctx); err != nil {
		return onced.ListResult{}, Unavailable(fmt.Errorf("listing: %w", err))
	}
	now := k.table.Meta().Clock
	query := store.ListQuery{
		Service: r.OfService,
		Tenant:  r.Tenant, Scope: r.Scope, Prefix: r.Prefix, Exact: r.Exact, After: after, Limit: limit, LabelValue: r.LabelValue, Account: r.Account,
		Open: r.State == onced.StateInProgress || r.State == onced.StateUnknown || r.Unfinished, Markers: markers, NextKey: kind.NextKey,
		Unconfirmed: r.Unconfirmed,
		Match: func(row *fsm.Row) bool {
			state := row.StateAt(now)
			if r.LabelValue != "" && !row.Extra.Subject.HasLabel(r.Label, r.LabelValue) {
				return false
			}
			if state == onced.StateAbsent { // Someone who asks for one key also needs its attempts that may have run.
				isWanted := kind.NextKey != nil || r.Digest != "" || r.Released
				return isWanted && r.State == onced.StateAbsent && !r.Unfinished && len(row.AttemptsAt(now)) > 0
			}
			return (r.State == onced.StateAbsent || r.State == state) && (!r.Unfinished || row.Unfinished(now))
		},
	}
	if r.Account != "" {
		if query.IsAccounts, err = k.listedFor(r.Account, r.OfService); err != nil {
			k.node.Fail(err)
			return onced.ListResult{}, Unavailable(err)
		}
	}
	if r.Digest != "" {
		query.MatchID = func(id onced.ID) bool {
			if markers {
				id = MarkerID(id)
			}
			return id.Digest() == r.Digest
		}
	}
	// Most lists need only one page of the table. The others start again in their turn, so they hold nothing until then.
	result, isComplete, err := k.fill(ctx, query, now, 1)
	if err == nil && !isComplete {
		end, busy := k.table.TakeTurn(ctx)
		if busy != nil {
			return onced.ListResult{}, Unavailable(busy)
		}
		defer end()
		result, _, err = k.fill(ctx, query, now, math.MaxInt)
	}
	if err != nil {
		k.node.Fail(err)
		return onced.ListResult{}, Unavailable(err)
	}
	if r.LabelValue != "" {
		admin.MarkRepeats(result.Records, r.LabelValue)
	}
	return result, nil
}

// A list ends with a cursor at either of these limits. The second one is high, because gateways read only the first page
// of their notes, whose responses can be large.
const (
	maxListBytes = 2 << 20  // of its rows without their responses, which limits the memory
	maxListRead  = 64 << 20 // of all rows that it has read, so that it ends before its caller gives up
)

// fill reads pages of the table until the list is full, or its time is over. If that takes more than maxPages, it
// returns nothing.
func (k *Calls) fill(ctx context.Context, q store.ListQuery, now int64, maxPages int) (
	_ onced.ListResult, isComplete bool, _ error,
) {
	records, size, read := []onced.Record{}, 0, 0
	for range maxPages {
		page, err := k.table.List(q)
		if err != nil {
			return onced.ListResult{}, false, err
		}
		for _, row := range page.Rows {
			record, err := k.listed(row, now)
			if err != nil {
				return onced.ListResult{}, false, err
			}
			records = append(records, record)
			size += row.Row.Size()
		}
		read += page.Read
		q.After, q.Limit = page.Next, q.Limit-len(page.Rows)
		// Only one record of each service can have the digest.
		hasDigest := q.MatchID != nil && len(records) >= len(k.table.Services(q.Service))
		switch {
		case !page.More, hasDigest:
			return onced.ListResult{Records: records}, true, nil
		case q.Limit == 0, size >= maxListBytes, read >= maxListRead, ctx.Err() != nil:
			return onced.ListResult{Records: records, NextCursor: encodeCursor(page.Next)}, true, nil
		}
	}
	return onced.ListResult{}, false, nil
}

func (k *Calls) listed(row store.ListRow, now int64) (onced.Record, error) {
	shown, err := k.table.Meta().Shown(row.ID, row.Row, k.table.Row)
	if err != nil {
		return onced.Record{}, err
	}
	record, _, err := fsm.ListedRecord(row.ID, shown, now)
	return record, err
}

// checkPage returns the limit of a page of a list.
func checkPage(tenant string, allTenants bool, limit int) (int, error) {
	switch {
	case allTenants != (tenant == ""):
		return 0, onced.Problemf(onced.CodeInvalidRequest, "expected either a tenant or all tenants")
	case limit < 0 || limit > onced.MaxListLimit:
		return 0, onced.Problemf(onced.CodeInvalidRequest, "limit is %d: expected 1 to %d", limit, onced.MaxListLimit)
	}
	return cmp.Or(limit, onced.DefaultListLimit), nil
}

// cursorVersion is the first byte of every cursor.
const cursorVersion = "2"

// encodeCursor returns the cursor for the records after id.
func encodeCursor(id onced.ID) string {
	return base64.RawURLEncoding.EncodeToString([]byte(cursorVersion + id.Tenant + "\x00" + id.Scope + "\x00" + string(id.Key)))
}

// parseCursor returns the ID of the last record before the page. With markers, its key can contain any byte.
func parseCursor(r onced.ListRequest, markers bool) (onced.ID, error) {
	if r.Cursor == "" {
		return onced.ID{}, nil
	}
	b, err := base64.RawURLEncoding.DecodeString(r.Cursor)
	rest, versionOK := strings.CutPrefix(string(b), cursorVersion)
	parts := strings.SplitN(rest, "\x00", 3)
	if err == nil && versionOK && len(parts) == 3 && (r.AllTenants || parts[0] == r.Tenant) {
		id := onced.ID{Tenant: parts[0], Scope: parts[1], Key: onced.Key(parts[2])}
		if _, err := onced.KeyFromPath(parts[2]); (err == nil || markers) && onced.CheckScope(id.Scope) == nil && onced.CheckFullTenant(id.Tenant) == nil {
			return id, nil
		}
	}
	return onced.ID{}, invalidCursor(r.Cursor)
}

func invalidCursor(cursor string) error {
	return onced.Problemf(onced.CodeInvalidRequest, "invalid cursor %.80q: expected the next_cursor of the previous page, or none", cursor)
}
