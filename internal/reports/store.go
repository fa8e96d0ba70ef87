// Package reports counts the requests of routes that only observe, and the requests that match no route.
//
// Gateways and middleware send their counts to any node. Its [Store] keeps them in memory, and [Sum] combines the stores
// of all members. Everything is bounded: names beyond a limit are counted as [Other].
package reports

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// Other is the name of all routes or requests beyond the limit.
	Other = "other"
	// LostResult is the kind of warning that a node adds itself. Nothing repeats it, so it lasts as long as the counts.
	LostResult = "result"
	// NewIssuer is the kind of warning that a node adds after a reload has changed the issuer of its API certificate.
	NewIssuer = "issuer"
	// EndedToken is the kind of warning that a node adds after a service has used a token that has expired or was revoked.
	EndedToken = "token"
	// NodeCertificate is the kind of the finding and of the warning of a gateway that rejects the certificate of a node.
	NodeCertificate = "node_certificate"

	maxRoutes   = 200
	maxRequests = 50
	maxGateways = 20
	maxWarnings = 50
	maxSteps    = 10

	window = 24 * time.Hour   // how long counts are kept
	period = 10 * time.Minute // the precision of window
	// silence is the time without a report after which a route no longer counts as observing, and a warning ends.
	silence = 30 * time.Second
)

// Store contains the reports that a node has received in the last 24 hours. The zero value is empty, and is safe for
// concurrent use.
type Store struct {
	mu       sync.Mutex
	routes   table
	requests table
	reloads  table                 // the gateways whose reload has failed
	steps    table                 // those whose result was not kept
	warnings map[Warning]time.Time // when each was last reported
}

// table contains the entries of routes or requests by their name.
type table map[string]*entry

type entry struct {
	reportedAt time.Time
	series     map[ObservedResult]*series // a request has one, with the result ""
}

// series is a count over time.
type series struct {
	total   uint64        // also includes the periods that have left the window
	periods []periodCount // oldest first
}

type periodCount struct {
	start time.Time
	count uint64
}

// Report implements Reporter. The report must be valid.
func (s *Store) Report(_ context.Context, r Report) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.expire()
	if r.FailedReload != "" {
		s.reloads.entry(r.FailedReload, maxGateways, now)
	}
	for _, w := range r.Warnings {
		if w.Kind == LostResult {
			s.steps.entry(w.Subject, maxSteps, now)
		} else if _, ok := s.warnings[w]; ok || len(s.warnings) < maxWarnings {
			s.warnings[w] = now
		}
	}
	for _, o := range r.Observed {
		s.routes.entry(o.Route, maxRoutes, now).add(cmp.Or(o.Result, ObservedFirst), o.Count, now)
	}
	for _, u := range r.Unmatched {
		if u.Count > 0 {
			s.requests.entry(u.Request, maxRequests, now).add("", u.Count, now)
		}
	}
	return nil
}

// expire deletes the entries that have left the window, and returns the time.
func (s *Store) expire() time.Time {
	if s.routes == nil {
		s.routes, s.requests, s.reloads, s.steps, s.warnings = table{}, table{}, table{}, table{}, map[Warning]time.Time{}
	}
	now := time.Now()
	for _, t := range []table{s.routes, s.requests, s.steps} {
		maps.DeleteFunc(t, func(_ string, e *entry) bool { return now.Sub(e.reportedAt) >= window })
	}
	maps.DeleteFunc(s.reloads, func(_ string, e *entry) bool { return now.Sub(e.reportedAt) >= silence })
	maps.DeleteFunc(s.warnings, func(w Warning, at time.Time) bool {
		if w.Kind == NewIssuer || w.Kind == EndedToken { // Nothing repeats them regularly.
			return now.Sub(at) >= window
		}
		return now.Sub(at) >= silence
	})
	return now
}

// entry returns the entry of a name that is being reported.
func (t table) entry(name string, limit int, now time.Time) *entry {
	name = bounded(t, name, limit)
	if t[name] == nil {
		t[name] = &entry{series: map[ObservedResult]*series{}}
	}
	t[name].reportedAt = now
	return t[name]
}

