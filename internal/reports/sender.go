package reports

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	sendInterval     = 2 * time.Second  // while there are new counts
	announceInterval = 10 * time.Second // otherwise
	sendTimeout      = 2 * time.Second
)

// Sender sends the counts of a gateway to its cluster. It sends each count at most once, and keeps it while the cluster is
// down. Set To and Totals before the first call. It is safe for concurrent use.
type Sender struct {
	To     Reporter
	Totals func() Reported // see Store.Totals
	// FailedReload returns Report.FailedReload. It can be nil.
	FailedReload func() string

	mu          sync.Mutex
	sent        map[counter]uint64
	announcedAt time.Time
}

// counter identifies a count. That of a request has no result.
type counter struct {
	name   string
	result ObservedResult
}

// Run sends reports until ctx ends.
func (s *Sender) Run(ctx context.Context) {
	ticker := time.NewTicker(sendInterval)
	defer ticker.Stop()
	for ctx.Err() == nil {
		s.Send(context.WithoutCancel(ctx)) // Canceling a report would lose its counts.
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
}

// Send sends what is due.
func (s *Sender) Send(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.FailedReload != nil {
		if name := s.FailedReload(); name != "" {
			s.report(ctx, Report{FailedReload: name})
		}
	}
	totals := s.Totals()
	if len(totals.Warnings) > 0 {
		s.report(ctx, Report{Warnings: totals.Warnings})
	}
	counts := map[counter]uint64{}
	for _, o := range totals.Observed {
		counts[counter{o.Route, o.Result}] = o.Count
	}
	for _, u := range totals.Unmatched {
		counts[counter{name: u.Request}] = u.Count
	}
	maps.DeleteFunc(s.sent, func(c counter, n uint64) bool { return counts[c] < n }) // these counters have started again
	news := slices.DeleteFunc(slices.Collect(maps.Keys(counts)), func(c counter) bool { return counts[c] == s.sent[c] })
	if len(news) == 0 && (len(totals.Observing) == 0 || time.Since(s.announcedAt) < announceInterval) {
		return
	}
	// A report that fails may still arrive, so it cannot be repeated. The announcement can, and it tests the connection.
	if !s.announce(ctx, totals.Observing) {
		return
	}
	if s.announcedAt = time.Now(); s.sent == nil {
		s.sent = map[counter]uint64{}
	}
	for chunk := range slices.Chunk(news, MaxReportEntries) {
		var r Report
		for _, c := range chunk {
			if n := counts[c] - s.sent[c]; c.result == "" {
				r.Unmatched = append(r.Unmatched, UnmatchedCount{Request: c.name, Count: n})
			} else {
				r.Observed = append(r.Observed, ObservedCount{Route: c.name, Result: c.result, Count: n})
			}
			s.sent[c] = counts[c]
		}
		if !s.report(ctx, r) {
			return
		}
	}
}

// announce sends at least one report without counts, and reports whether all have arrived.
func (s *Sender) announce(ctx context.Context, routes []string) bool {
	for first := true; first || len(routes) > 0; first = false {
		var r Report
		for ; len(routes) > 0 && len(r.Observed) < MaxReportEntries; routes = routes[1:] {
			r.Observed = append(r.Observed, ObservedCount{Route: routes[0], Result: ObservedFirst})
		}
		if !s.report(ctx, r) {
			return false
		}
	}
	return true
}

// report sends one report, and reports whether it has arrived.
func (s *Sender) report(ctx context.Context, r Report) bool {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	return s.To.Report(ctx, r) == nil
}
