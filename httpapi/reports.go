package httpapi

import (
	"github.com/onced/onced"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
	"slices"
)

func (c *call) report() error {
	data, err := c.requestBody()
	if err != nil {
		return err
	}
	r, err := wire.DecodeReport(data)
	if err != nil {
		return err
	}
	if r.FailedReload != "" {
		if err := c.caller.require(tokens.MayChooseTenant); err != nil {
			return err
		}
	}
	if err := c.Reporter.Report(c.r.Context(), r); err != nil {
		return err
	}
	c.replyNoContent()
	return nil
}

// sumReports replaces the reports of the members by their sum.
func sumReports(status *onced.ClusterStatus) {
	var all []onced.Reported
	for i := range status.Members {
		if m := &status.Members[i]; m.Reported != nil {
			all, m.Reported = append(all, *m.Reported), nil
		}
	}
	status.Reported = reports.Sum(all...)
}

// visibleTo returns the part of the status that the roles may see.
func visibleTo(roles tokens.Roles, status onced.ClusterStatus) onced.ClusterStatus {
	if roles.Check(tokens.MayReadTenantMetrics) != nil {
		status.Unmatched, status.Members = nil, slices.Clone(status.Members)
		for i := range status.Members {
			status.Members[i].Redis = nil
		}
	}
	return status
}
