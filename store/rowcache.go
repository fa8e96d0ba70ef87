package store

import (
	"sync"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// maxCachedRows limits each part of the cache. It is far larger than the usual number of short operations in progress.
const maxCachedRows = 4096

// maxCachedValue is the size of the largest value in the cache. It has room for a lock or a marker.
const maxCachedValue = 64

// rowCache makes most reads of a transaction unnecessary. It contains open rows, the rows of orders, small values, and the
// counts of tenants, most of which change soon.
// It always matches the table: each Commit updates it, and a new table gets a new cache.
type rowCache struct {
	mu     sync.Mutex
	rows   map[onced.ID]*fsm.Row   // open rows; the rows themselves never change
	values map[onced.ID]*fsm.Value // small values; they never change, either
	// orders has nil for a deleted row. A payment looks for that row again when it completes, and the filter of keys
	// cannot forget it.
	orders map[onced.ID]*fsm.Row
	counts map[string]*fsm.Counts
}

func newRowCache() *rowCache {
	return &rowCache{
		rows: map[onced.ID]*fsm.Row{}, values: map[onced.ID]*fsm.Value{}, orders: map[onced.ID]*fsm.Row{}, counts: map[string]*fsm.Counts{},
	}
}

// row returns a row of the table, or nil if the table has none. It returns false if the ID is not in the cache.
func (c *rowCache) row(id onced.ID) (*fsm.Row, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cached := c.rows
	if id.Scope == fsm.OrderScope {
		cached = c.orders
	}
	row, ok := cached[id]
	return row, ok
}

// value returns a value of the table, or nil if it is not in the cache.
func (c *rowCache) value(id onced.ID) *fsm.Value {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.values[id]
}

// countsOf returns the counts of a tenant, or nil if they are not in the cache.
func (c *rowCache) countsOf(tenant string) *fsm.Counts {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.counts[tenant]
}

// update applies a committed transaction to the cache.
func (c *rowCache) update(rows []*txRow, values []*txValue, counts []*txCounts) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range rows {
		if r.id.Scope == fsm.OrderScope {
			keep(c.orders, r.id, r.row, true)
		} else {
			keep(c.rows, r.id, r.row, r.row.IsOpen())
		}
	}
	for _, v := range values {
		keep(c.values, v.id, v.value, v.value != nil && len(v.value.Data) <= maxCachedValue)
	}
	for _, n := range counts {
		keep(c.counts, n.tenant, new(n.counts), true)
	}
}

// keep adds an item to a part of the cache, or removes it.
func keep[K comparable, T any](cached map[K]*T, id K, item *T, ok bool) {
	if !ok {
		delete(cached, id)
		return
	}
	if len(cached) >= maxCachedRows {
		clear(cached)
	}
	cached[id] = item
}
