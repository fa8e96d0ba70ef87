package keys

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// This file shows operators what the cluster remembers after the end of records (spec §3.21).

var _ admin.Memory = (*Calls)(nil)

// rememberedDays returns the days on which a key is remembered, the oldest first.
func (k *Calls) rememberedDays(id onced.ID) (days []stored.Day, _ error) {
	row, err := k.table.Row(id) // before the memos, in case the sweeper is turning it into one
	if err != nil {
		return nil, err
	}
	unswept, err := k.table.Meta().MemosOf(id, row)
	if err != nil {
		return nil, err
	}
	memos, err := k.table.FindMemos(stored.KeyName(id), stored.RememberedDays+1)
	for _, m := range slices.Concat(memos, unswept) {
		days = append(days, m.Day)
	}
	slices.Sort(days)
	return slices.Compact(days), err
}

// tokenToChange returns the token of the record that an operator's forget or allow applies to. It is 0 for a key that is
// only remembered.
func (k *Calls) tokenToChange(ctx context.Context, id onced.ID) (onced.Token, error) {
	found, missing := k.Get(ctx, onced.GetRequest{ID: id})
	if onced.CodeOf(missing) != onced.CodeKeyNotFound {
		return found.Token, missing
	}
	days, err := k.rememberedDays(id)
	if err != nil {
		return 0, Unavailable(err)
	}
	if len(days) == 0 {
		return 0, missing
	}
	return 0, nil
}

// FindRemembered implements admin.Memory.
func (k *Calls) FindRemembered(ctx context.Context, q admin.MemoryQuery) ([]admin.RememberedOperation, error) {
	operations, _, err := k.findRemembered(ctx, q)
	return operations, err
}

// findRemembered also returns the memos of the keys that block a value.
func (k *Calls) findRemembered(ctx context.Context, q admin.MemoryQuery) (_ []admin.RememberedOperation, blocking []stored.Memo, _ error) {
	if err := q.Validate(); err != nil {
		return nil, nil, err
	}
	ctx, cancel := k.node.WithRequestTimeout(ctx)
	defer cancel()
	if _, err := k.node.WaitForLeaderIndex(ctx); err != nil {
		return nil, nil, Unavailable(fmt.Errorf("reading: %w", err))
	}
	if q.ID == "" {
		return k.findRememberedGuards(q)
	}
	operations := []admin.RememberedOperation{}
	for _, key := range stored.KeysOfID(q.ID) {
		memos, err := k.findMemos(stored.KeyPrefix(key, q.Tenant), q)
		if err != nil {
			return nil, nil, err
		}
		for _, m := range memos {
			operations = append(operations, admin.RememberedOperation{CompletedOn: m.Day, Key: key, Blocks: true})
		}
	}
	return operations, nil, nil
}

func (k *Calls) findRememberedGuards(q admin.MemoryQuery) (_ []admin.RememberedOperation, blocking []stored.Memo, _ error) {
	prefix, selects := fsm.GuardSearch(q)
	guards, err := k.findMemos(prefix, q)
	if err != nil {
		return nil, nil, err
	}
	operations := []admin.RememberedOperation{}
	for _, guard := range guards {
		if !selects(guard) {
			continue
		}
		for _, name := range guard.KeyNames() {
			key, blocks, err := k.table.Memo(guard.Day, name)
			if err != nil {
				return nil, nil, Unavailable(err)
			}
			if blocks {
				blocking = append(blocking, key)
			}
			digest := hex.EncodeToString([]byte(guard.Name))
			operations = append(operations, admin.RememberedOperation{CompletedOn: guard.Day, GuardDigest: digest, Blocks: blocks})
		}
	}
	return operations, blocking, nil
}

// findMemos returns the memos of the query's service whose names begin with a prefix, or a problem.
func (k *Calls) findMemos(prefix string, q admin.MemoryQuery) ([]stored.Memo, error) {
	memos, err := k.table.FindMemos(prefix, onced.MaxListLimit+1)
	if err != nil {
		return nil, Unavailable(err)
	}
	if len(memos) > onced.MaxListLimit {
		return nil, onced.Problemf(onced.CodeInvalidRequest, "more than %d remembered operations match; name a tenant", onced.MaxListLimit)
	}
	if q.Tenant != "" {
		q.OfService = stored.ServiceName(q.Tenant)
	}
	return slices.DeleteFunc(memos, func(m stored.Memo) bool { return !m.InService(q.OfService) }), nil
}

// AllowRemembered implements admin.Memory.
func (k *Calls) AllowRemembered(ctx context.Context, q admin.MemoryQuery, who, reason string) ([]admin.RememberedOperation, error) {
	if err := (onced.AllowRequest{ID: admin.MemoID(stored.Memo{}), Who: who, Reason: reason}).Validate(); err != nil {
		return nil, err
	}
	operations, blocking, err := k.findRemembered(ctx, q)
	if err != nil {
		return nil, err
	}
	// Those that no longer block count too. Otherwise, repeating the call for a shipment would allow a refund.
	if admin.CountGuards(operations) > 1 {
		return nil, onced.Problemf(onced.CodeInvalidRequest,
			"several guards or tenants have this value; name the tenant and the guard; nothing was changed")
	}
	operations = slices.DeleteFunc(operations, func(o admin.RememberedOperation) bool { return !o.Blocks })
	if len(blocking) == 0 {
		return operations, nil
	}
	tenant := cmp.Or(q.Tenant, onced.FullTenant(q.OfService, admin.MemoScope)) // for the decision, which must belong to the service
	result, err := k.submit(ctx, fsm.AllowMemosCommand(blocking, tenant, who, reason), propose.CallerOwner)
	if err == nil {
		_, err = fsm.RecordResult(onced.ID{}, result)
	}
	return operations, err
}
