package client

import (
	"context"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// earlierFingerprint returns the default fingerprint of the first release, which did not cover a form that an outer
// handler had read. See protect.MayBeEarlier.
func earlierFingerprint(r *http.Request, body []byte) string {
	return digester.Sum(asReceived(r, body))
}

// findEarlierTenant selects the tenant in which the first release has stored the request's key, if it has. That release
// used every valid name as the tenant, but onced.TenantOf changes one that ends like a hash. Without this search, a
// retry of such an account would run again.
func (o *operation) findEarlierTenant() error {
	account := o.account
	if o.id.Tenant == account || onced.CheckTenant(account) != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(o.r.Context()), o.CallTimeout)
	defer cancel()
	id := onced.ID{Tenant: account, Scope: o.id.Scope, Key: o.id.Key}
	rec, err := o.keeper.Get(ctx, onced.GetRequest{ID: id})
	if code := onced.CodeOf(err); code == onced.CodeKeyNotFound || code == onced.CodeForbidden { // The token can be for one tenant.
		return nil
	}
	if err == nil && protect.MayBeEarlier(rec) && !rec.Imported { // Later records belong to the account with this hash.
		o.id.Tenant, o.earlierTenant = account, true
	}
	return err
}
