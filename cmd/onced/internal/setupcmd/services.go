package setupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/secretfile"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/tokens"
)

// This file decides whose keys a service uses. Its token's tenant says that, so services with the same tenant share everything.

const chooseKeys = "choose whose keys and orders %s uses. With --private, it has its own. With --share NAME, it uses those of %s. " +
	"Programs that pay or ship the same orders must share, or each could do so once"

// credential returns that of the new service. others are the credentials of the nodes, and routes are those of the cluster.
func (c *Connect) credential(others []tokens.Credential, routes []routelist.RouteState) (tokens.Credential, error) {
	own := tokens.Credential{Name: c.Service, Tenant: c.Service, Roles: tokens.RoleGateway}
	tenants := map[string]string{}                                                                 // by the names that --share takes
	if slices.ContainsFunc(routes, func(r routelist.RouteState) bool { return r.Private == "" }) { // A gateway in a node has no token.
		tenants[onced.DefaultService] = tokens.FallbackTenant
	}
	for _, other := range others {
		if other.Name == c.Service || other.IsConfined() && other.Tenant == c.Service && c.Share == "" {
			return own, fmt.Errorf("%s already has a token in the nodes' folders, and %s", c.Service, alreadyConnected)
		}
		if other.IsConfined() && !strings.HasSuffix(other.Name, replacedSuffix) {
			tenants[other.Name] = other.DefaultTenant()
		}
	}
	switch names := strings.Join(slices.Sorted(maps.Keys(tenants)), " or "); {
	case c.Private:
		own.Tenant, own.Creates = c.Service+"/"+tokens.FallbackTenant, true
		if onced.CheckFullTenant(own.Tenant) != nil {
			return own, errors.New("--private: choose another name for the service")
		}
	case tenants[c.Share] != "":
		own.Tenant = tenants[c.Share]
		own.Creates = onced.ServiceOf(own.Tenant) != "" // It can be the first to run.
	case c.Share != "":
		return own, fmt.Errorf("--share: there is no service %.80q; use %s", c.Share, cmp.Or(names, "no flag for the first service"))
	case names != "":
		return own, fmt.Errorf(chooseKeys, c.Service, names)
	}
	return own, nil
}

// gatewaySecret returns the secret for a new gateway of the token with this tenant. Gateways that share their keys need the same one,
// because it is part of fingerprints and of some accounts.
func (s *setup) gatewaySecret(tenant string, table *tokens.Table) ([]byte, error) {
	for _, service := range s.foldersWith(secretFile) {
		variables, _ := readFile(s.path(service, serviceFile)) // Without it, the folder shares nothing.
		if other, ok := table.Lookup(valueOf(variables, "ONCED_TOKEN")); ok && other.Tenant == tenant {
			return readFile(s.path(service, secretFile))
		}
	}
	return secretfile.Generate(), nil
}
