package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

var _ raft.LogStore = (*LogStore)(nil)

// Paths within the data directory.
const (
	raftDir    = "raft"
	logDir     = "raft/log"
	stableFile = "raft/stable.db"
)

// segmentBytes is the usual size of a segment.
const segmentBytes = 8 << 20

// LogStore stores Raft's log in segment files. Each append writes one frame and syncs once.
//
// A write that fails or stalls ends the process (raft#503, raft#614, raft#683), and so does an entry that cannot be
// read. Raft appends from a single goroutine. At the same time, another one may delete entries that a snapshot
// covers.
//
// LogStore does not implement raft.MonotonicLogStore. If it did, Raft would empty the log after installing a
// snapshot, even if the log extends beyond the snapshot (raft#697). Instead, an append that would leave a gap
// replaces the whole log if a snapshot covers the gap.
type LogStore struct {
	files       files
	segmentSize int64
	snapshot    func() uint64 // returns the index of the newest snapshot
	size        logSize
	cache       logCache
	spare       spare
	closing     atomic.Bool
	background  sync.WaitGroup // the calls of removeSegments and writeSpare; they are added while writes is held

	writes   chanMutex // held while the log is changed, until the change is durable
	sequence uint64    // of the next frame
	encoded  []byte    // buffer for the entries of a frame
	sealed   []byte    // buffer for the data of an encrypted entry
	buffer   []byte    // buffer for an encoded frame

	mu       sync.RWMutex // guards the fields below; they change only while writes is held
	closed   bool
	bounds   logBounds
	offsets  []entryOffset // of the entries, starting at bounds.first
	segments []*segment    // numbered consecutively; the last one receives the next frame
}

// chanMutex is a mutex that can be held during a slow sync in virtual time, which stands still while a goroutine waits for
// a sync.Mutex.
type chanMutex chan struct{}

func (m chanMutex) Lock()   { m <- struct{}{} }
func (m chanMutex) Unlock() { <-m }

// logBounds are the indexes of the first entry and of the next one to be appended. They are equal for an empty log.
type logBounds struct{ first, next uint64 }

func (b logBounds) contains(index uint64) bool { return b.first <= index && index < b.next }

// entryOffset locates an entry. The zero value stands for a missing entry.
type entryOffset struct{ segment, offset uint32 }

// apply updates the bounds and offsets after a frame was written to the current segment.
func (l *LogStore) apply(f frame, offset int64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.current()
	if f.isSeal() {
		s.sealed = true
		return nil
	}
	if f.next < l.bounds.first || f.next > l.bounds.next { // no entry remains
		l.offsets, l.bounds.first = nil, f.next
		l.size.dropTail(0)
	}
	l.offsets = l.offsets[:f.next-l.bounds.first]
	l.size.dropTail(f.next)
	entries := f.entries
	for i := range f.count {
		if len(entries) < entryHeader {
			return fmt.Errorf("%w: an append to %s is incomplete", ErrDamaged, segmentName(s.number))
		}
		length := entryHeader + int64(binary.BigEndian.Uint32(entries))
		l.offsets = append(l.offsets, entryOffset{uint32(s.number), uint32(offset + frameHeader + int64(len(f.entries)-len(entries)))})
		l.size.add(f.next+uint64(i), length)
		s.noteKey(entries[entryHeader:min(length, int64(len(entries)))])
		entries = entries[min(length, int64(len(entries))):]
	}
	l.offsets = l.offsets[f.first-l.bounds.first:]
	l.size.dropHead(f.first - 1)
	l.bounds = logBounds{f.first, f.next + uint64(f.count)}
	return nil
}

// current returns the segment that receives the next frame.
func (l *LogStore) current() *segment { return l.segments[len(l.segments)-1] }

// FirstIndex implements raft.LogStore. It returns 0 for an empty log.
func (l *LogStore) FirstIndex() (uint64, error) {
	if b := l.indexes(); b.first < b.next {
		return b.first, nil
	}
	return 0, nil
}

// LastIndex implements raft.LogStore. It returns 0 for an empty log.
func (l *LogStore) LastIndex() (uint64, error) {
	if b := l.indexes(); b.first < b.next {
		return b.next - 1, nil
	}
	return 0, nil
}

func (l *LogStore) indexes() logBounds {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.bounds
}

