//go:build linux

package cluster

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/harness"
)

// watchInterval is the pause between two calls for the status of a node.
const watchInterval = time.Second

// Watcher reads the status from every node, during the faults and between them, and collects its false alarms.
type Watcher struct {
	incidents *Incidents
	log       func(text string)
	stop      context.CancelFunc
	running   sync.WaitGroup

	mu        sync.Mutex
	statuses  int
	allowsGap bool
	alarms    []string
	seen      map[string]bool // the alarms without their numbers
}

// Watch starts a watcher, which calls log as soon as it sees a new alarm. The caller must close it.
func (c *Cluster) Watch(log func(text string)) *Watcher {
	ctx, stop := context.WithCancel(context.Background())
	w := &Watcher{incidents: &c.Incidents, log: log, stop: stop, seen: map[string]bool{}}
	for seat := range Size {
		w.running.Go(func() {
			for ; ctx.Err() == nil; harness.Sleep(ctx, watchInterval) {
				if status, err := c.Nodes()[seat].Status(ctx); err == nil { // Otherwise, a fault is in the way.
					w.add(status)
				}
			}
		})
	}
	return w
}

var numbers = regexp.MustCompile(`\d+`)

func (w *Watcher) add(status admin.ClusterStatus) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.statuses++
	for _, alarm := range slices.DeleteFunc(statusAlarms(status), w.incidents.justifies) {
		if w.allowsGap && isAboutGap(alarm) {
			continue
		}
		if kind := numbers.ReplaceAllString(alarm, ""); !w.seen[kind] {
			text := fmt.Sprintf("the status of %s at %s had %q", status.NodeID, time.Now().Format("15:04:05.000"), alarm)
			w.seen[kind], w.alarms = true, append(w.alarms, text)
			w.log(text)
		}
	}
}

// AllowGap justifies the warnings about a gap from now on. That lasts beyond the gap, because a node that restarts applies
// the end of its log again. [Cluster.WaitNoGap] verifies that the warnings end.
func (w *Watcher) AllowGap() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.allowsGap = true
}

// Alarms describes the first occurrence of each alarm so far. It also returns how many statuses the watcher has read.
func (w *Watcher) Alarms() (alarms []string, statuses int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.alarms), w.statuses
}

// Close stops the watcher.
func (w *Watcher) Close() {
	w.stop()
	w.running.Wait()
}
