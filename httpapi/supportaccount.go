package httpapi

import (
	"context"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/wire"
)

// useTenantOfAccount lets the tenant of a new support token be an account whose keys are in a tenant with another name, as with
// JWTs. It decides once, so that no token ever reaches more than its creator was shown.
func (c *call) useTenantOfAccount(ctx context.Context, body *wire.TokenCreate) error {
	account := onced.LocalTenant(body.Tenant)
	if account == "" || !slices.Equal(body.Roles, []string{"support"}) {
		return nil
	}
	r := onced.ListRequest{AllTenants: true, OfService: stored.ServiceName(body.Tenant), Account: account, Limit: onced.MaxListLimit}
	var tenants []string
	for more := true; more; more = r.Cursor != "" {
		page, err := c.Keeper.List(ctx, r)
		if err != nil {
			return err
		}
		for _, record := range page.Records {
			if record.Tenant == body.Tenant {
				return nil
			}
			tenants = append(tenants, record.Tenant)
		}
		tenants, r.Cursor = slices.Compact(tenants), page.NextCursor
	}
	if len(tenants) > 1 {
		return onced.Problemf(onced.CodeInvalidRequest, "the account has several tenants, which can be different customers; choose one of %s",
			strings.Join(tenants, ", "))
	}
	if len(tenants) == 1 {
		body.Tenant = tenants[0]
	}
	return nil
}
