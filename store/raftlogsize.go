package store

import (
	"fmt"
	"sort"
	"sync"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"
)

const (
	entryOverhead = 64        // the approximate size of an entry on disk, in addition to its data
	markEvery     = 256 << 10 // the number of bytes between two marks
	maxMarks      = 8192      // if there are more, every second mark is removed
)

func entryBytes(l *raft.Log) int64 { return int64(len(l.Data)+len(l.Extensions)) + entryOverhead }

// logSize estimates the size of any part of Raft's log. It records the exact size up to some entries, the marks, and
// interpolates between them.
type logSize struct {
	mu    sync.Mutex
	marks []mark // ordered by index; the first one is the log's first entry
	every int64
	last  uint64 // the index of the last entry, or 0 for an empty log
	total int64  // the size of all entries
}

// mark is the size of all entries before index.
type mark struct {
	index  uint64
	before int64
}

// add adds an entry at the end of the log.
func (s *logSize) add(index uint64, size int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.marks) == 0 || s.total-s.marks[len(s.marks)-1].before >= s.every {
		s.marks = append(s.marks, mark{index, s.total})
	}
	s.total += size
	s.last = index
	if len(s.marks) > maxMarks {
		kept := s.marks[:0]
		for i := 0; i < len(s.marks); i += 2 {
			kept = append(kept, s.marks[i])
		}
		s.marks, s.every = kept, s.every*2
	}
}

// before returns the size of all entries before index. The caller holds mu.
func (s *logSize) before(index uint64) int64 {
	i := sort.Search(len(s.marks), func(i int) bool { return s.marks[i].index > index })
	if i == 0 {
		return 0
	}
	from, to := s.marks[i-1], mark{s.last + 1, s.total}
	if i < len(s.marks) {
		to = s.marks[i]
	}
	if index >= to.index {
		return to.before
	}
	return from.before + int64(float64(to.before-from.before)*float64(index-from.index)/float64(to.index-from.index))
}

// dropTail removes the entries from index on.
func (s *logSize) dropTail(index uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.marks) == 0 || index > s.last {
		return
	}
	s.total = s.before(index)
	i := sort.Search(len(s.marks), func(i int) bool { return s.marks[i].index >= index })
	s.marks, s.last = s.marks[:i], index-1
	if i == 0 {
		s.last, s.total = 0, 0
	}
}

// dropHead removes the entries up to index.
func (s *logSize) dropHead(index uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.marks) == 0 || index < s.marks[0].index {
		return
	}
	if index >= s.last {
		s.marks, s.last, s.total = nil, 0, 0
		return
	}
	removed := s.before(index + 1)
	i := sort.Search(len(s.marks), func(i int) bool { return s.marks[i].index > index+1 })
	s.marks = append([]mark{{index + 1, removed}}, s.marks[i:]...)
	for i := range s.marks {
		s.marks[i].before -= removed
	}
	s.total -= removed
	for s.every > markEvery && s.total/s.every < maxMarks/8 { // The log was long while a member caught up.
		s.every /= 2
	}
}

// after returns the size of the entries after index.
func (s *logSize) after(index uint64) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.total - s.before(index+1)
}

// trailing returns how many of the newest entries have about the given size in total.
func (s *logSize) trailing(bytes int64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.marks) == 0 {
		return 0
	}
	first := s.marks[0].index
	count := int(s.last - first + 1)
	return uint64(count - sort.Search(count, func(i int) bool { return s.total-s.before(first+uint64(i)) <= bytes }))
}

// maxLogEntries returns how many entries a log can have. The offset of each takes 8 bytes, and all of them may take an eighth
// of the cache's size or 128 MiB. A node with many keys, whose copy takes long, has a large cache.
func maxLogEntries(cacheBytes int64) uint64 { return uint64(max(cacheBytes/8, 128<<20) / 8) }

// CheckLogLength returns an error if the log should not grow any further, whatever room the disk has. Each entry needs some
// memory, and each segment an open file.
func (d *Dir) CheckLogLength() error {
	var files unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &files) != nil {
		files.Cur = unix.RLIM_INFINITY
	}
	return d.logs.checkLength(maxLogEntries(d.table.opts.cacheBytes), uint64(files.Cur))
}

func (l *LogStore) checkLength(maxEntries, maxFiles uint64) error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	switch {
	case l.bounds.next-l.bounds.first > maxEntries:
		return fmt.Errorf("the log has reached its limit of %d entries, which grows with cache_size", maxEntries)
	case uint64(len(l.segments)) > maxFiles/2:
		return fmt.Errorf("the log uses half of the %d files that the process may open (ulimit -n)", maxFiles)
	}
	return nil
}
