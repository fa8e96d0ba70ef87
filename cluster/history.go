package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/maphash"
	"strconv"
	"sync"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/store"
)

var _ onced.History = (*Node)(nil)

// KeyHistory implements onced.History.
func (n *Node) KeyHistory(ctx context.Context, id onced.ID) (onced.KeyHistory, error) {
	page, err := n.decisions(ctx, store.DecisionQuery{ID: &id, Limit: onced.DefaultListLimit})
	if err != nil {
		return onced.KeyHistory{}, err
	}
	history, err := fsm.HistoryOf(id, n.table.Meta(), n.table.Row)
	if err != nil {
		return onced.KeyHistory{}, unavailable(err)
	}
	history.Replays, history.Decisions = n.countReplays(ctx, id), page.Decisions
	return history, nil
}

// ListDecisions implements onced.History.
func (n *Node) ListDecisions(ctx context.Context, r onced.ListDecisionsRequest) (onced.ListDecisionsResult, error) {
	limit, err := checkPage(r.Tenant, r.AllTenants, r.Limit)
	if err != nil {
		return onced.ListDecisionsResult{}, err
	}
	query := store.DecisionQuery{Tenant: r.Tenant, Limit: limit}
	if r.Cursor != "" {
		if query.Before, err = strconv.ParseUint(r.Cursor, 10, 64); err != nil || query.Before == 0 {
			return onced.ListDecisionsResult{}, invalidCursor(r.Cursor)
		}
	}
	page, err := n.decisions(ctx, query)
	if err != nil {
		return onced.ListDecisionsResult{}, err
	}
	result := onced.ListDecisionsResult{Decisions: page.Decisions}
	if page.Next != 0 {
		result.NextCursor = strconv.FormatUint(page.Next, 10)
	}
	return result, nil
}

func (n *Node) decisions(ctx context.Context, q store.DecisionQuery) (store.DecisionPage, error) {
	ctx, cancel := n.withRequestTimeout(ctx)
	defer cancel()
	if _, err := n.waitForLeaderIndex(ctx); err != nil {
		return store.DecisionPage{}, unavailable(fmt.Errorf("listing decisions: %w", err))
	}
	page, err := n.table.Decisions(q)
	if err != nil {
		n.fail(err)
		return store.DecisionPage{}, unavailable(err)
	}
	return page, nil
}

// countReplays adds up the replays that the members have counted.
func (n *Node) countReplays(ctx context.Context, id onced.ID) onced.Replays {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	total := n.replays.of(id)
	request, _ := json.Marshal(id) // It cannot fail.
	others := n.otherMembers()
	replies := n.callAll(ctx, others, pathReplays, request)
	total.Complete = true
	for range others {
		r := <-replies
		var replays onced.Replays
		if r.err != nil || json.Unmarshal(r.body, &replays) != nil {
			total.Complete = false
			continue
		}
		total.Count += replays.Count
		total.LastAt, total.Since = max(total.LastAt, replays.LastAt), max(total.Since, replays.Since)
	}
	return total
}

func (n *Node) handleReplays(_ context.Context, request []byte) ([]byte, error) {
	var id onced.ID
	if err := json.Unmarshal(request, &id); err != nil {
		return nil, err
	}
	return json.Marshal(n.replays.of(id))
}

// maxReplayedKeys limits the memory of a replayCounter to about 4 MB.
const maxReplayedKeys = 40_000

// replayCounter counts the replays of each key. When recent has maxReplayedKeys keys, it replaces older, and the counts
// in older are lost.
type replayCounter struct {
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

func newReplayCounter(now onced.Instant) *replayCounter {
	return &replayCounter{
		seed: maphash.MakeSeed(), recent: replayCounts{now, map[uint64]keyReplays{}}, older: replayCounts{now, map[uint64]keyReplays{}},
	}
}

func (c *replayCounter) add(id onced.ID, now onced.Instant) {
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
func (c *replayCounter) of(id onced.ID) onced.Replays {
	hash := maphash.Comparable(c.seed, id)
	c.mu.Lock()
	defer c.mu.Unlock()
	recent, older := c.recent.keys[hash], c.older.keys[hash]
	return onced.Replays{Count: recent.count + older.count, LastAt: max(recent.lastAt, older.lastAt), Since: c.older.since}
}
