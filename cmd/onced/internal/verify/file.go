package verify

import (
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/stored"
)

// File is a valid gateway block.
type File struct {
	Config   *routes.Config
	Settings *routes.Settings
}

// SetUpstream replaces the address of the service.
func (f *File) SetUpstream(address string) (err error) {
	settings := *f.Settings
	if settings.Upstream, err = upstream.ParseURL(address); err == nil {
		f.Settings = &settings
	}
	return err
}

// Check returns the advice for the whole block.
func (f File) Check() []Check {
	checks := f.checkGateway()
	for _, p := range f.Settings.Policies {
		checks = append(checks, f.checkRoute(p))
	}
	if !slices.ContainsFunc(f.Settings.Policies, (*routes.Policy).Protected) {
		checks = append(checks, result(Error, "no route protects a request").fix("add one to routes, such as match: POST /charge").named("routes"))
	}
	return checks
}

// route returns a route as it is written.
func (f File) route(p *routes.Policy) routes.Route {
	i := slices.IndexFunc(f.Settings.Policies, func(written *routes.Policy) bool { return written == p || written.Implied == p })
	if f.Settings.Policies[i] != p { // The route's other options describe its POST.
		return routes.Route{Match: p.Match, Mode: f.Config.Routes[i].Mode}
	}
	return f.Config.Routes[i]
}

// accountOption is the name that JSON has had for the check of the option account since its release. See Check.Title.
const accountOption = "tenant"

// Title returns the name of the check for people.
func (c Check) Title() string {
	if c.Name == accountOption {
		return "account"
	}
	return c.Name
}

// checkGateway judges the options that all routes share.
func (f File) checkGateway() []Check {
	service := result(OK, "its name is %s", f.Config.Service)
	if f.Config.Service == "" {
		service = result(Warning, "the service has no name, so a change of settings can hide live keys").
			fix("add service: NAME to the gateway block, the same on all gateways of this service")
	}
	tenant := result(OK, "accounts come from %s", f.Config.Tenant)
	switch account := f.Settings.Account; {
	case account.Single():
		tenant = result(Note, "all callers share their keys and stored responses").
			fix("if they have separate accounts, set account to header:NAME or jwt:CLAIM")
	case account.FromService():
	case account.FromToken() && f.Config.JWTAudience == "":
		tenant = result(Note, "tokens for other services also give access to stored responses").fix("if the issuer serves any, set jwt_audience")
	case account.FromCookie():
		tenant = result(Note, "a retry with another value of the cookie can run the operation again").
			fix("if your service replaces this cookie, name one that keeps its value")
	case account.FromCredentials() && !account.FromToken():
		tenant = result(Note, "a retry with refreshed credentials runs the operation again").
			fix("if credentials can change, set account to jwt:CLAIM or header:NAME, or let the service name the account with authorize")
	}
	return []Check{service.named("service"), tenant.named(accountOption)}
}

// checkRoute judges the options of a route. The result has the level of the worst finding, and the texts of all.
func (f File) checkRoute(p *routes.Policy) Check {
	findings := f.routeFindings(p)
	if p.CanProbe() && !p.ProbeByAccount && !f.Settings.Account.Single() {
		findings = append(findings, result(Warning, "after a restore, operations that the lookup finds become unknown").
			fix("test the lookup with a sample request and --other-account, and then set lookup_by_account: true"))
	}
	return combine(findings, "protected, with a lookup").named(p.Match)
}

// rememberedFor is how long once_per lasts by default (spec §3.21).
const rememberedFor = stored.RememberedDays * 24 * time.Hour

// routeFindings returns the doubts about a route that no request can remove.
func (f File) routeFindings(p *routes.Policy) (findings []Check) {
	r := f.route(p)
	if !p.Protected() {
		return []Check{result(Note, "not protected, because of key: off")}
	}
	if p.Observes {
		findings = append(findings, result(Warning, "it only observes, so duplicates reach the service").fix("remove mode: %s", r.Mode))
	}
	switch {
	case p.CanProbe():
	case p.HasPays():
	case p.OnLapse == onced.Retry:
		findings = append(findings, result(Warning, "an operation whose outcome is unknown runs again").
			fix("unless the service deduplicates by key, remove on_unknown: retry, and set lookup"))
	default:
		variable := "{key}"
		if len(r.KeyFrom) == 1 && !p.KeysInHeaders() {
			variable = "{" + strings.Join(r.KeyFrom[0], "}/{") + "}"
		}
		findings = append(findings, result(Warning, "it has no lookup, so unknown outcomes need an operator, and a restore can repeat operations").
			fix(`set lookup, such as "GET /charges/%s"`, variable))
	}
	if p.HasPays() {
		findings = append(findings, paysFindings(p, r)...)
	}
	// onced's own clients can retry for this long (docs/lookups.md).
	retries := p.Timeout + p.ProbeAfter + time.Minute
	if kept := p.Retention + p.Tombstone; kept < retries && !p.RemembersRequests() {
		findings = append(findings, result(Warning, "a retry after %s runs the operation again", kept).
			fix("set retention to more than any client retries, at least %s", retries))
	}
	lasts := p.GuardLasts().Truncate(time.Second)
	if p.HasOncePer() && !p.HasPays() && !p.RemembersRequests() && lasts < rememberedFor {
		findings = append(findings, result(Note, "after %s, a new key can run for the same value again", lasts).fix("set tombstone, such as 90d"))
	}
	if r.Key == "optional" && !p.HasPays() {
		findings = append(findings, result(Note, "requests without a key are not protected").fix("once all clients send one, remove key: optional"))
	}
	return findings
}

// combine returns one result for all findings, or one that passed with the given summary.
func combine(findings []Check, passed string) Check {
	if len(findings) == 0 {
		return result(OK, "%s", passed)
	}
	var summaries, fixes []string
	for _, f := range findings {
		summaries = append(summaries, f.Summary)
		if f.Fix != "" {
			fixes = append(fixes, f.Fix)
		}
	}
	return Check{Level: Worst(findings), Summary: strings.Join(summaries, "; "), Fix: strings.Join(fixes, "; ")}
}
