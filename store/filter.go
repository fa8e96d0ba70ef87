package store

import (
	"errors"
	"fmt"
	"hash/maphash"
	"math/bits"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// filteredSpaces are the spaces in which most lookups find nothing. Of spaceLabel, only the guards count.
const filteredSpaces = string(spaceRow) + string(spaceValue) + string(spaceCancel) + string(spaceLabel)

const (
	// filterBitsPerKey applies to a new filter. It is replaced before it has twice as many keys. Until then, it lets 0.2 to 2
	// percent of the lookups of absent keys through.
	filterBitsPerKey = 20
	minFilterKeys    = 1 << 18
)

// keyFilter tells, without reading the table, that a key does not exist. Pebble has Bloom filters too, but a lookup must
// search its memtables and open a file in each level to consult them.
//
// The filter is only in memory, and is built in the background after the first write. It cannot forget a key, so it is built
// again whenever the table has had as many changes as it has keys. It must never lack a key of the table, or an operation
// would run twice. Therefore, each batch adds its keys before it is committed, also to a filter that is being built.
type keyFilter struct {
	maxBytes atomic.Int64 // of one filter; there are two during a build; see shareCache
	current  atomic.Pointer[bitset]
	// guards is roughly the number of guards once there is a filter. Counting them would read the whole index of labels.
	guards atomic.Int64

	mu       sync.Mutex // held while a batch is committed
	next     *bitset    // the filter that is being built, or nil
	building bool
	left     int // the number of changes until the next build

	blocks *pebble.Cache
	lent   int64       // to blocks, in bytes
	roomy  atomic.Bool // blocks can hold Pebble's Bloom filters of the rows, which need at least 10 bits per key

	builds sync.WaitGroup
}

// bitset is a Bloom filter that has all bits of a key in one word.
type bitset struct {
	seed  maphash.Seed
	words []atomic.Uint64
}

func (s *bitset) locate(key []byte) (word *atomic.Uint64, mask uint64) {
	h := maphash.Bytes(s.seed, key)
	i, _ := bits.Mul64(h, uint64(len(s.words)))
	return &s.words[i], bloomMask(h)
}

// bloomMask returns the bits that a hash sets in its word.
func bloomMask(h uint64) (mask uint64) {
	for range 6 {
		mask, h = mask|1<<(h&63), h>>6
	}
	return mask
}

// add reports whether the key is certainly new.
func (s *bitset) add(key []byte) bool {
	word, mask := s.locate(key)
	return word.Or(mask)&mask != mask
}

func isFiltered(key []byte) bool {
	return strings.IndexByte(filteredSpaces, key[0]) >= 0 && (key[0] != spaceLabel || isGuardKey(key))
}

// lacks reports whether the table certainly does not have a key now.
func (f *keyFilter) lacks(key []byte) bool {
	s := f.current.Load()
	if s == nil || !isFiltered(key) {
		return false
	}
	word, mask := s.locate(key)
	return word.Load()&mask != mask
}

// commit commits a batch, and keeps the filter complete. No batch with a filtered key may bypass it.
func (d *db) commit(b *pebble.Batch) error {
	f := &d.filter
	f.mu.Lock()
	defer f.mu.Unlock()
	current := f.current.Load()
	for r := b.Reader(); ; {
		kind, key, _, ok, err := r.Next()
		if err != nil {
			return err
		}
		if !ok {
			break
		}
		if !isFiltered(key) {
			continue
		}
		if kind != pebble.InternalKeyKindSet || current == nil || current.add(key) {
			f.left--
			f.countGuard(kind, key)
		}
		if kind == pebble.InternalKeyKindSet && f.next != nil {
			f.next.add(key)
		}
	}
	err := b.Commit(pebble.NoSync)
	if err == nil && f.left <= 0 && !f.building {
		f.building = true
		f.builds.Go(d.rebuildFilter)
	}
	return err
}

// countGuard counts a key that is added or deleted, if it is that of a guard.
func (f *keyFilter) countGuard(kind pebble.InternalKeyKind, key []byte) {
	switch {
	case !isGuardKey(key):
	case kind == pebble.InternalKeyKindSet:
		f.guards.Add(1)
	default:
		f.guards.Add(-1)
	}
}

// rebuildFilter replaces the filter. After an error, the old one stays, and lookups only get slower.
func (d *db) rebuildFilter() {
	f := &d.filter
	keys, err := d.countFiltered()
	keys = max(keys, minFilterKeys)
	size := int64(keys) * filterBitsPerKey / 8
	if size/2 > f.maxBytes.Load() && keys > minFilterKeys {
		d.log.Warn("the cache is too small for the number of keys, which slows down new ones; give the node more memory, or raise cache_size",
			"keys", keys, "advised_cache_size", fmt.Sprintf("%dMiB", (size*9/4)>>20+16))
	}
	if f.current.Load() != nil {
		f.lend(0)
	}
	next := &bitset{maphash.MakeSeed(), make([]atomic.Uint64, min(size, f.maxBytes.Load())/8+1)}
	f.mu.Lock()
	f.next, f.left = next, keys
	f.mu.Unlock()
	var guards int64
	for _, space := range []byte(filteredSpaces) {
		if err == nil {
			err = d.scan(space, func(key, _ []byte) error {
				if isFiltered(key) {
					next.add(key)
				}
				if isGuardKey(key) {
					guards++
				}
				return nil
			})
		}
	}
	f.lend(keys)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.next, f.building = nil, false
	if err == nil {
		f.current.Store(next)
		f.guards.Store(guards)
	} else if !errors.Is(err, ErrClosed) {
		d.log.Warn("could not build the filter of keys; new keys are slower until the next attempt", "error", err)
	}
}

// lend enlarges Pebble's cache of blocks by the size of a filter, while no second filter needs that room. The cache then holds
// Pebble's own Bloom filters, each of which covers a whole file. Otherwise, a lookup would read about a megabyte.
func (f *keyFilter) lend(keys int) {
	bytes := min(int64(keys)*filterBitsPerKey/8, f.maxBytes.Load())
	f.blocks.Reserve(int(f.lent - bytes)) // A negative reservation adds room.
	f.lent = bytes
}

// countFiltered returns about how many keys the filtered spaces have.
// Before the first build, it also enlarges the cache for filesLack. It does that before the slow count of the guards.
func (d *db) countFiltered() (keys int, err error) {
	if keys, err = d.countKeys(); err != nil {
		return 0, err
	}
	count := func(key, _ []byte) error {
		if isFiltered(key) {
			keys++
		}
		return nil
	}
	if d.filter.current.Load() == nil {
		d.filter.lend(keys)
		d.filter.roomy.Store(d.filter.lent >= 2*int64(keys))
		err = d.scan(spaceLabel, count)
	} else {
		keys += int(max(d.filter.guards.Load(), 0))
	}
	err = errors.Join(err, d.scan(spaceCancel, count))
	return keys, err
}
