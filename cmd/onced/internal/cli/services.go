package cli

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/wire"
)

// This file chooses the service of a command (spec §3.22).

// Services returns those of the cluster. A service's own token sees none.
func (c *ClusterFlags) Services(a *App) (admin.Services, error) {
	var caller struct{ Services admin.Services }
	err := c.bind(a)
	if plain := *c; err == nil {
		plain.Tenant, plain.Service, plain.service = "", "", ""
		err = plain.TryNodes(a, func(n NodeAPI) error { return n.Call(a.Ctx, http.MethodGet, "/v1/whoami", nil, &caller) })
	}
	return caller.Services, err
}

// choices returns the flags from which the user has to choose.
func choices(s admin.Services) string {
	return Printable("--service " + strings.Join(append([]string{s.DefaultName()}, s.Private...), " or --service "))
}

// UseService limits the calls to the service in --service, if any, and gives --tenant its full name.
func (c *ClusterFlags) UseService(a *App) error {
	if c.Service == "" || c.service != "" {
		return nil
	}
	services, err := c.Services(a)
	if err != nil {
		return err
	}
	if c.service = services.Find(c.Service); c.service == "" {
		return Refuse(fmt.Errorf("--service: %.60q has no keys of its own, or your token cannot choose it; use %s", c.Service, choices(services)))
	}
	if c.Tenant != "" && onced.ServiceOf(c.Tenant) == "" {
		c.Tenant = onced.FullTenant(c.service, c.Tenant)
	}
	return nil
}

// RequireService is like UseService, for a command that must act on one service. A full name in --tenant also chooses it.
func (c *ClusterFlags) RequireService(a *App) error {
	if c.Service = cmp.Or(c.Service, onced.ServiceOf(c.Tenant)); c.Service != "" {
		return c.UseService(a)
	}
	services, err := c.Services(a)
	if len(services.Private) > 0 {
		return Refuse(fmt.Errorf("nothing was changed, because the cluster has several services; add %s", choices(services)))
	}
	return err
}

// ServicesInReach returns each service that the flags can mean, or only "" if the cluster has no private one.
func (c *ClusterFlags) ServicesInReach(a *App) []string {
	switch services, _ := c.Services(a); { // It only adds to a note.
	case len(services.Private) == 0:
		return []string{""}
	case c.Tenant == "" && c.service == "":
		return append(services.Private, onced.DefaultService)
	}
	return []string{cmp.Or(c.service, stored.ServiceName(c.Tenant))}
}

// UseAllServices lets an import bring the keys of all services.
func (c *ClusterFlags) UseAllServices() { c.service = wire.AllServices }

// ChosenService returns the service of UseService, or "".
func (c *ClusterFlags) ChosenService() string { return c.service }

// ServiceFlag returns what a suggested command needs to act on a service, which can be "".
func ServiceFlag(service string) string {
	if service == "" {
		return ""
	}
	return " --service=" + ShellQuote(service)
}
