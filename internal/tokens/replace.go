package tokens

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// maxWarnedTenants limits the tenants that a warning lists.
const maxWarnedTenants = 5

// TenantWarning returns a warning if a new token could replace one with another default tenant, and otherwise "".
// Revoked and expired tokens count, because a token is often replaced only after it has ended.
func (c Credential) TenantWarning(file []Credential, cluster []admin.APIToken) string {
	replaced := c.Roles & MayUseKeys
	if c.Roles&RoleGateway != 0 && c.DefaultTenant() == FallbackTenant {
		replaced |= RoleClient // A service changes from client to gateway when it begins to use accounts.
	}
	others := slices.Clone(file)
	var ended []Credential
	for _, t := range cluster {
		if !t.Live() {
			ended = append(ended, CredentialOf(t))
		} else if t.Name != c.Name {
			others = append(others, CredentialOf(t))
		}
	}
	// A tenant that was carried over on purpose needs no warning about an earlier mistake, which has been revoked.
	carriedOver := slices.ContainsFunc(slices.Concat(others, ended), func(other Credential) bool {
		return other.Roles&replaced != 0 && other.Tenant == c.Tenant
	})
	if !carriedOver || c.DefaultTenant() == FallbackTenant {
		others = append(ended, others...)
	}
	names := map[string]string{} // one token for each tenant
	for _, other := range others {
		if other.Roles&replaced != 0 && other.DefaultTenant() != c.DefaultTenant() && onced.ServiceOf(other.Tenant) == onced.ServiceOf(c.Tenant) {
			names[other.DefaultTenant()] = other.Name
		}
	}
	if len(names) == 0 {
		return ""
	}
	var uses []string
	for _, tenant := range slices.Sorted(maps.Keys(names)) {
		uses = append(uses, fmt.Sprintf("the token %s has %q", names[tenant], tenant))
	}
	if len(uses) > maxWarnedTenants {
		uses = append(uses[:maxWarnedTenants], "and there are more")
	}
	flag := "--tenant"
	if c.Roles&ReachAllTenants != 0 {
		flag = "--default-tenant"
	}
	return fmt.Sprintf("the new token has the default tenant %q, but %s. If it replaces such a token, retries without an account run again: "+
		"revoke the new token, and create it with the old tenant as %s", c.DefaultTenant(), strings.Join(uses, ", "), flag)
}
