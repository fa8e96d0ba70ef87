package store

import (
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/internal/oserr"
)

// MeasureSyncs appends small blocks to a temporary file, and returns how long it took to make one durable. It writes so
// little that it can run while the node serves. Calls must not overlap.
func (d *Dir) MeasureSyncs() (median, slowest time.Duration, err error) {
	const maxSyncs, maxTime = 31, time.Second
	defer func() { err = oserr.ExplainIn(d.files.root, err) }()
	path := d.files.path("measure" + tmpSuffix)
	file, err := d.files.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, file.Close(), d.files.Remove(path)) }()
	block := make([]byte, 4096)
	rand.Read(block) // Some file systems do not store zeros.
	var times []time.Duration
	for total := time.Duration(0); len(times) < maxSyncs && total < maxTime; {
		start := time.Now()
		if _, err := file.Write(block); err != nil {
			return 0, 0, err
		}
		if err := file.SyncData(); err != nil {
			return 0, 0, err
		}
		took := time.Since(start)
		times, total = append(times, took), total+took
	}
	slices.Sort(times)
	return times[len(times)/2], times[len(times)-1], nil
}