// GetLog implements raft.LogStore. The entry may share its bytes with other callers, who must not change them.
func (l *LogStore) GetLog(index uint64, entry *raft.Log) error {
	if l.cache.get(index, entry) {
		return nil
	}
	err := l.read(index, entry)
	if err == nil || errors.Is(err, ErrClosed) || errors.Is(err, raft.ErrLogNotFound) {
		return err
	}
	err = fmt.Errorf("reading entry %d of Raft's log: %w", index, err)
	l.files.guard.trip(err) // Raft would panic, or try again forever
	return err
}

// read reads an entry from the disk.
func (l *LogStore) read(index uint64, entry *raft.Log) error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.closed {
		return ErrClosed
	}
	if !l.bounds.contains(index) {
		return raft.ErrLogNotFound
	}
	at := l.offsets[index-l.bounds.first]
	if err := l.segments[uint64(at.segment)-l.segments[0].number].readEntry(index, int64(at.offset), entry); err != nil {
		return err
	}
	return l.unseal(entry)
}

// StoreLog implements raft.LogStore.
func (l *LogStore) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore. The entries are durable when it returns nil.
func (l *LogStore) StoreLogs(entries []*raft.Log) error { return l.Append(entries, func() {}) }

// Append is like StoreLogs, but calls written when the entries can be read and their sync is about to begin. All other
// changes to the log wait until that sync has ended.
func (l *LogStore) Append(entries []*raft.Log, written func()) error {
	if len(entries) == 0 {
		return nil
	}
	unused, err := l.append(entries, written)
	if err != nil {
		return err
	}
	return l.removeSegments(unused)
}

// append appends entries and returns the segments that are no longer used. There are hardly any, unless the entries
// replace the whole log.
func (l *LogStore) append(entries []*raft.Log, written func()) (unused []*segment, err error) {
	l.writes.Lock()
	defer l.writes.Unlock()
	first, err := l.firstAfter(entries[0].Index)
	if err != nil {
		l.files.guard.trip(err) // Raft would try again forever
		return nil, err
	}
	l.encoded = l.encoded[:0]
	for _, entry := range entries {
		l.encoded = l.appendSealed(l.encoded, entry, l.files.crypt.WriteKey())
	}
	f := frame{first: first, next: entries[0].Index, count: uint32(len(entries)), entries: l.encoded}
	if err := l.write("writing Raft's log", f, func() { l.cache.add(entries); written() }); err != nil {
		return nil, err
	}
	return l.takeUnused(), nil
}

// firstAfter returns the first index of the log after an append that begins with the given index.
func (l *LogStore) firstAfter(index uint64) (uint64, error) {
	b := l.bounds
	switch {
	case b.first == b.next || index > b.next && l.snapshot() >= index-1:
		return index, nil
	case index > b.next:
		return 0, fmt.Errorf("entry %d does not follow entry %d, and the newest snapshot ends at %d", index, b.next-1, l.snapshot())
	case index < b.next:
		return 0, fmt.Errorf("entry %d is already in Raft's log, which ends at %d", index, b.next-1)
	}
	return b.first, nil
}

// DeleteRange implements raft.LogStore. The range must include the first or the last entry of the log.
func (l *LogStore) DeleteRange(first, last uint64) error {
	unused, err := l.deleteRange(first, last)
	if err != nil {
		return err
	}
	return l.removeSegments(unused)
}

// deleteRange deletes entries and returns the segments that are no longer used.
func (l *LogStore) deleteRange(first, last uint64) (unused []*segment, err error) {
	l.writes.Lock()
	defer l.writes.Unlock()
	b := l.bounds
	first, next := max(first, b.first), b.next
	if last < b.next { // last+1 may overflow
		next = last + 1
	}
	f := frame{first: b.first, next: b.next}
	switch {
	case first >= next:
		return nil, l.files.guard.err()
	case first == b.first:
		f.first = next
	case next == b.next:
		f.next = first
	default:
		return nil, fmt.Errorf("deleting entries %d to %d of %d to %d would leave a gap in Raft's log", first, last, b.first, b.next-1)
	}
	l.cache.drop(first, next-1)
	if err := l.write("deleting from Raft's log", f, func() {}); err != nil {
		return nil, err
	}
	return l.takeUnused(), nil
}

