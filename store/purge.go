package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
)

// This file removes overwritten and deleted bytes from the table's files.
//
// Pebble keeps an old value until a compaction merges its file with the one that has the new value. So an old value is
// either in a file that a newer one overlaps, or in the same file as the new value, because a reader needed both when the
// file was written. A purge compacts such files until none is left. Most responses are in files that nothing overlaps,
// because they are in the order of time, and it does not touch those.

const (
	// purgeStepBytes is the size of the files that one step compacts. A step needs free space for what remains of them, and
	// otherwise fails with ErrNoSpace.
	purgeStepBytes = 256 << 20
	// purgePause is the time between two looks at something that a purge waits for.
	purgePause = 20 * time.Millisecond
)

// Purge removes all that was overwritten or deleted before the call from the table's files. The table remains in use
// meanwhile. Purge regularly tells report what it is doing.
func (t *Table) Purge(ctx context.Context, report func(string)) error {
	return t.purge(ctx, report, func(pebble.SSTableInfo) bool { return true })
}

// PurgeExpired is like Purge, but only for the rows, responses, and values that have expired from the due index. Its cost does not
// grow with the table.
func (t *Table) PurgeExpired(ctx context.Context, report func(string)) error {
	now := t.Meta().Clock
	if err := t.dropPast(); err != nil {
		return fmt.Errorf("purging the table: %w", err)
	}
	expiredIn := func(space byte) fileSelector {
		return func(file pebble.SSTableInfo) bool {
			return reaches(file, []byte{space}) && bytes.Compare(file.Smallest.UserKey, appendTime(nil, space, now+1)) < 0
		}
	}
	// The live responses lie between these two parts, so a single compaction would rewrite them too.
	return t.purge(ctx, report, expiredIn(spaceResponse), expiredIn(spaceDue))
}

// PurgeCost returns about how many bytes Purge would rewrite. Most of them are the pointers under the keys of all records.
func (t *Table) PurgeCost() (bytes uint64, err error) {
	err = t.maintain(context.Background(), func(_ context.Context, d *db) error {
		levels, err := d.SSTables(pebble.WithProperties())
		if err == nil {
			_, bytes = purgeSteps(levels)
		}
		return err
	})
	return bytes, err
}

type fileSelector func(pebble.SSTableInfo) bool

// purge purges each part of the table. If a part fails, it still tries the others, because they may free space.
func (t *Table) purge(ctx context.Context, report func(string), parts ...fileSelector) error {
	err := t.maintain(ctx, func(ctx context.Context, d *db) error {
		err := d.flush()
		if err != nil {
			return err
		}
		for _, part := range parts {
			err = cmp.Or(err, d.compactGarbage(ctx, t.files, part, report))
		}
		if err != nil {
			return err
		}
		report("waiting for Pebble to delete the replaced files")
		return d.awaitDeletions(ctx, t.files)
	})
	if err != nil {
		return fmt.Errorf("purging the table: %w", err)
	}
	return nil
}

// maintain is like use, for long work. It does not delay a restore or Close, which end the context instead.
func (t *Table) maintain(ctx context.Context, work func(context.Context, *db) error) error {
	var d *db
	err := t.use(func(current *db) error {
		d = current
		d.mover.running.Add(1)
		return nil
	})
	if err != nil {
		return err
	}
	defer d.mover.running.Done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(d.mover.ctx, cancel)()
	return work(ctx, d)
}

// Generation returns a name that changes when a snapshot replaces the table's files.
func (t *Table) Generation() (name string) {
	_ = t.use(func(d *db) error { // A closed table has no name.
		name = d.name
		return nil
	})
	return name
}

func (d *db) compactGarbage(ctx context.Context, f files, selected fileSelector, report func(string)) error {
	var horizon pebble.SeqNum // Later writes need not be merged. Otherwise, a busy table would never be done.
	for pass := 0; ; pass++ {
		levels, err := d.SSTables(pebble.WithProperties())
		if err != nil {
			return pebbleError(err)
		}
		if pass == 0 {
			for _, file := range slices.Concat(levels...) {
				horizon = max(horizon, file.LargestSeqNum)
			}
		}
		for n := range levels {
			levels[n] = slices.DeleteFunc(levels[n], func(file pebble.SSTableInfo) bool { return file.SmallestSeqNum > horizon || !selected(file) })
		}
		steps, left := purgeSteps(levels)
		if len(steps) == 0 {
			return nil
		}
		for _, step := range steps {
			report(fmt.Sprintf("rewriting the table, about %d MiB to go", left>>20+1))
			err := ctx.Err()
			// A purge must not make the disk low. If it is low already, the step may be what frees space.
			if err == nil && (f.ballast == nil || !f.ballast.isLow.Load()) {
				err = f.reserveSpace(int64(step.bytes))
			}
			if err != nil {
				return err
			}
			if err := d.compactStep(ctx, step); err != nil {
				return err
			}
			left -= step.bytes
		}
		if pass > len(levels) && !pause(ctx, purgePause) { // A reader still needs old values.
			return ctx.Err()
		}
	}
}

