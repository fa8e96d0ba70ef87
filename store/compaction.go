package store

import (
	"bytes"
	"math"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// tuneCompactions sets the options that decide how often Pebble rewrites the table. clock is the table's time.
// BenchmarkSteady shows their effect.
func tuneCompactions(o *pebble.Options, clock *atomic.Int64) {
	// A compaction out of L0 rewrites the random keys of the level below, even if it adds few. Waiting for twelve flushes
	// slows down only retries, because keyFilter answers for new keys.
	o.L0CompactionThreshold = 24
	o.L0StopWritesThreshold = 64 // A purge or a burst must not block writes.
	o.L0CompactionFileThreshold = 200
	o.LBaseMaxBytes = 32 << 20
	// These heuristics would rewrite rows that are about to expire, or that no compaction has to touch.
	o.Experimental.TombstoneDenseCompactionThreshold = -1
	o.Experimental.ReadSamplingMultiplier = -1
	o.Experimental.MultiLevelCompactionHeuristic = pebble.NoMultiLevel{}
	// A file that is only partly in use would keep deleted responses that no compaction of their keys removes.
	o.Experimental.EnableDeleteOnlyCompactionExcises = func() bool { return false }
	o.Experimental.SpanPolicyFunc = func(start []byte) (pebble.SpanPolicy, []byte, error) {
		return pebble.SpanPolicy{}, fileEnd(start, clock.Load()), nil
	}
	for i := range o.Levels {
		o.Levels[i].BlockSize = 8 << 10
		o.Levels[i].IndexBlockSize = 64 << 10
		o.TargetFileSizes[i] = 16 << 20
	}
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionFastest })
}

// minFileSpan is the time, in milliseconds, that the keys of a file may always span.
const minFileSpan = 10_000

// fileEnd returns the key before which a file that begins with start must end, or nil.
//
// Pebble moves a file to the next level without rewriting it only if it overlaps no file there. So rows in the order of
// time must not share a file with random keys, with the deletions of expired rows, or with rows of a much longer retention.
func fileEnd(start []byte, now int64) []byte {
	space := start[0]
	if space > spaceDue {
		return nil
	}
	if space == spaceDecision {
		return spaceEnd(space)
	}
	at := int64(math.MinInt64) // A range that dropPast has deleted begins without a time.
	if len(start) >= timeKeyBytes {
		at = decodeTime(start)
	}
	end := now + 1
	if at > now {
		end = at + max(at-now, minFileSpan)
	}
	if key := appendTime(nil, space, end); bytes.Compare(key, start) > 0 { // Otherwise, the time has overflowed.
		return key
	}
	return spaceEnd(space)
}
