package stored

import (
	"cmp"

	"github.com/onced/onced"
)

// ClusterTenant has the cluster's own records.
const ClusterTenant = "onced:cluster"

// ServiceName returns the name of the service that a tenant or a route's digest belongs to. Unlike onced.ServiceOf, it is never "".
func ServiceName(tenant string) string { return cmp.Or(onced.ServiceOf(tenant), onced.DefaultService) }

// InService reports whether a tenant or a route's digest belongs to a service. The service "" stands for the whole cluster.
// Two tenants belong to no service, because they have data of all.
func InService(tenant, service string) bool {
	return service == "" || ServiceName(tenant) == service && tenant != NotificationTenant && tenant != ClusterTenant
}
