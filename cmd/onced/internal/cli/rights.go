package cli

import (
	"net/http"
	"strings"

	"github.com/onced/onced/internal/tokens"
)

// tokenLimits says what the command's token cannot read. A command checks it before it widens a search, so that
// the audit log does not show forbidden calls that the user never asked for.
type tokenLimits struct {
	OneTenant, NoDecisions bool
}

// Limits returns the limits of the token, or none if they are unknown.
func (c *ClusterFlags) Limits(a *App) tokenLimits {
	var caller struct {
		Roles           []string
		ReadsAllTenants bool `json:"reads_all_tenants"`
	}
	if c.Token == "" || c.TryNodes(a, func(n NodeAPI) error { return n.Call(a.Ctx, http.MethodGet, "/v1/whoami", nil, &caller) }) != nil {
		return tokenLimits{}
	}
	roles, err := tokens.ParseRoles(strings.Join(caller.Roles, ","))
	if err != nil {
		return tokenLimits{}
	}
	return tokenLimits{OneTenant: roles&tokens.MayChooseTenant == 0 && !caller.ReadsAllTenants, NoDecisions: roles&tokens.MayReadDecisions == 0}
}
