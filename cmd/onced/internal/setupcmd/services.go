package setupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/secretfile"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/tokens"
)

// This file decides whose keys a service uses. Its token's tenant says that, so services with the same tenant share everything.

const chooseKeys = "choose whose keys and orders %s uses. With --private, it has its own. With --share NAME, it uses those of %s. " +
	"Programs that pay or ship the same orders must share, or each could do so once"

// credential returns that of the new service. others are the credentials of the nodes, and known are the routes of the cluster.
func (c *Connect) credential(s *setup, others []tokens.Credential, known []routelist.RouteState) (tokens.Credential, error) {
	own := tokens.Credential{Name: c.Service, Tenant: c.Service, Roles: tokens.RoleGateway}
	tenants := map[string]string{} // by the names that --share takes
	for _, service := range s.services() {
		tenants[service] = "" // unknown, if the cluster stores its token
	}
	if slices.ContainsFunc(known, func(r routelist.RouteState) bool { return r.Private == "" }) { // A gateway in a node has no token.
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
			return own, errors.New("--private: default stands for the first service, so choose another name")
		}
	case tenants[c.Share] != "":
		own.Tenant = tenants[c.Share]
		own.Creates = onced.ServiceOf(own.Tenant) != "" // It can be the first to run.
	case c.Share != "":
		return own, fmt.Errorf("--share: the nodes' folders have no token of %.80q; the services are %s", c.Share, cmp.Or(names, "none"))
	case names != "":
		return own, fmt.Errorf(chooseKeys, c.Service, names)
	}
	return own, nil
}

// tenantOf returns the tenant of the token in a service's folder, or "" if the table lacks that.
func (s *setup) tenantOf(service string, table *tokens.Table) string {
	variables, _ := readFile(s.path(service, serviceFile))
	c, _ := table.Lookup(valueOf(variables, "ONCED_TOKEN"))
	return c.Tenant
}

// gatewaySecret returns the secret for a new gateway whose token has this tenant. Gateways that have chosen to share need the same one,
// because it is part of fingerprints and of some accounts. Services of 1.3.0 share without that choice, so it checks their orders.
func (s *setup) gatewaySecret(tenant string, table *tokens.Table, settings *routes.Settings) ([]byte, error) {
	secret := secretfile.Generate()
	for _, service := range s.foldersWith(gatewayFile) {
		var err error
		if other := s.tenantOf(service, table); other == tenant && tenant != "" {
			secret, err = readFile(s.path(service, secretFile))
		} else if onced.ServiceOf(other) == onced.ServiceOf(tenant) {
			err = s.checkPaymentNames(service, settings)
		}
		if err != nil {
			return nil, err
		}
	}
	return secret, nil
}

// checkPaymentNames returns an error if the orders of a new gateway would be those of another service.
func (s *setup) checkPaymentNames(service string, settings *routes.Settings) error {
	file, err := config.ReadRouteFile(s.path(service, gatewayFile))
	if err != nil {
		return err
	}
	other, err := file.Compile(nil)
	if err != nil { // It can need a file that only its machines have. The gateways also report a shared name.
		return nil
	}
	for _, p := range settings.Policies {
		same := func(o *routes.Policy) bool { return o.PaymentName() == p.PaymentName() }
		if p.HasPays() && slices.ContainsFunc(other.Policies, same) {
			return fmt.Errorf("%s already uses the name %q in pays, so its order 7 would block or pay this service's order 7: "+
				"set another name in pays; if both pay the same orders, use the folder of %[1]s instead", service, p.PaymentName())
		}
	}
	return nil
}
