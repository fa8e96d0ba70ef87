package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// This file stores the decisions of operators.

// txDecision is a decision in the transaction. nil deletes it.
type txDecision struct {
	item     fsm.DueItem
	decision *admin.Decision
}

// PutDecision implements fsm.Tx.
func (tx *Tx) PutDecision(item fsm.DueItem, d *admin.Decision) {
	tx.decisions = append(tx.decisions, txDecision{item, d})
}

func (w *batchWriter) putDecision(d txDecision) {
	number := d.item.Decision
	if d.decision == nil {
		w.delete(decisionKey(w.key[:0], number))
		w.delete(decisionByIDKey(w.key[:0], d.item.ID, number))
		w.moveDue(d.item, d.item.At, 0)
		return
	}
	w.val = fsm.AppendDecision(w.val[:0], d.decision)
	w.set(decisionKey(w.key[:0], number), w.val)
	w.set(decisionByIDKey(w.key[:0], d.item.ID, number), w.val)
	w.moveDue(d.item, 0, d.item.At)
}

// DecisionQuery selects decisions.
type DecisionQuery struct {
	Tenant  string    // "" for all tenants
	Service string    // see ListQuery
	ID      *onced.ID // only the decisions about this key; nil for all keys
	Before  uint64    // the Next of the previous page; 0 for the first page
	// After is a fencing token. It selects the later decisions, whose numbers come from the same sequence.
	After onced.Token
	Limit int
}

// DecisionPage is one page of decisions, newest first.
type DecisionPage struct {
	Decisions []admin.Decision
	Next      uint64 // the Before of the next page; 0 if there is none
}

// maxDecisionWork is the number of decisions that are read for one page. It only matters if other
// tenants have very many.
const maxDecisionWork = 100_000

// Decisions returns a page of decisions.
func (t *Table) Decisions(q DecisionQuery) (page DecisionPage, err error) {
	err = t.use(func(d *db) (err error) {
		page, err = d.decisions(q)
		return err
	})
	if err != nil {
		return DecisionPage{}, fmt.Errorf("listing decisions: %w", err)
	}
	return page, nil
}

func (d *db) decisions(q DecisionQuery) (page DecisionPage, err error) {
	keyOf := func(number uint64) []byte {
		if q.ID != nil {
			return decisionByIDKey(nil, *q.ID, number)
		}
		return decisionKey(nil, number)
	}
	if q.Before == 0 {
		q.Before = math.MaxUint64
	}
	iter, err := d.NewIter(&pebble.IterOptions{LowerBound: keyOf(uint64(q.After)), UpperBound: keyOf(q.Before)})
	if err != nil {
		return page, err
	}
	defer func() { err = errors.Join(err, iter.Close()) }()
	var number uint64
	for ok, work := iter.Last(), 0; ok; ok, work = iter.Prev(), work+1 {
		if len(page.Decisions) >= q.Limit || work >= maxDecisionWork {
			page.Next = number
			return page, nil
		}
		number = binary.BigEndian.Uint64(iter.Key()[len(iter.Key())-8:])
		value, err := iter.ValueAndErr()
		if err != nil {
			return page, err
		}
		decision, err := fsm.DecodeDecision(value)
		if err != nil {
			return page, err
		}
		if (q.Tenant == "" || decision.Tenant == q.Tenant) && stored.InService(decision.Tenant, q.Service) {
			page.Decisions = append(page.Decisions, *decision)
		}
	}
	return page, iter.Error()
}
