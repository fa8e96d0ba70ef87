package store

import (
	"fmt"

	"golang.org/x/sys/unix"
)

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
