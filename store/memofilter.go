package store

import (
	"errors"
	"hash/maphash"
	"math/bits"
	"slices"
	"sync"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/stored"
)

const (
	// memoFilterBits is the size of a filter for each memo. One in 2,500 other names passes it, or 1 percent of them in a month.
	memoFilterBits = 20
	// memoCacheBytes is what a memo needs of the cache. That leaves room for the filter of the day that is still growing.
	memoCacheBytes = 3
	minFilterMemos = 1 << 12
)

// memoFilters tells on which days the table may have a memo with a given name. Each day has a Bloom filter, which is only in memory.
// A filter is built in the background after a start, when its day has outgrown it, and when it is too large for a day that is over.
//
// A filter must never lack a memo of its day, or an operation would run twice. A build first registers its filter, and then reads
// the day. A batch is first committed, and then added to the filters, before the next transaction begins. So one of them has each memo.
type memoFilters struct {
	seeds    [2]maphash.Seed
	maxBytes int64 // of all filters in use
	builds   sync.WaitGroup

	mu       sync.Mutex
	days     []*memoDay // those that have had memos, the oldest first
	building bool
	lent     int64 // to Pebble's cache, in bytes
}

// memoDay is the filter of one day.
type memoDay struct {
	day           stored.Day
	count         int        // of its memos
	filter, next  memoFilter // nil before the first build, and unless a build is running
	room          int        // the count at which filter must be replaced
	mayBeComplete bool       // a later day has begun since it has last outgrown its filter
}

// memoFilter is a Bloom filter that has the bits of a name in two words. With one, as in keyFilter, a month of filters would
// let too many names pass.
type memoFilter []uint64

// memoProbe has the places of a name in any memoFilter.
type memoProbe [2]struct{ hash, mask uint64 }

func (f *memoFilters) probe(name string) (p memoProbe) {
	for i, seed := range f.seeds {
		p[i].hash = maphash.String(seed, name)
		p[i].mask = bloomMask(p[i].hash)
	}
	return p
}

func (f memoFilter) word(hash uint64) *uint64 {
	i, _ := bits.Mul64(hash, uint64(len(f)))
	return &f[i]
}

// add does nothing if f is nil.
func (f memoFilter) add(p memoProbe) {
	if f != nil {
		*f.word(p[0].hash) |= p[0].mask
		*f.word(p[1].hash) |= p[1].mask
	}
}

func (f memoFilter) mayHave(p memoProbe) bool {
	return *f.word(p[0].hash)&p[0].mask == p[0].mask && *f.word(p[1].hash)&p[1].mask == p[1].mask
}

func newMemoFilter(memos int) memoFilter { return make(memoFilter, memos*memoFilterBits/64) }

// suspectDay is a day that may have a memo with some name.
type suspectDay struct {
	day        stored.Day
	unfiltered bool // its filter is not built yet
}

// suspects returns the days from first to last that may have a memo with the name.
func (f *memoFilters) suspects(name string, first, last stored.Day) (days []suspectDay) {
	p := f.probe(name)
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, d := range f.days {
		if d.day < first || d.day > last {
			continue
		}
		if d.filter == nil || d.filter.mayHave(p) {
			days = append(days, suspectDay{d.day, d.filter == nil})
		}
	}
	return days
}

// openMemoFilters lists the days of a table. Their filters are built after the first write, which commands that only read never need.
func (d *db) openMemoFilters(memory *fsm.Memory, maxBytes int64) {
	f := &d.memoFilters
	f.seeds, f.maxBytes = [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}, maxBytes
	for _, day := range memory.Days() {
		f.days = append(f.days, &memoDay{day: day, count: int(memory.Count(day)), mayBeComplete: true})
	}
	d.shareCache()
}

// updateMemoFilters adds the memos of a committed batch to the filters.
func (d *db) updateMemoFilters(memos map[string][]txMemo, memory *fsm.Memory) {
	f := &d.memoFilters
	f.mu.Lock()
	defer f.mu.Unlock()
	for name, days := range memos {
		p := f.probe(name)
		for _, m := range days {
			if m.exists && memory.Keeps(m.Day) {
				day := f.findOrAdd(m.Day)
				day.count = int(memory.Count(m.Day))
				day.filter.add(p)
				day.next.add(p)
			}
		}
	}
	if len(f.days) > 0 && !memory.Keeps(f.days[0].day) {
		f.days = slices.DeleteFunc(f.days, func(d *memoDay) bool { return !memory.Keeps(d.day) })
		d.shareCache()
	}
	if !f.building && slices.ContainsFunc(f.days, (*memoDay).needsBuild) {
		f.building = true
		f.builds.Go(d.buildMemoFilters)
	}
}

