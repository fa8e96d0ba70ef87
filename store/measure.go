package store

import (
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/internal/disk"
)

// MeasureSyncs appends small blocks to a temporary file, and returns how long it took to make one durable. It writes so
// little that it can run while the node serves. Calls must not overlap.
func (d *Dir) MeasureSyncs() (median, slowest time.Duration, err error) {
	const maxSyncs, maxTime = 31, time.Second
	defer func() { err = disk.ExplainIn(d.files.root, err) }()
	var times []time.Duration
	var total time.Duration
	err = d.syncBlocks("measure", func(took time.Duration) bool {
		times, total = append(times, took), total+took
		return len(times) < maxSyncs && total < maxTime
	})
	if err != nil {
		return 0, 0, err
	}
	slices.Sort(times)
	return times[len(times)/2], times[len(times)-1], nil
}

// Probe makes one small block durable in a temporary file, so that the caller can time the disk. Calls must not overlap.
func (d *Dir) Probe() error {
	return d.syncBlocks("speed", func(time.Duration) bool { return false })
}

// syncBlocks appends blocks to a temporary file and makes each durable, until more returns false.
func (d *Dir) syncBlocks(name string, more func(took time.Duration) bool) (err error) {
	path := d.files.path(name + tmpSuffix)
	file, err := d.files.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close(), d.files.Remove(path)) }()
	block := make([]byte, 4096)
	rand.Read(block) // Some file systems do not store zeros.
	for {
		start := time.Now()
		if _, err := file.Write(block); err != nil {
			return err
		}
		if err := file.SyncData(); err != nil || !more(time.Since(start)) {
			return err
		}
	}
}