// write durably appends a frame, to another segment if the current one is full. It calls written before the frame's
// sync. The caller holds writes.
func (l *LogStore) write(doing string, f frame, written func()) error {
	if l.closed {
		return ErrClosed
	}
	return l.files.guard.do(doing, func() error {
		if s := l.current(); s.end+f.length()+frameHeader > s.size {
			if err := l.addSegment(f.length()); err != nil {
				return err
			}
		}
		return l.writeFrame(f, written)
	})
}

func (l *LogStore) writeFrame(f frame, written func()) error {
	s := l.current()
	offset := s.end
	f.sequence = l.sequence
	l.buffer = f.encode(l.buffer[:0], s.salt)
	if err := s.write(l.buffer); err != nil {
		return err
	}
	l.sequence++
	if err := l.apply(f, offset); err != nil {
		return err
	}
	written()
	return s.file.SyncData()
}

// addSegment creates a segment and then seals the current one. After a crash between the two steps, load removes the
// new segment.
func (l *LogStore) addSegment(frame int64) error {
	number := l.current().number + 1
	l.takeSpare(number)
	next, err := l.files.createSegment(number, segmentStart{l.sequence + 1, l.bounds}, l.segmentSize, frame)
	if err != nil {
		return err
	}
	if err := l.writeFrame(sealFrame, func() {}); err != nil {
		return errors.Join(err, next.file.Close())
	}
	l.prepareSpare()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.segments = append(l.segments, next)
	return nil
}

// StartSegment ends the current segment, and returns the index of the last entry, or 0. Deleting the entries up to that index
// then removes all that was written so far from the disk.
func (l *LogStore) StartSegment() (last uint64, err error) {
	l.writes.Lock()
	if l.closed {
		l.writes.Unlock()
		return 0, ErrClosed
	}
	if l.current().end > segmentHeader {
		err = l.files.guard.do("writing Raft's log", func() error { return l.addSegment(0) })
	}
	last, _ = l.LastIndex() // It cannot fail.
	unused := l.takeUnused()
	l.writes.Unlock()
	return last, errors.Join(err, l.removeSegments(unused))
}

// takeUnused returns the segments whose entries have all been deleted, and drops them from l.segments. The caller holds
// writes, and must pass the result to removeSegments after releasing it.
func (l *LogStore) takeUnused() []*segment {
	used := l.current().number
	if len(l.offsets) > 0 {
		used = uint64(l.offsets[0].segment)
	}
	n := used - l.segments[0].number
	if n == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	unused := l.segments[:n]
	l.segments = l.segments[n:]
	l.background.Add(1)
	return unused
}