// purgeStep is a range of keys to compact.
type purgeStep struct {
	first, last []byte
	bytes       uint64
	pinned      bool // a file has several values of one key
}

// purgeSteps returns the steps for the lowest level that can have old values, and the size of such files in all levels.
// Compacting that level takes the overlapping files of the others along.
func purgeSteps(levels [][]pebble.SSTableInfo) (steps []purgeStep, total uint64) {
	for n, level := range levels {
		if n == 0 { // Its files are in the order of their age, and can overlap each other.
			slices.SortFunc(level, func(a, b pebble.SSTableInfo) int { return bytes.Compare(a.Smallest.UserKey, b.Smallest.UserKey) })
		}
		var found []purgeStep
		adjacent := false
		for _, file := range level {
			pinned := file.Properties.SnapshotPinnedKeys > 0
			covered := false
			for above := range max(n, 1) {
				covered = covered || overlaps(file, above, levels[above])
			}
			if !pinned && !covered {
				adjacent = false
				continue
			}
			if !adjacent || found[len(found)-1].bytes >= purgeStepBytes {
				found = append(found, purgeStep{first: file.Smallest.UserKey, last: file.Largest.UserKey})
			}
			step := &found[len(found)-1]
			step.last = slices.MaxFunc([][]byte{step.last, file.Largest.UserKey}, bytes.Compare)
			step.bytes, step.pinned = step.bytes+file.Size, step.pinned || pinned
			total, adjacent = total+file.Size, true
		}
		if len(found) > 0 {
			steps = found
		}
	}
	return steps, total
}

// overlaps reports whether another file in a level can have a key of file. Unless it is level 0, its files are ordered and apart.
func overlaps(file pebble.SSTableInfo, n int, level []pebble.SSTableInfo) bool {
	if n > 0 {
		first := sort.Search(len(level), func(i int) bool { return reaches(level[i], file.Smallest.UserKey) })
		level = level[first:min(first+1, len(level))]
	}
	return slices.ContainsFunc(level, func(other pebble.SSTableInfo) bool {
		return other.FileNum != file.FileNum && reaches(other, file.Smallest.UserKey) && reaches(file, other.Smallest.UserKey)
	})
}

// reaches reports whether a file can have key or a larger one.
func reaches(file pebble.SSTableInfo, key []byte) bool {
	order := bytes.Compare(file.Largest.UserKey, key)
	return order > 0 || order == 0 && !file.Largest.IsExclusiveSentinel()
}

func (d *db) compactStep(ctx context.Context, step purgeStep) error {
	end := append(slices.Clone(step.last), 0)
	if step.pinned {
		// Pebble rewrites a file only if another one overlaps it. The table has no range keys, so deleting them changes nothing,
		// but it creates such a file.
		if err := d.RangeKeyDelete(step.first, end, pebble.NoSync); err != nil {
			return err
		}
	}
	return d.Compact(ctx, step.first, end, false)
}

// awaitDeletions waits until each file in the table's directory has been deleted, or has become a part of the table.
func (d *db) awaitDeletions(ctx context.Context, f files) error {
	dir := f.path(d.name)
	waiting, err := f.List(dir)
	if err != nil {
		return err
	}
	for {
		levels, errLevels := d.SSTables()
		present, errList := f.List(dir)
		if err := errors.Join(errLevels, errList); err != nil {
			return err
		}
		unused := map[string]bool{}
		for _, name := range present {
			unused[name] = strings.HasSuffix(name, ".sst")
		}
		for _, file := range slices.Concat(levels...) {
			delete(unused, file.BackingSSTNum.String()+".sst")
		}
		if waiting = slices.DeleteFunc(waiting, func(name string) bool { return !unused[name] }); len(waiting) == 0 {
			return f.syncDir(dir)
		}
		if !pause(ctx, purgePause) {
			return ctx.Err()
		}
	}
}

