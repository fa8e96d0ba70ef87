package httpapi

import (
	"context"
	"slices"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/reports"
)

// tell adds the story to a history. It names operators and their reasons only if the caller may read decisions.
func (c *call) tell(ctx context.Context, h *admin.KeyHistory, withDecisions bool) {
	if !withDecisions {
		h.Decisions = slices.Clone(h.Decisions)
		for i := range h.Decisions {
			h.Decisions[i].Who, h.Decisions[i].Reason = "", ""
		}
	}
	status := c.Cluster.Status(ctx)
	sumReports(&status)
	reported := status.Reported
	if route := h.Record.Route; route != "" {
		h.Observing = slices.Contains(reported.Observing, route)
		h.Observed = slices.ContainsFunc(reported.Observed, func(o reports.ObservedCount) bool { return o.Route == route })
	} else {
		h.MayObserve = len(reported.Observed) > 0
	}
	h.Story = h.Tell()
}
