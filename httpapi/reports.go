package httpapi

import (
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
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
	degrades := func(w reports.Warning) bool { return w.Kind == reports.NodeCertificate }
	if r.FailedReload != "" || slices.ContainsFunc(r.Warnings, degrades) {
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

// warnOfLostResult adds a warning to the status if a step that cannot be repeated was completed without its result. response can be nil.
func (c *call) warnOfLostResult(record onced.Record, response *onced.Response) {
	if record.Step != nil && record.OnLapse == onced.Hold && response != nil && response.BodyOmitted && c.Reporter != nil {
		warning := reports.Warning{Kind: reports.LostResult, Subject: record.Step.Name}
		_ = c.Reporter.Report(c.r.Context(), reports.Report{Warnings: []reports.Warning{warning}}) // The step is stored in any case.
	}
}

// sumReports replaces the reports of the members by their sum.
func sumReports(status *admin.ClusterStatus) {
	var all []reports.Reported
	for i := range status.Members {
		if m := &status.Members[i]; m.Reported != nil {
			all, m.Reported = append(all, *m.Reported), nil
		}
	}
	status.Reported = reports.Sum(all...)
}

// visibleTo returns the part of the status that the caller may see.
func visibleTo(caller Caller, status admin.ClusterStatus) admin.ClusterStatus {
	switch {
	case caller.seesOnlyHealth():
		return healthOnly(status)
	case caller.Roles.Check(tokens.MayReadTenantMetrics) != nil:
		return withoutTenants(status)
	}
	return status
}

// withoutTenants removes the parts of a status that can name services, tenants, or their customers.
func withoutTenants(status admin.ClusterStatus) admin.ClusterStatus {
	status.Services = admin.Services{}
	status.UnknownGroups = nil // A reason can contain any text.
	status.Unmatched, status.UnconfirmedOrders.Latest, status.Members = nil, nil, slices.Clone(status.Members)
	for i := range status.Members {
		m := &status.Members[i]
		m.Redis = nil
		m.Findings = without(m.Findings, func(f admin.Finding) bool { return f.Kind == admin.FindingRefusedService })
	}
	status.Warnings = without(status.Warnings, func(w reports.Warning) bool { return w.Kind == reports.EndedToken })
	status.Hints = without(status.Hints, func(text string) bool { return strings.HasPrefix(text, admin.EndedTokenHint) })
	problems := without(status.Problems, func(text string) bool { return strings.HasPrefix(text, refusalPrefix) })
	if len(problems) < len(status.Problems) {
		status.Problems = append(problems, hiddenProblem)
	}
	return status
}

// without is like slices.DeleteFunc, but does not change list, which other callers receive too.
func without[T any](list []T, hidden func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), hidden)
}

const hiddenProblem = "the cluster has a problem, which an operator can see"

// healthOnly returns whether the cluster works, without routes, counts, or texts. It lists the fields that it keeps, so that
// a new one stays hidden.
func healthOnly(s admin.ClusterStatus) admin.ClusterStatus {
	visible := admin.ClusterStatus{
		ClusterID: s.ClusterID, NodeID: s.NodeID, Role: s.Role, Leader: s.Leader, Term: s.Term, Health: s.Health,
		Members: []admin.Member{}, Problems: []string{},
	}
	for _, m := range s.Members {
		info := admin.MemberInfo{API: m.API}
		visible.Members = append(visible.Members, admin.Member{ID: m.ID, Address: m.Address, Voter: m.Voter, Role: m.Role, MemberInfo: info})
	}
	if len(s.Problems) > 0 {
		visible.Problems = []string{hiddenProblem}
	}
	return visible
}
