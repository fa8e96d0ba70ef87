// Package faults simulates wrong clocks, broken disks, and damaged tables in real nodes, for tests. Build builds the
// onced command with this package in place of the code that connects a node to its machine. A test
// then controls each node through [Files]:
//
//	err := faults.Build(ctx, nil, "-o", binary, faults.Command)
//	control := faults.Files(filepath.Join(dir, "n1"))
//	node.Env = control.Env()
//	err = control.SetClock(time.Hour, 0)
package faults

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/cluster"
	"github.com/onced/onced/lab/faultfs"
)

// Files controls the faults of a node. The value is the common prefix of the control files.
type Files string

const (
	filesVariable    = "ONCED_FAULT_FILES"
	logBytesVariable = "ONCED_FAULT_LOG_BYTES"
)

// Env returns the environment variables of a node that reads these files.
func (f Files) Env() []string { return []string{filesVariable + "=" + string(f)} }

// LogBytes returns an environment variable that makes a node take a snapshot whenever its log has
// grown by n bytes, and keep n bytes behind a snapshot. A node that was down for a short time then
// needs a snapshot.
func LogBytes(n int) string { return fmt.Sprintf("%s=%d", logBytesVariable, n) }

// SetClock sets how far the node's clock is ahead, and how fast it drifts from now on. A drift of
// 0.01 makes the clock run 1 percent too fast.
func (f Files) SetClock(offset time.Duration, drift float64) error {
	return replaceFile(string(f)+".clock", fmt.Sprintf("%s %g %d", offset, drift, time.Now().UnixNano()))
}

// BreakDisk makes the node's writes fail with the given error, except those of Raft's term and
// vote. The fault "stall" makes them wait. With the prefix "sync: ", data is written and only syncs
// are affected.
func (f Files) BreakDisk(fault string) error { return replaceFile(string(f)+".disk", fault) }

// SlowDisk makes each sync of the node take d longer.
func (f Files) SlowDisk(d time.Duration) error { return f.BreakDisk("sync: " + d.String()) }

// RepairDisk undoes BreakDisk and SlowDisk.
func (f Files) RepairDisk() error { return os.RemoveAll(string(f) + ".disk") }

// replaceFile writes a file atomically, because the node reads it at any time.
func replaceFile(path, text string) error {
	if err := os.WriteFile(path+".new", []byte(text), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// Configure adds the faults that the environment variables select to a node's configuration. The
// running node follows changes to its control files.
func Configure(c *cluster.Config) error {
	if text := os.Getenv(logBytesVariable); text != "" {
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return fmt.Errorf("%s: %w", logBytesVariable, err)
		}
		c.SnapshotBytes, c.TrailingBytes = n, n
	}
	if f := Files(os.Getenv(filesVariable)); f != "" {
		c.Wall = (&clock{file: string(f) + ".clock"}).now
		c.FS = faultfs.New(vfs.Default, func(op faultfs.Op) error { return diskFault(string(f)+".disk", op) })
	}
	return nil
}

// clock is the node's side of SetClock.
type clock struct {
	file string

	mu     sync.Mutex
	read   time.Time // when the file was last read
	offset time.Duration
	drift  float64
	since  time.Time
}

// clockInterval is the time between two reads of the control file.
const clockInterval = 20 * time.Millisecond

func (c *clock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if now.Sub(c.read) > clockInterval {
		c.read = now
		c.load()
	}
	return now.Add(c.offset + time.Duration(c.drift*float64(now.Sub(c.since))))
}

// load reads the control file. Without a valid file, the clock is correct.
func (c *clock) load() {
	c.offset, c.drift = 0, 0
	text, err := os.ReadFile(c.file)
	if err != nil {
		return
	}
	var offset string
	var drift float64
	var since int64
	if _, err := fmt.Sscan(string(text), &offset, &drift, &since); err != nil {
		return
	}
	if d, err := time.ParseDuration(offset); err == nil {
		c.offset, c.drift, c.since = d, drift, time.Unix(0, since)
	}
}

// diskFault is the node's side of BreakDisk. It runs before each operation on the disk.
func diskFault(file string, op faultfs.Op) error {
	if !faultfs.IsWrite(op) {
		return nil
	}
	for start := time.Now(); ; {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil
		}
		fault, syncOnly := strings.CutPrefix(string(text), "sync: ")
		if syncOnly && !faultfs.IsSync(op) {
			return nil
		}
		switch delay, err := time.ParseDuration(fault); {
		case err == nil && time.Since(start) >= delay:
			return nil
		case err != nil && fault != "stall":
			return errors.New(fault)
		}
		time.Sleep(10 * time.Millisecond)
	}
}
