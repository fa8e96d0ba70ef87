package store

import (
	"context"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// mover takes flushed files of rows in the order of time out of L0, one by one. Pebble moves a single file without
// rewriting it, but it would take many at once, and so write every response a second time.
//
// The mover changes no content. Whatever it skips is left to Pebble's own compactions.
type mover struct {
	flushes chan []pebble.TableInfo // the files of each flush
	ctx     context.Context         // ends when the database is closed
	stop    context.CancelFunc
	running sync.WaitGroup
}

// newMover returns a mover that learns of the flushes of a database with the given options.
func newMover(o *pebble.Options) *mover {
	m := &mover{flushes: make(chan []pebble.TableInfo, 16), stop: func() {}}
	o.EventListener.FlushEnd = func(i pebble.FlushInfo) {
		select {
		case m.flushes <- i.Output:
		default: // It must not wait, because Pebble holds its lock.
		}
	}
	return m
}

// start moves files of at least minBytes until stop is called. Smaller ones are better merged.
func (m *mover) start(d *db, minBytes uint64) {
	var ctx context.Context
	ctx, m.stop = context.WithCancel(context.Background())
	m.ctx = ctx
	m.running.Go(func() {
		// A file waits for the next flush. If it overlaps the memtable, moving it would force that flush early.
		var waiting []pebble.TableInfo
		for {
			select {
			case <-ctx.Done():
				return
			case flushed := <-m.flushes:
				d.unconfirmed.save()
				for _, file := range waiting {
					if file.Size >= minBytes && ctx.Err() == nil {
						d.move(ctx, file)
					}
				}
				waiting = flushed
			}
		}
	})
}

// move moves a file out of L0 if its rows are due in the future, and no other file overlaps it.
func (d *db) move(ctx context.Context, file pebble.TableInfo) {
	first, last := file.Smallest.UserKey, file.Largest.UserKey
	inOrder := len(first) >= timeKeyBytes && (first[0] == spaceDue || first[0] == spaceResponse)
	if !inOrder || decodeTime(first) <= d.clock.Load() {
		return
	}
	size, err := d.EstimateDiskUsage(first, last)
	if err == nil && size <= file.Size {
		err = d.Compact(ctx, first, last, false)
	}
	if err != nil && ctx.Err() == nil { // A failure of the disk also reaches BackgroundError.
		d.log.Debug("could not move a file of the table", "error", err)
	}
}
