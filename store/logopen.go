package store

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// This file opens Raft's log, and cleans up after a crash.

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