// bounded returns name, or Other if m has no room for it.
func bounded[V any](m map[string]V, name string, limit int) string {
	if _, ok := m[name]; !ok && len(m) >= limit {
		return Other
	}
	return name
}

func (e *entry) add(result ObservedResult, n uint64, now time.Time) {
	s := e.series[result]
	if s == nil {
		s = &series{}
		e.series[result] = s
	}
	if n == 0 {
		return
	}
	s.periods = slices.DeleteFunc(s.periods, func(p periodCount) bool { return now.Sub(p.start) >= window })
	if len(s.periods) == 0 || now.Sub(s.periods[len(s.periods)-1].start) >= period {
		s.periods = append(s.periods, periodCount{start: now})
	}
	last := &s.periods[len(s.periods)-1]
	s.total, last.count = plus(s.total, n), plus(last.count, n)
}

// plus adds two counts without an overflow.
func plus(a, b uint64) uint64 { return min(a+b, MaxReportCount) }

// Recent returns the sums of the last 24 hours, in no particular order.
func (s *Store) Recent() Reported {
	return s.read(func(s *series, now time.Time) (n uint64) {
		for _, p := range s.periods {
			if now.Sub(p.start) < window {
				n = plus(n, p.count)
			}
		}
		return n
	})
}

// Totals is like Recent, but its counts never fall. A name disappears after 24 hours without a report.
func (s *Store) Totals() Reported {
	return s.read(func(s *series, _ time.Time) uint64 { return s.total })
}

func (s *Store) read(count func(*series, time.Time) uint64) (r Reported) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.expire()
	r.FailedReloads, r.Warnings = slices.Collect(maps.Keys(s.reloads)), slices.Collect(maps.Keys(s.warnings))
	for step := range s.steps {
		r.Warnings = append(r.Warnings, Warning{Kind: LostResult, Subject: step})
	}
	for route, e := range s.routes {
		if now.Sub(e.reportedAt) < silence {
			r.Observing = append(r.Observing, route)
		}
		for result, series := range e.series {
			r.Observed = append(r.Observed, ObservedCount{Route: route, Result: result, Count: count(series, now)})
		}
	}
	for request, e := range s.requests {
		r.Unmatched = append(r.Unmatched, UnmatchedCount{Request: request, Count: count(e.series[""], now)})
	}
	return r
}

// Sum adds up what several nodes have received, and sorts it. A count of 0 remains only for a route that is observing.
func Sum(nodes ...Reported) (sum Reported) {
	observed := map[ObservedCount]uint64{} // the keys have no Count
	unmatched := map[string]uint64{}
	for _, r := range nodes {
		sum.Observing = append(sum.Observing, r.Observing...)
		sum.FailedReloads = append(sum.FailedReloads, r.FailedReloads...)
		sum.Warnings = append(sum.Warnings, r.Warnings...)
		for _, o := range r.Observed {
			key := ObservedCount{Route: o.Route, Result: o.Result}
			observed[key] = plus(observed[key], o.Count)
		}
		for _, u := range r.Unmatched {
			unmatched[u.Request] = plus(unmatched[u.Request], u.Count)
		}
	}
	slices.Sort(sum.Observing)
	slices.Sort(sum.FailedReloads)
	sum.Observing, sum.FailedReloads = slices.Compact(sum.Observing), slices.Compact(sum.FailedReloads)
	slices.SortFunc(sum.Warnings, func(a, b Warning) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Subject, b.Subject))
	})
	sum.Warnings = slices.Compact(sum.Warnings)
	for o, n := range observed {
		if o.Count = n; n > 0 || slices.Contains(sum.Observing, o.Route) {
			sum.Observed = append(sum.Observed, o)
		}
	}
	slices.SortFunc(sum.Observed, func(a, b ObservedCount) int {
		return cmp.Or(cmp.Compare(a.Route, b.Route), cmp.Compare(a.Result, b.Result))
	})
	for request, n := range unmatched {
		if n > 0 {
			sum.Unmatched = append(sum.Unmatched, UnmatchedCount{Request: request, Count: n})
		}
	}
	slices.SortFunc(sum.Unmatched, func(a, b UnmatchedCount) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Request, b.Request))
	})
	return sum
}
