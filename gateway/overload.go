package gateway

import (
	"context"
	"hash/maphash"
	"sync/atomic"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
)

// gatedKeeper measures how long new keys wait for the cluster, so that the gateway can refuse the excess of an overload.
//
// Identifying a request and asking a node would take the time that the admitted requests need. So a key counts as new unless this
// gateway has seen it recently, with any account.
type gatedKeeper struct {
	onced.Keeper
	gate intake.Gate
	seen [1 << 17]atomic.Uint32 // hashes of keys, which displace each other

	reads atomic.Int64 // in flight, for requests without a slot
}

// gateFloor is enough keys to fill batches.
const gateFloor = 64

// maxReads limits how many unseen keys of full routes are read at once, only to find out whether they are replays.
const maxReads = 32

var seenSeed = maphash.MakeSeed()

// place returns where a key is remembered, and as what.
func (k *gatedKeeper) place(key onced.Key) (*atomic.Uint32, uint32) {
	hash := maphash.Comparable(seenSeed, key)
	return &k.seen[hash%uint64(len(k.seen))], uint32(hash >> 32)
}

func (k *gatedKeeper) hasSeen(key onced.Key) bool {
	place, hash := k.place(key)
	return place.Load() == hash
}

// Reserve implements onced.Keeper. The first reserve of a key does not wait for a running operation, so that it measures only
// the cluster, and can join a batch. If the key is busy, the admission waits instead.
func (k *gatedKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	place, hash := k.place(r.Key)
	if place.Load() == hash {
		return k.Keeper.Reserve(ctx, r)
	}
	r.Wait = 0
	entered := k.gate.Enter()
	result, err := k.Keeper.Reserve(ctx, r)
	k.gate.Leave(entered, err == nil && !result.Replayed)
	if onced.CodeOf(err) != onced.CodeUnavailable {
		place.Store(hash)
	}
	return result, err
}

// checkOverload returns an error if the request is a part of the excess.
func (g *Gateway) checkOverload(route string, key onced.Key) error {
	if g.gated.hasSeen(key) || !g.gated.gate.Refuses() {
		return nil
	}
	g.Meter.Overloaded(route, "cluster")
	return intake.Overloaded()
}
