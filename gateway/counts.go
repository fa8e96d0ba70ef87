package gateway

import (
	"context"

	"github.com/onced/onced/internal/reports"
)

// counts contains a gateway's observed and unmatched requests. The zero value is ready to use.
type counts struct {
	reports.Store
	paths reports.RequestNames
}

func (c *counts) observed(route string, result reports.ObservedResult) {
	c.add(reports.Report{Observed: []reports.ObservedCount{{Route: reports.ShortenName(route), Result: result, Count: 1}}})
}

func (c *counts) add(r reports.Report) { _ = c.Report(context.Background(), r) } // It cannot fail.

// RecentCounts returns the observed and the unmatched requests of the last 24 hours, and the routes that observe now.
func (g *Gateway) RecentCounts() reports.Reported { return g.withObserving(g.counts.Recent()) }

// TotalCounts is like RecentCounts, but for counters: a count does not fall until its route or request disappears.
func (g *Gateway) TotalCounts() reports.Reported { return g.withObserving(g.counts.Totals()) }

// withObserving sets the routes that observe, and gives them a count for each result.
func (g *Gateway) withObserving(r reports.Reported) reports.Reported {
	r.Observing = nil
	for _, route := range g.config.Load().ObservingRoutes() {
		r.Observing = append(r.Observing, reports.ShortenName(route))
		for _, result := range reports.ObservedResults {
			r.Observed = append(r.Observed, reports.ObservedCount{Route: reports.ShortenName(route), Result: result})
		}
	}
	return reports.Sum(r)
}

// OnlyObserves reports whether a route observes and none protects, so that the gateway works without its cluster.
func (g *Gateway) OnlyObserves() bool { return g.config.Load().OnlyObserves() }
