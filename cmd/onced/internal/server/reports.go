package server

import (
	"github.com/onced/onced"
	"github.com/onced/onced/internal/reports"
)

// recentCounts returns the last 24 hours of the node's reports, and of its own gateway.
func (s *nodeServer) recentCounts() onced.Reported {
	if s.gateway == nil {
		return s.reports.Recent()
	}
	return reports.Sum(s.reports.Recent(), s.gateway.RecentCounts())
}

// totalCounts is like recentCounts, for the metrics.
func (s *nodeServer) totalCounts() onced.Reported {
	if s.gateway == nil {
		return reports.Sum(s.reports.Totals())
	}
	return reports.Sum(s.reports.Totals(), s.gateway.TotalCounts())
}