// removeSegments removes the segments that takeUnused has returned. This can take longer than 100 ms. The caller must
// not hold writes, so that appends do not wait.
func (l *LogStore) removeSegments(unused []*segment) error {
	if len(unused) == 0 {
		return nil
	}
	defer l.background.Done()
	for _, s := range unused {
		err := l.files.guard.do("removing old entries of Raft's log", func() error {
			return errors.Join(s.file.Close(), l.files.Remove(l.files.path(logDir, segmentName(s.number))))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// BytesAfter returns the approximate size of the entries after index, in bytes.
func (l *LogStore) BytesAfter(index uint64) int64 { return l.size.after(index) }

// TrailingFor returns how many of the newest entries have about the given size in total. It converts a size to Raft's
// TrailingLogs setting, which is a number of entries.
func (l *LogStore) TrailingFor(bytes int64) uint64 { return l.size.trailing(bytes) }

// close waits for the writes and removals in flight. It removes the spare, so that copies of the directory do not grow.
func (l *LogStore) close() error {
	l.closing.Store(true)
	defer l.removeSpare()
	defer l.background.Wait()
	l.writes.Lock()
	defer l.writes.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	var errs []error
	for _, s := range l.segments {
		errs = append(errs, s.file.Close())
	}
	l.segments = nil
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("closing Raft's log: %w", err)
	}
	return nil
}

// This part opens Raft's log, and cleans up after a crash.

// openLog opens or creates the log. It verifies that all acknowledged entries are present and intact.
func openLog(f files, segmentSize int64, snapshot func() uint64) (*LogStore, error) {
	l := &LogStore{files: f, segmentSize: segmentSize, snapshot: snapshot, size: logSize{every: markEvery}, cache: logCache{limit: logCacheLimit}}
	l.writes = make(chanMutex, 1)
	if err := l.open(); err != nil {
		return nil, fmt.Errorf("opening %s: %w", f.path(logDir), errors.Join(err, l.close()))
	}
	l.prepareSpare()
	return l, nil
}

func (l *LogStore) open() error {
	if err := l.files.makeDir(logDir); err != nil {
		return err
	}
	numbers, err := l.files.segmentNumbers()
	if err != nil {
		return err
	}
	if len(numbers) == 0 {
		return l.create()
	}
	for _, number := range numbers[oldestSegment(numbers):] {
		// The newest frame is in one of the last two segments, since the last one may still be empty.
		if err := l.load(number, number+1 >= numbers[len(numbers)-1]); err != nil {
			return err
		}
	}
	if s := l.current(); s.sealed {
		return fmt.Errorf("%w: %s is missing", ErrDamaged, segmentName(s.number+1))
	}
	if slices.Contains(l.offsets, entryOffset{}) {
		return fmt.Errorf("%w: some of the entries %d to %d are missing", ErrDamaged, l.bounds.first, l.bounds.next-1)
	}
	for _, number := range numbers[:oldestSegment(numbers)] {
		if err := l.files.Remove(l.files.path(logDir, segmentName(number))); err != nil {
			return err
		}
	}
	// Another frame proves that the previous one was complete, so that later damage to it is detected.
	if err := l.write("writing Raft's log", frame{first: l.bounds.first, next: l.bounds.next}, func() {}); err != nil {
		return err
	}
	if err := l.removeSegments(l.takeUnused()); err != nil {
		return err
	}
	return l.requireKeys()
}

// segmentNumbers returns the numbers of the log's segments in ascending order.
func (f files) segmentNumbers() (numbers []uint64, err error) {
	names, err := f.List(f.path(logDir))
	for _, name := range names {
		if number, err := strconv.ParseUint(strings.TrimSuffix(name, ".log"), 16, 64); err == nil {
			numbers = append(numbers, number)
		}
	}
	slices.Sort(numbers)
	return numbers, err
}

// oldestSegment returns the position of the oldest segment in use. If a crash has interrupted the removal of older
// ones, a gap in the numbers separates the rest of them from it.
func oldestSegment(numbers []uint64) int {
	i := len(numbers) - 1
	for i > 0 && numbers[i-1]+1 == numbers[i] {
		i--
	}
	return i
}

// create creates the first segment. A node creates its log before it stores its term and vote, so if they exist, the
// log is lost.
func (l *LogStore) create() error {
	if exists, err := l.files.exists(l.files.path(stableFile)); err != nil {
		return err
	} else if exists {
		return fmt.Errorf("%w: its files are missing", ErrDamaged)
	}
	s, err := l.files.createSegment(1, segmentStart{}, l.segmentSize, 0)
	if err == nil {
		l.segments = append(l.segments, s)
	}
	return err
}

// load opens the segment that follows the current one, and applies its frames. If the segment may contain the newest
// frame of the log, load makes sure that its last frame is durable.
func (l *LogStore) load(number uint64, newest bool) error {
	s, start, frames, err := l.files.openSegment(number)
	if err != nil {
		return err
	}
	switch {
	case len(l.segments) == 0:
		l.bounds, l.offsets = start.bounds, make([]entryOffset, start.bounds.next-start.bounds.first)
		l.sequence = start.sequence
	case !l.current().sealed && len(frames) == 0: // a crash interrupted addSegment
		return errors.Join(s.file.Close(), l.files.Remove(l.files.path(logDir, segmentName(number))), l.files.syncDir(l.files.path(logDir)))
	case !l.current().sealed || start.sequence != l.sequence || start.bounds != l.bounds:
		return errors.Join(fmt.Errorf("%w: %s does not continue %s", ErrDamaged, segmentName(number), segmentName(number-1)), s.file.Close())
	}
	l.segments = append(l.segments, s)
	offset := int64(segmentHeader)
	for _, f := range frames {
		if err := l.apply(f, offset); err != nil {
			return err
		}
		l.sequence++
		offset += f.length()
	}
	if len(frames) == 0 || !newest {
		return nil
	}
	// Write the frame again. If an earlier process failed to sync it, it is only in the page cache.
	last := frames[len(frames)-1]
	s.end -= last.length()
	if err := s.write(last.encode(nil, s.salt)); err != nil {
		return err
	}
	return s.file.SyncData()
}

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
