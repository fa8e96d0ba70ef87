package httpapi

import (
	"cmp"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/httpapi/confine"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
)

// This file keeps each call within its service (spec §3.22).

// confinedCalls are the endpoints that a service's token can use beside other services. A new endpoint is closed until it is added
// here, and then it has only the interfaces in confinedTable.
var confinedCalls = []string{
	"reserve", "complete", "release", "renew", "batch", "answer", "questions", "route_list", "route_claim", "report",
	"get", "list", "history", "search", "marker_list", "remembered", "whoami", "cluster", "events",
}

// confinedTable returns the Table for the calls of a service.
func (a *api) confinedTable(service string) *Table {
	if t, ok := a.tables.Load(service); ok {
		return t.(*Table)
	}
	s := confine.Service(service)
	reader := confine.Reader{Service: s, Searcher: a.Searcher, History: a.History, Markers: a.Markers, Memory: a.Remembered}
	t := &Table{
		Keeper: confine.Keeper{Service: s, Next: a.Keeper}, Internal: confine.Keeper{Service: s, Next: a.Internal},
		Lookups: confine.Lookups{Service: s, Next: a.Lookups}, Routes: confine.Routes{Service: s, Next: a.Routes},
		Searcher: reader, History: reader, Markers: reader, Remembered: reader,
	}
	a.tables.Store(service, t)
	return t
}

// enterService sets the Table and the tenant of the call. For a service's token, it is the only way to the table.
func (c *call) enterService(e endpoint) error {
	named := c.r.Header.Get(wire.ServiceHeader)
	c.Table, c.id.Tenant = &c.api.Table, c.caller.Tenant
	if !c.caller.confined {
		return c.useService(named)
	}
	own := stored.ServiceName(c.caller.Tenant)
	if !slices.Contains([]string{"", wire.AllServices, onced.DefaultService, own}, named) {
		return onced.Problemf(onced.CodeForbidden, "the token does not belong to the service %.60q", named)
	}
	if slices.Contains(confinedCalls, e.name) {
		c.Table, c.id.Tenant = c.confinedTable(own), onced.LocalTenant(c.caller.Tenant)
	} else if c.caller.hasNeighbors && c.caller.Roles&^tokens.ServiceRoles&e.right == 0 {
		return onced.Problemf(onced.CodeForbidden, "this call covers all services, so the token of one service cannot make it")
	}
	return nil
}

// fullTenant returns the name by which operators know a tenant of the call.
func (c *call) fullTenant(tenant string) string {
	switch {
	case onced.ServiceOf(tenant) != "":
		return tenant
	case c.caller.confined:
		return onced.FullTenant(onced.ServiceOf(c.caller.Tenant), tenant)
	}
	return onced.FullTenant(c.service, tenant)
}

// useService limits an operator's call to the service that it names, if any.
func (c *call) useService(named string) error {
	switch own := onced.ServiceOf(c.id.Tenant); {
	case named == "" || named == wire.AllServices:
		return nil
	case own == "":
		c.id.Tenant = onced.FullTenant(named, c.id.Tenant)
	case own != named:
		return onced.Problemf(onced.CodeInvalidRequest, "the tenant %s does not belong to the service %.60q", c.id.Tenant, named)
	}
	c.service = named
	if err := c.caller.requireAllTenants(); err != nil && c.id.Tenant != c.caller.Tenant && c.caller.Roles&tokens.MayReadKeys != 0 {
		return err
	}
	return c.tokenAuth().findService(c.r.Context(), named, false)
}

// requireService refuses a change that could hit another service than the operator has in mind.
func (c *call) requireService() error {
	if c.service != "" || c.tokenAuth().services().Private == nil {
		return nil
	}
	return onced.Problemf(onced.CodeInvalidRequest, "the cluster has several services, so name one with --service, or in the header %s; nothing was changed", wire.ServiceHeader)
}

var errOtherService = onced.Problemf(onced.CodeInvalidRequest,
	"the import has keys of another service than it names, and exported keys cannot move to another service")

// checkImport refuses an import with keys or routes of another service than it names, or of one that does not exist.
func (c *call) checkImport(r admin.ImportRequest) error {
	if c.r.Header.Get(wire.ServiceHeader) != wire.AllServices {
		if err := c.requireService(); err != nil {
			return err
		}
	}
	var names []string
	for _, item := range r.Items {
		if !admin.IsMemoID(item.ID) {
			names = append(names, item.Tenant)
		} else if memos, _ := item.Memos(); slices.ContainsFunc(memos, func(m stored.Memo) bool { return !m.InService(c.service) }) {
			return errOtherService
		}
	}
	for _, route := range r.Routes {
		names = append(names, route.ID)
	}
	for _, name := range names {
		service := stored.ServiceName(name)
		if service != cmp.Or(c.service, service) {
			return errOtherService
		}
		if err := c.tokenAuth().findService(c.r.Context(), service, false); err != nil {
			return err
		}
	}
	return nil
}

// tokenAuth returns nil if the node requires no tokens.
func (a *api) tokenAuth() *TokenAuth {
	auth, _ := a.Authenticator.(*TokenAuth)
	return auth
}
