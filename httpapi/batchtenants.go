package httpapi

import (
	"github.com/onced/onced"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
)

// authorizeTenants makes each operation fail whose tenant the caller could not name in the header of an individual call.
func (c *call) authorizeTenants(operations []wire.Operation) {
	var other *call // c with a header that can be changed
	var verdicts map[string]error
	for i, operation := range operations {
		if operation.Err != nil {
			continue
		}
		_, id := describeRequest(operation.Request)
		if id.Tenant == c.id.Tenant {
			continue
		}
		if other == nil {
			other, verdicts = &call{api: c.api, r: c.r.Clone(c.r.Context())}, map[string]error{}
		}
		err, known := verdicts[id.Tenant]
		if !known {
			other.r.Header.Set(TenantHeader, id.Tenant)
			var caller Caller
			caller, err = other.authenticate(endpoint{right: tokens.MayUseKeys})
			// The operation runs with the roles of the batch. A custom Authenticator can choose others, or another tenant.
			if err == nil && (caller.Tenant != id.Tenant || caller.Roles != c.caller.Roles) {
				err = onced.Problemf(onced.CodeInvalidRequest, "the credentials allow the tenant %s only in the %s header", id.Tenant, TenantHeader)
			}
			verdicts[id.Tenant] = err
		}
		if err != nil {
			operations[i] = wire.Operation{Err: err}
		}
	}
}