// pause returns false if ctx ends before the time is over.
func pause(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// Copies returns the paths of the copies of the table in the data directory, which a purge does not change. The temporary
// ones are being read for a backup or for another member. Only an operator deletes the kept ones; see KeepTable.
func (d *Dir) Copies() (temporary, kept []string, err error) {
	if temporary, err = d.files.glob(d.files.path(snapshotsDir), checkpointPrefix, tmpSuffix); err == nil {
		kept, err = d.files.glob(d.files.root, keptPrefix, keptSuffix)
	}
	return temporary, kept, err
}

// glob returns the sorted paths of the files in dir whose names have a prefix and a suffix.
func (f files) glob(dir, prefix, suffix string) (paths []string, err error) {
	names, err := f.List(dir)
	if err != nil {
		return nil, fmt.Errorf("listing %s: %w", dir, err)
	}
	slices.Sort(names)
	for _, name := range names {
		if strings.HasPrefix(name, prefix) && strings.HasSuffix(name, suffix) {
			paths = append(paths, f.PathJoin(dir, name))
		}
	}
	return paths, nil
}

// This part finds what an erasure needs, apart from the rows that List finds.

// ScanValues calls fn with up to q.Limit values that match the tenant, the account, and the key of q, also those that have
// expired. If more can follow, next is the After of the next page. Otherwise, it is zero.
func (t *Table) ScanValues(q ListQuery, fn func(onced.ID, *fsm.Value)) (next onced.ID, err error) {
	return t.scanIDs(spaceValue, q, func(from source, id onced.ID, b []byte) error {
		v, err := follow(from, fsm.DueItem{Value: true, ID: id}, b, fsm.DecodeValue)
		if err == nil {
			fn(id, v)
		}
		return err
	})
}

// ScanDecisions is like ScanValues for the decisions about keys.
func (t *Table) ScanDecisions(q ListQuery, fn func(number uint64, d *admin.Decision)) (next onced.ID, err error) {
	if q.Exact { // In this index, the number follows the key.
		q.Prefix, q.Exact = q.Prefix+"\x00", false
	}
	return t.scanIDs(spaceDecisionByID, q, func(_ source, id onced.ID, b []byte) error {
		d, err := fsm.DecodeDecision(b)
		if err == nil {
			fn(binary.BigEndian.Uint64([]byte(id.Key[len(id.Key)-8:])), d)
		}
		return err
	})
}

func (t *Table) scanIDs(space byte, q ListQuery, read func(source, onced.ID, []byte) error) (next onced.ID, err error) {
	q.services = t.Services(q.Service)
	err = t.use(func(d *db) (err error) {
		s := d.NewSnapshot()
		defer func() { err = errors.Join(err, s.Close()) }()
		lower, upper := q.bounds(string(space))
		iter, err := s.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, iter.Close()) }()
		for ok, work := iter.First(), 0; ok; work++ {
			if work >= q.Limit {
				return nil
			}
			if next, err = decodeValueID(iter.Key()[1:]); err != nil {
				return err
			}
			if to := q.skip(string(space), next); to != nil {
				ok = iter.SeekGE(to)
				continue
			}
			b, err := iter.ValueAndErr()
			if err == nil {
				err = read(direct{s}, next, b)
			}
			if err != nil {
				return err
			}
			ok = iter.Next()
		}
		next = onced.ID{}
		return iter.Error()
	})
	if err != nil {
		return onced.ID{}, fmt.Errorf("searching for content to erase: %w", err)
	}
	return next, nil
}

// SessionsWithValues returns the names of the sessions whose results contain a value.
func (t *Table) SessionsWithValues() (names []string, err error) {
	err = t.use(func(d *db) error {
		return each(d, &pebble.IterOptions{LowerBound: []byte{spaceSession}, UpperBound: spaceEnd(spaceSession)}, func(key, b []byte) error {
			s, err := fsm.DecodeSession(b)
			if err == nil && s.HasOldValues() {
				names = append(names, string(key[1:]))
			}
			return err
		})
	})
	if err != nil {
		return nil, fmt.Errorf("searching the sessions for content to erase: %w", err)
	}
	return names, nil
}
