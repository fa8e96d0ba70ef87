package store

import (
	"bytes"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	scanStep     = 4096 // the keys that one iterator reads; it keeps old files and memtables alive
	maxScanPause = 10 * time.Millisecond
)

// scan calls use with each key that is in a space for the whole time, and possibly with others.
func (d *db) scan(space byte, use func(key, value []byte) error) error {
	return d.scanRange([]byte{space}, spaceEnd(space), use)
}

// scanRange is like scan for the keys from one up to, but not including, another.
func (d *db) scanRange(from, end []byte, use func(key, value []byte) error) error {
	for d.mover.ctx.Err() == nil {
		began := time.Now()
		bounds, n := &pebble.IterOptions{LowerBound: from, UpperBound: end}, 0
		from = nil
		err := each(d, bounds, func(key, value []byte) error {
			if n++; n > scanStep {
				from = bytes.Clone(key)
				return errEnough
			}
			return use(key, value)
		})
		if err != nil || from == nil {
			return err
		}
		// Leave half of the time to requests. While all processors are busy, Go looks at the network only every 10 ms.
		pause(d.mover.ctx, min(time.Since(began), maxScanPause))
	}
	return ErrClosed
}
