package server

import (
	"fmt"
	"os"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/reports"
)

// recentCounts returns the last 24 hours of the node's reports, and of its own gateway.
func (s *nodeServer) recentCounts() reports.Reported {
	if s.gateway == nil {
		return s.reports.Recent()
	}
	return reports.Sum(s.reports.Recent(), s.gateway.RecentCounts())
}

// totalCounts is like recentCounts, for the metrics.
func (s *nodeServer) totalCounts() reports.Reported {
	if s.gateway == nil {
		return reports.Sum(s.reports.Totals())
	}
	return reports.Sum(s.reports.Totals(), s.gateway.TotalCounts())
}

// totalCounts returns what the gateway sends to its cluster. A rejected certificate is a warning, because nodes of earlier
// releases accept any kind of warning, but no new field.
func (g *standaloneGateway) totalCounts() reports.Reported {
	totals := g.gateway.TotalCounts()
	if name := g.nameIf(reports.NodeCertificate); name != "" {
		totals.Warnings = append(totals.Warnings, reports.Warning{Kind: reports.NodeCertificate, Subject: name})
	}
	return totals
}

// failedReload returns the name of the gateway while its last reload has failed, and otherwise "".
func (g *standaloneGateway) failedReload() string { return g.nameIf(admin.FindingReloadFailed) }

// nameIf returns the name of the gateway while it has a finding of the given kind, and otherwise "".
func (g *standaloneGateway) nameIf(kind admin.FindingKind) string {
	if !(admin.MemberInfo{Findings: g.findings.List()}).Reports(kind) {
		return ""
	}
	machine, _ := os.Hostname() // The address is also useful without it.
	return fmt.Sprintf("%.100s on %.100s", g.gatewayURL(), machine)
}
