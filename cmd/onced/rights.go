package main

import (
	"net/http"
	"strings"

	"github.com/onced/onced/internal/tokens"
)

// tokenLimits says what the command's token cannot read. A command checks it before it widens a search, so that
// the audit log does not show forbidden calls that the user never asked for.
type tokenLimits struct {
	oneTenant, noDecisions bool
}

// limits returns the limits of the token, or none if they are unknown.
func (c *clusterFlags) limits(a *app) tokenLimits {
	var caller struct {
		Roles           []string
		ReadsAllTenants bool `json:"reads_all_tenants"`
	}
	if c.Token == "" || c.tryNodes(a, func(n nodeAPI) error { return n.call(a.ctx, http.MethodGet, "/v1/whoami", nil, &caller) }) != nil {
		return tokenLimits{}
	}
	roles, err := tokens.ParseRoles(strings.Join(caller.Roles, ","))
	if err != nil {
		return tokenLimits{}
	}
	return tokenLimits{oneTenant: roles&tokens.MayChooseTenant == 0 && !caller.ReadsAllTenants, noDecisions: roles&tokens.MayReadDecisions == 0}
}
