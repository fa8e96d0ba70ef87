package client

import (
	"context"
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

// tally counts observed requests, and reports them in the background from the first one on.
type tally struct {
	reporter onced.Reporter // nil = the counts are not reported
	sending  sync.Mutex     // held during a report

	mu     sync.Mutex
	routes map[string]map[onced.ObservedResult]uint64 // what is not reported yet
	timer  *time.Timer                                // nil before the first request
	closed bool
}

func (t *tally) add(route string, result onced.ObservedResult) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.reporter == nil || t.closed {
		return
	}
	if t.timer == nil {
		t.routes, t.timer = map[string]map[onced.ObservedResult]uint64{}, time.AfterFunc(0, t.tick)
	}
	route = strings.ToValidUTF8(route[:min(len(route), onced.MaxReportNameBytes)], "")
	if t.routes[route] == nil && len(t.routes) >= onced.MaxReportEntries-1 {
		route = reports.Other
	}
	if t.routes[route] == nil {
		t.routes[route] = map[onced.ObservedResult]uint64{}
	}
	t.routes[route][result]++
}

func (t *tally) tick() {
	t.send(context.Background())
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.closed {
		t.timer.Reset(reportInterval)
	}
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

// send announces the routes, and then reports the counts. It keeps those that no node has confirmed. The announcement
// comes first because a node that hangs can process a report later, and would count it twice.
func (t *tally) send(ctx context.Context) {
	t.sending.Lock()
	defer t.sending.Unlock()
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	routes, counts := t.unreported()
	if t.reporter.Report(ctx, onced.Report{Observed: routes}) != nil {
		return
	}
	for len(counts) > 0 {
		part := counts[:min(len(counts), onced.MaxReportEntries)]
		if t.reporter.Report(ctx, onced.Report{Observed: part}) != nil {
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
func (t *tally) unreported() (routes, counts []onced.ObservedCount) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for route, results := range t.routes {
		routes = append(routes, onced.ObservedCount{Route: route, Result: onced.ObservedFirst})
		for result, count := range results {
			if count > 0 {
				counts = append(counts, onced.ObservedCount{Route: route, Result: result, Count: count})
			}
		}
	}
	return routes, counts
}
