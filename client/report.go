package client

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/reports"
)

const (
	reportInterval = 10 * time.Second
	reportTimeout  = 2 * time.Second
)

// tally has the counts and the warnings of middleware, and reports them in the background from the first one on.
type tally struct {
	reporter reports.Reporter // nil = the counts are not reported
	sending  sync.Mutex       // held during a report

	mu       sync.Mutex
	routes   map[string]map[reports.ObservedResult]uint64 // what is not reported yet
	warnings map[reports.Warning]bool
	timer    *time.Timer // nil until there is something to report
	closed   bool
}

// tallyOf returns the tally for a middleware. All that use the same Client share one.
func tallyOf(keeper onced.Keeper) *tally {
	if c, ok := keeper.(*Client); ok {
		return &c.tally
	}
	reporter, _ := keeper.(reports.Reporter)
	return &tally{reporter: reporter}
}

// start starts the reports if necessary, and returns false if there are none. The caller holds mu.
func (t *tally) start() bool {
	if t.reporter == nil || t.closed {
		return false
	}
	if t.timer == nil {
		t.routes, t.warnings = map[string]map[reports.ObservedResult]uint64{}, map[reports.Warning]bool{}
		t.timer = time.AfterFunc(0, t.tick)
	}
	return true
}

func (t *tally) add(route string, result reports.ObservedResult) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.start() {
		return
	}
	route = strings.ToValidUTF8(route[:min(len(route), reports.MaxReportNameBytes)], "")
	if t.routes[route] == nil && len(t.routes) >= reports.MaxReportEntries-1 {
		route = reports.Other
	}
	if t.routes[route] == nil {
		t.routes[route] = map[reports.ObservedResult]uint64{}
	}
	t.routes[route][result]++
}

// warn sends a warning at once, and repeats it until it is withdrawn.
func (t *tally) warn(w reports.Warning) {
	t.mu.Lock()
	defer t.mu.Unlock()
	started := t.timer != nil
	if !t.start() || len(t.warnings) == reports.MaxReportEntries {
		return
	}
	if t.warnings[w] = true; started {
		t.timer.Reset(0)
	}
}

func (t *tally) withdraw(w reports.Warning) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.warnings, w)
}

func (t *tally) tick() {
	t.mu.Lock()
	if !t.closed { // This comes first, so that it does not postpone a warning that arrives during the report.
		t.timer.Reset(reportInterval)
	}
	t.mu.Unlock()
	t.send(context.Background())
}

// close sends the last report.
func (t *tally) close(ctx context.Context) {
	t.mu.Lock()
	started := t.timer != nil && !t.closed
	if t.closed = true; started {
		t.timer.Stop()
	}
	t.mu.Unlock()
	if started {
		t.send(ctx)
	}
}

// send sends the warnings, and then the counts. Only the counts need a confirmation.
func (t *tally) send(ctx context.Context) {
	t.sending.Lock()
	defer t.sending.Unlock()
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	t.mu.Lock()
	warnings := slices.Collect(maps.Keys(t.warnings))
	t.mu.Unlock()
	if len(warnings) > 0 {
		_ = t.reporter.Report(ctx, reports.Report{Warnings: warnings})
	}
	t.sendCounts(ctx)
}

// sendCounts announces the routes, and then reports the counts. It keeps those that no node has confirmed. The announcement
// comes first because a node that hangs can process a report later, and would count it twice.
func (t *tally) sendCounts(ctx context.Context) {
	routes, counts := t.unreported()
	if len(routes) == 0 || t.reporter.Report(ctx, reports.Report{Observed: routes}) != nil {
		return
	}
	for len(counts) > 0 {
		part := counts[:min(len(counts), reports.MaxReportEntries)]
		if t.reporter.Report(ctx, reports.Report{Observed: part}) != nil {
			return
		}
		counts = counts[len(part):]
		t.mu.Lock()
		for _, c := range part {
			t.routes[c.Route][c.Result] -= c.Count
		}
		t.mu.Unlock()
	}
}

// unreported returns an announcement of each route, and the counts that are not 0.
func (t *tally) unreported() (routes, counts []reports.ObservedCount) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for route, results := range t.routes {
		routes = append(routes, reports.ObservedCount{Route: route, Result: reports.ObservedFirst})
		for result, count := range results {
			if count > 0 {
				counts = append(counts, reports.ObservedCount{Route: route, Result: result, Count: count})
			}
		}
	}
	return routes, counts
}
