package httpapi

import (
	"context"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/tokens"
)

// This file knows which services exist, and refuses a token that would lead its program to an empty table (spec §3.22).
// The methods also work on a nil *TokenAuth, which has no private service.

// created returns the private services that the cluster has stored.
func (a *TokenAuth) created() []string {
	if a == nil || a.cluster == nil {
		return nil
	}
	return a.cluster.PrivateServices()
}

// fileTokens returns the credentials in this node's tokens file.
func (a *TokenAuth) fileTokens() []tokens.Credential {
	if a == nil {
		return nil
	}
	return a.Table().Credentials()
}

// services includes the private ones that the tokens file creates at their first use.
func (a *TokenAuth) services() admin.Services {
	names := slices.Clone(a.created())
	var tenants []string
	for _, c := range a.fileTokens() {
		if c.Creates {
			names = append(names, onced.ServiceOf(c.Tenant))
		} else if c.Roles == tokens.RoleGateway && onced.ServiceOf(c.Tenant) == "" && !slices.Contains(a.created(), c.Tenant) {
			tenants = append(tenants, c.Tenant)
		}
	}
	slices.Sort(names)
	slices.Sort(tenants)
	if tenants = slices.Compact(tenants); names == nil && len(tenants) < 2 {
		return admin.Services{}
	}
	return admin.Services{Default: tenants, Private: slices.Compact(names)}
}

// findService returns a problem unless a service exists. It creates a private one if the tokens file or create says so.
func (a *TokenAuth) findService(ctx context.Context, name string, create bool) (err error) {
	if name == onced.DefaultService || slices.Contains(a.created(), name) {
		return nil
	}
	create = create || slices.Contains(a.services().Private, name)
	hasToken := slices.ContainsFunc(a.fileTokens(), func(c tokens.Credential) bool { // By its name, it can share another service.
		return c.IsConfined() && (c.Tenant == name || c.Name == name && onced.ServiceOf(c.Tenant) != name)
	})
	switch {
	case a == nil || a.cluster == nil:
	case create && !hasToken:
		_, err = a.cluster.ChangeAPITokens(ctx, admin.APITokenChange{AddService: name})
	default: // Another node may have created it a moment ago.
		_, err = a.cluster.ListAPITokens(ctx)
	}
	switch {
	case err != nil || slices.Contains(a.created(), name):
		return err
	case create:
		return onced.Problemf(onced.CodeForbidden, "%s cannot become a private service, because another service has a token, keys, or routes "+
			"under that name, whose retries would run again; see docs/cluster.md#several-services", name)
	}
	return onced.Problemf(onced.CodeForbidden, "the cluster has no private service %.60q; a new one needs a token with --private, and the first service's tokens have only --tenant", name)
}

// checkTenant returns a problem if a token, or the tenant that it names, leads to a service that it must not use.
func (a *TokenAuth) checkTenant(ctx context.Context, c tokens.Credential, tenant string) error {
	switch {
	case !c.IsConfined():
	case !stored.InService(tenant, stored.ServiceName(c.Tenant)):
		return onced.Problemf(onced.CodeForbidden, "the tenant %s does not belong to the token's service", tenant)
	case slices.Contains(a.created(), c.Tenant):
		return onced.Problemf(onced.CodeForbidden, "the token has the tenant %s, so it would not find the keys of the private service %[1]s: "+
			"create it with --service %[1]s instead; see docs/security.md#replace-a-token", c.Tenant)
	}
	return a.findService(ctx, stored.ServiceName(tenant), false)
}

// CheckCluster returns a problem if the cluster has a private service. This node would give it the keys of the default one.
func (a NoAuth) CheckCluster() error {
	if a.Cluster == nil || len(a.Cluster.PrivateServices()) == 0 {
		return nil
	}
	return onced.Problemf(onced.CodeUnavailable, "the cluster has a private service, so this node needs tokens_file to tell the services apart")
}
