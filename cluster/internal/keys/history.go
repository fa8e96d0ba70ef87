package keys

import (
	"context"
	"fmt"
	"strconv"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/store"
)

var _ admin.History = (*Calls)(nil)

// KeyHistory implements admin.History.
func (k *Calls) KeyHistory(ctx context.Context, id onced.ID) (admin.KeyHistory, error) {
	page, err := k.decisions(ctx, store.DecisionQuery{ID: &id, Limit: onced.DefaultListLimit})
	if err != nil {
		return admin.KeyHistory{}, err
	}
	history, err := fsm.HistoryOf(id, k.table.Meta(), k.table.Row)
	if err == nil {
		history.Remembered, err = k.rememberedDays(id)
	}
	if err == nil {
		history.Facts, err = fsm.FactsOf(id, factsView{table: k.table})
	}
	if err != nil {
		return admin.KeyHistory{}, Unavailable(err)
	}
	history.MayRunUntil = protect.MayRunUntil(history.Record)
	history.Replays, history.Decisions = k.countReplays(ctx, id), page.Decisions
	return history, nil
}

// factsView adapts the table to fsm.View. It implements only the methods that fsm.FactsOf calls.
type factsView struct {
	fsm.View
	table *store.Table
}

func (v factsView) Row(id onced.ID) (*fsm.Row, error) { return v.table.Row(id) }
func (v factsView) Meta() fsm.Meta                    { return v.table.Meta() }

func (v factsView) Memos(name string) ([]stored.Memo, error) {
	return v.table.FindMemos(name, int(stored.RememberedDays)+1)
}

func (v factsView) Memo(day stored.Day, name string) (string, bool, error) {
	memo, exists, err := v.table.Memo(day, name)
	return memo.Value, exists, err
}

// ListDecisions implements admin.History.
func (k *Calls) ListDecisions(ctx context.Context, r admin.ListDecisionsRequest) (admin.ListDecisionsResult, error) {
	limit, err := checkPage(r.Tenant, r.AllTenants, r.Limit)
	if err != nil {
		return admin.ListDecisionsResult{}, err
	}
	query := store.DecisionQuery{Tenant: r.Tenant, Service: r.OfService, Limit: limit}
	if r.Cursor != "" {
		if query.Before, err = strconv.ParseUint(r.Cursor, 10, 64); err != nil || query.Before == 0 {
			return admin.ListDecisionsResult{}, invalidCursor(r.Cursor)
		}
	}
	page, err := k.decisions(ctx, query)
	if err != nil {
		return admin.ListDecisionsResult{}, err
	}
	result := admin.ListDecisionsResult{Decisions: page.Decisions}
	if page.Next != 0 {
		result.NextCursor = strconv.FormatUint(page.Next, 10)
	}
	return result, nil
}

func (k *Calls) decisions(ctx context.Context, q store.DecisionQuery) (store.DecisionPage, error) {
	ctx, cancel := k.node.WithRequestTimeout(ctx)
	defer cancel()
	if _, err := k.node.WaitForLeaderIndex(ctx); err != nil {
		return store.DecisionPage{}, Unavailable(fmt.Errorf("listing decisions: %w", err))
	}
	page, err := k.table.Decisions(q)
	if err != nil {
		k.node.Fail(err)
		return store.DecisionPage{}, Unavailable(err)
	}
	return page, nil
}
