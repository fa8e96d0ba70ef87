package store

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// maxLogEntries limits the memory for the offsets of the log's entries to 128 MiB.
const maxLogEntries = 1 << 24

// CheckLength returns an error if the log should not grow any further, whatever room the disk has. Each entry needs some
// memory, and each segment an open file.
func (l *LogStore) CheckLength() error {
	var files unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &files) != nil {
		files.Cur = unix.RLIM_INFINITY
	}
	return l.checkLength(maxLogEntries, uint64(files.Cur))
}

func (l *LogStore) checkLength(maxEntries, maxFiles uint64) error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	switch {
	case l.bounds.next-l.bounds.first > maxEntries:
		return fmt.Errorf("the log has reached its limit of %d entries", maxEntries)
	case uint64(len(l.segments)) > maxFiles/2:
		return fmt.Errorf("the log uses half of the %d files that the process may open (ulimit -n)", maxFiles)
	}
	return nil
}
