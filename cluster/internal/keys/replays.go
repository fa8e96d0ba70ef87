package keys

import (
	"context"
	"encoding/json"
	"hash/maphash"
	"sync"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// countReplays adds up the replays that the members have counted.
func (k *Calls) countReplays(ctx context.Context, id onced.ID) admin.Replays {
	total := k.replays.of(id)
	request, _ := json.Marshal(id) // It cannot fail.
	total.Complete = true
	for _, response := range k.node.CallReplays(ctx, request) {
		var replays admin.Replays
		if json.Unmarshal(response, &replays) != nil {
			total.Complete = false
			continue
		}
		total.Count += replays.Count
		total.LastAt, total.Since = max(total.LastAt, replays.LastAt), max(total.Since, replays.Since)
	}
	return total
}

// maxReplayedKeys limits the memory of a ReplayCounter to about 4 MB.
const maxReplayedKeys = 40_000

// ReplayCounter counts the replays of each key. When recent has maxReplayedKeys keys, it replaces older, and the counts
// in older are lost.
type ReplayCounter struct {
	seed maphash.Seed

	mu            sync.Mutex
	recent, older replayCounts
}

type replayCounts struct {
	since onced.Instant
	keys  map[uint64]keyReplays // by the hash of the ID
}

type keyReplays struct {
	count  int64
	lastAt onced.Instant
}

// NewReplayCounter returns a counter that begins at now.
func NewReplayCounter(now onced.Instant) *ReplayCounter {
	return &ReplayCounter{
		seed: maphash.MakeSeed(), recent: replayCounts{now, map[uint64]keyReplays{}}, older: replayCounts{now, map[uint64]keyReplays{}},
	}
}

func (c *ReplayCounter) add(id onced.ID, now onced.Instant) {
	hash := maphash.Comparable(c.seed, id)
	c.mu.Lock()
	defer c.mu.Unlock()
	replays, ok := c.recent.keys[hash]
	if !ok && len(c.recent.keys) >= maxReplayedKeys {
		c.older, c.recent = c.recent, replayCounts{now, c.older.keys} // Reusing the map saves growing it.
		clear(c.recent.keys)
	}
	c.recent.keys[hash] = keyReplays{replays.count + 1, now}
}

// of returns the replays of a key on this node.
func (c *ReplayCounter) of(id onced.ID) admin.Replays {
	hash := maphash.Comparable(c.seed, id)
	c.mu.Lock()
	defer c.mu.Unlock()
	recent, older := c.recent.keys[hash], c.older.keys[hash]
	return admin.Replays{Count: recent.count + older.count, LastAt: max(recent.lastAt, older.lastAt), Since: c.older.since}
}

// Handle returns the admin.Replays of an onced.ID to another member. Both are in JSON.
func (c *ReplayCounter) Handle(_ context.Context, request []byte) ([]byte, error) {
	var id onced.ID
	if err := json.Unmarshal(request, &id); err != nil {
		return nil, err
	}
	return json.Marshal(c.of(id))
}
