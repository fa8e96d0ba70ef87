package store

import (
	"sync"

	"github.com/hashicorp/raft"
)

// logCacheLimit limits the size of a logCache. It exceeds what is in flight to healthy followers, so that replication
// does not read from disk.
const logCacheLimit = 4 << 20

// logCache keeps the end of Raft's log in memory. Raft reads each entry soon after storing it, to send it to
// followers and to apply it.
//
// The cache contains the last entries of the log, without gaps. Callers must not modify the bytes of an entry, because
// they are shared.
type logCache struct {
	limit int64 // in bytes

	mu      sync.RWMutex
	entries []*raft.Log // ordered by index
	bytes   int64
}

// get copies an entry, or returns false if it is not in the cache.
func (c *logCache) get(index uint64, to *raft.Log) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if len(c.entries) == 0 || index < c.entries[0].Index || index-c.entries[0].Index >= uint64(len(c.entries)) {
		return false
	}
	*to = *c.entries[index-c.entries[0].Index]
	return true
}

// add adds stored entries.
func (c *logCache) add(logs []*raft.Log) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range logs {
		if n := len(c.entries); n > 0 && l.Index != c.entries[n-1].Index+1 {
			c.entries, c.bytes = nil, 0
		}
		entry := *l // Raft may reuse l, but not its bytes
		c.entries = append(c.entries, &entry)
		c.bytes += entryBytes(l)
	}
	excess := 0
	for bytes := c.bytes; bytes > c.limit; excess++ {
		bytes -= entryBytes(c.entries[excess])
	}
	c.release(c.entries[:excess])
	c.entries = c.entries[excess:]
}

// drop removes the entries from first to last. If that leaves a gap, it also removes the entries before the gap. It
// must be called before they are deleted from the log.
func (c *logCache) drop(first, last uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.entries) == 0 {
		return
	}
	low, high := c.entries[0].Index, c.entries[len(c.entries)-1].Index
	switch {
	case last < low || first > high:
	case first > low:
		c.release(c.entries[first-low:])
		c.entries = c.entries[:first-low]
	case last < high:
		c.release(c.entries[:last-low+1])
		c.entries = c.entries[last-low+1:]
	default:
		c.entries, c.bytes = nil, 0
	}
}

// release clears entries that are being removed, so that their memory can be freed. The caller holds mu.
func (c *logCache) release(removed []*raft.Log) {
	for i, l := range removed {
		c.bytes -= entryBytes(l)
		removed[i] = nil
	}
}
