package server

import (
	"context"
	"hash/maphash"
	"sync/atomic"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
)

// gatedKeeper lets a standalone gateway refuse the excess of an overload without calling a node, which would cost nearly as
// much as serving it. Without a table, it takes a key for new unless it has seen the key recently.
type gatedKeeper struct {
	onced.Keeper
	gate *intake.Gate
	seen [1 << 18]atomic.Uint64 // hashes of keys, which displace each other
}

var seenSeed = maphash.MakeSeed()

// place returns where a key is remembered, and as what.
func (k *gatedKeeper) place(id onced.ID) (*atomic.Uint64, uint64) {
	hash := maphash.Comparable(seenSeed, id)
	return &k.seen[hash%uint64(len(k.seen))], hash
}

// Reserve implements onced.Keeper. The first reserve of a key does not wait for a running operation, so that it measures only
// the cluster, and can join a batch. If the key is busy, the gateway's admission waits instead.
func (k *gatedKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (result onced.ReserveResult, err error) {
	place, hash := k.place(r.ID)
	if place.Load() == hash || !intake.Begins(r) {
		return k.Keeper.Reserve(ctx, r)
	}
	r.Wait = 0
	err = intake.Overloaded()
	k.gate.Pass(func() bool {
		result, err = k.Keeper.Reserve(ctx, r)
		return err == nil && !result.Replayed
	})
	if onced.CodeOf(err) != onced.CodeUnavailable {
		place.Store(hash)
	}
	return result, err
}

// Get implements onced.Keeper. A gateway reads an operation's record stale only to see whether it can replay a request that it
// would otherwise refuse. That must not take the cluster's time from the requests that were admitted.
func (k *gatedKeeper) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	place, hash := k.place(r.ID)
	if r.Stale && r.Scope != onced.InternalScope && place.Load() != hash && k.gate.IsCrowded() {
		return onced.Record{}, intake.Overloaded()
	}
	return k.Keeper.Get(ctx, r)
}