// findOrAdd returns the filter of a day. That of a new day is complete without a build. The caller holds mu.
func (f *memoFilters) findOrAdd(day stored.Day) *memoDay {
	i, found := slices.BinarySearchFunc(f.days, day, func(d *memoDay, day stored.Day) int { return int(d.day - day) })
	if !found {
		for _, earlier := range f.days[:i] {
			earlier.mayBeComplete = true
		}
		f.days = slices.Insert(f.days, i, &memoDay{day: day, filter: newMemoFilter(minFilterMemos), room: minFilterMemos})
	}
	return f.days[i]
}

// wanted returns for how many memos a new filter of the day should have room.
func (d *memoDay) wanted() int {
	if d.mayBeComplete {
		return d.count + d.count/16 + minFilterMemos
	}
	return 2*d.count + minFilterMemos
}

func (d *memoDay) needsBuild() bool {
	isTooLarge := d.mayBeComplete && d.room > d.wanted()+d.wanted()/16
	return d.filter == nil || d.count > d.room || isTooLarge
}

// buildMemoFilters builds filters until no day needs one. After an error, lookups only get slower.
func (d *db) buildMemoFilters() {
	f := &d.memoFilters
	for day := f.beginBuild(); day != nil; day = f.beginBuild() {
		if err := d.buildMemoFilter(day); err != nil {
			if !errors.Is(err, ErrClosed) {
				d.log.Warn("could not build the filter of remembered keys; new keys are slower until a restart", "error", err)
			}
			return
		}
	}
}

// beginBuild gives the newest day that needs a filter an empty one, and returns that day, or nil.
func (f *memoFilters) beginBuild() *memoDay {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, day := range slices.Backward(f.days) {
		if !day.needsBuild() {
			continue
		}
		if day.filter != nil && day.count > day.room {
			day.mayBeComplete = false
		}
		// There is too little room only on a node that is smaller than the cluster's limit assumes, until the leader has lowered that.
		free := f.maxBytes - f.usedBytes() + 8*int64(len(day.filter))
		day.room = day.wanted()
		day.next = newMemoFilter(max(min(day.room, int(free*8/memoFilterBits)), minFilterMemos))
		return day
	}
	f.building = false
	return nil
}

func (d *db) buildMemoFilter(day *memoDay) error {
	f := &d.memoFilters
	probes := make([]memoProbe, 0, 1024)
	flush := func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, p := range probes {
			day.next.add(p)
		}
		probes = probes[:0]
	}
	err := d.scanRange(dayKey(nil, day.day), dayKey(nil, day.day+1), func(key, _ []byte) error {
		probes = append(probes, f.probe(string(key[dayKeyBytes:])))
		if len(probes) == cap(probes) {
			flush()
		}
		return nil
	})
	if err != nil {
		return err
	}
	flush()
	f.mu.Lock()
	defer f.mu.Unlock()
	day.filter, day.next = day.next, nil
	d.shareCache()
	return nil
}

// usedBytes returns the size of the filters in use. The caller holds mu.
func (f *memoFilters) usedBytes() (bytes int64) {
	for _, day := range f.days {
		bytes += 8 * int64(len(day.filter))
	}
	return bytes
}

// shareCache lends Pebble's cache the room of the filters that are not built yet, because Pebble's own stand in for them.
// It takes all of that room from the filter of keys. The caller holds mu.
func (d *db) shareCache() {
	f := &d.memoFilters
	var unbuilt int64
	for _, day := range f.days {
		if day.filter == nil {
			unbuilt += int64(day.count) * memoFilterBits / 8
		}
	}
	used := f.usedBytes()
	unbuilt = max(min(unbuilt, f.maxBytes-used), 0)
	d.filter.blocks.Reserve(int(f.lent - unbuilt)) // A negative reservation adds room.
	f.lent = unbuilt
	d.filter.maxBytes.Store(f.maxBytes - min(used+unbuilt, f.maxBytes)/2)
}
