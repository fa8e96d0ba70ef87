package fsmtest

import (
	"cmp"
	"context"
	"crypto/rand"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
)

var _ onced.Lookups = (*Keeper)(nil)

// Questions implements onced.Lookups.
func (k *Keeper) Questions(ctx context.Context, r onced.QuestionsRequest) (onced.QuestionsResult, error) {
	_, _, err := k.apply(ctx, &command.Command{Kind: &command.Command_Tick{Tick: &command.Tick{}}})
	if err := cmp.Or(r.Validate(), err); err != nil {
		return onced.QuestionsResult{}, err
	}
	k.mu.Lock()
	table := k.table.Clone()
	k.mu.Unlock()
	granted := onced.QuestionsResult{PollAfter: time.Second}
	isDue := table.meta.LookupDue
	if r.Order != "" {
		isDue = table.meta.OrderLookupDue
	}
	submit := func(c *command.Command) (fsm.Result, error) {
		result, _, err := k.apply(ctx, c)
		return result, err
	}
	for _, id := range table.IDs() {
		row := table.rows[id]
		if !isDue(row) || !fsm.AsksFor(r, id, row) || len(granted.Questions) == cmp.Or(r.Limit, 8) {
			continue
		}
		if q, _ := fsm.Ask(r, id, row, rand.Text(), submit); q != nil {
			granted.Questions = append(granted.Questions, *q)
		}
	}
	return granted, nil
}

// Answer implements onced.Lookups.
func (k *Keeper) Answer(ctx context.Context, r onced.AnswerRequest) (onced.Record, error) {
	return k.write(ctx, r.ID, r.Validate(), fsm.AnswerCommand(r))
}

// KeyHistory is like admin.History's, but has only attempts and steps.
func (k *Keeper) KeyHistory(_ context.Context, id onced.ID) (admin.KeyHistory, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	meta := k.table.meta
	meta.Clock = max(int64(k.now()), meta.Clock)
	return fsm.HistoryOf(id, meta, k.table.Row)
}
