package onced

import (
	"cmp"
	"strings"
)

// A private service has its own keys (spec §3.22). Its programs never see that, but the cluster stores its tenant ann under a
// full name such as billing/ann, and operators use that name.

// DefaultService names the service of all tenants that belong to no private service.
const DefaultService = "default"

const maxServiceName = 40

// ServiceOf returns the private service in the full name of a tenant, or "".
func ServiceOf(tenant string) string {
	return tenant[:max(strings.IndexByte(tenant, '/'), 0)]
}

// LocalTenant returns a tenant as its own service names it.
func LocalTenant(tenant string) string { return tenant[strings.IndexByte(tenant, '/')+1:] }

// FullTenant returns the full name of a service's tenant. The service can be "" or DefaultService.
func FullTenant(service, tenant string) string {
	if cmp.Or(service, DefaultService) == DefaultService {
		return tenant
	}
	return service + "/" + tenant
}

// CheckFullTenant is like CheckTenant, but also accepts the full name of a private service's tenant.
func CheckFullTenant(name string) error {
	service := ServiceOf(name)
	switch {
	case service == "":
		return CheckTenant(name)
	case !validTenant(service) || len(service) > maxServiceName || service == DefaultService:
		return Problemf(CodeInvalidRequest, "%.60q cannot be the name of a private service", service)
	}
	return CheckTenant(LocalTenant(name))
}
