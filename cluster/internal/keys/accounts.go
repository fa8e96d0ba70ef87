package keys

import (
	"net/url"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/store"
)

// This file finds the tenants of an account. A tenant shows the account's name with underscores for other characters, so
// only its hash tells whose it is.

// tenantsOf returns the tenants that certainly belong to an account: the one that a library or a header gives it, and one for
// each issuer of JWTs that the gateways have noted. The service "" stands for all.
func (k *Calls) tenantsOf(account, service string) (map[string]bool, error) {
	tenants := map[string]bool{}
	for _, service := range k.table.Services(service) {
		tenants[onced.FullTenant(service, onced.TenantOf(account))] = true
		for subject, claim := range k.issuerSubjects() {
			q := store.ListQuery{Tenant: onced.FullTenant(service, stored.IssuerTenant), Scope: new(stored.InternalScope), Prefix: subject + "/"}
			err := k.table.ListAll(q, func(note store.ListRow) error {
				if note.Row.Phase != fsm.PhaseCompleted {
					return nil
				}
				response, err := fsm.DecodeResponse(note.Row.Response)
				if err == nil {
					tenants[onced.FullTenant(service, stored.TokenTenant(string(response.Body), claim, account))] = true
				}
				return err
			})
			if err != nil {
				return nil, err
			}
		}
	}
	return tenants, nil
}

// issuerSubjects returns the claim for each subject under which the gateways can have noted issuers.
func (k *Calls) issuerSubjects() map[string]string {
	claims := map[string]string{}
	for _, route := range k.table.Meta().RouteList().Routes {
		escaped, isJWT := strings.CutPrefix(route.Setting("tenant"), "jwt:")
		if claim, err := url.PathUnescape(escaped); isJWT && err == nil {
			claims[stored.IssuerSubject(route.Service, claim)] = claim
			claims[stored.IssuerSubject("", claim)] = claim // The gateways in the nodes claim their routes under a default name.
		}
	}
	return claims
}

// listedFor returns which tenants a list of an account includes. Besides the certain ones, those are the tenants that spell out
// its whole name, as under an issuer without a note. An underscore could stand for another character.
func (k *Calls) listedFor(account, service string) (func(tenant string) bool, error) {
	certain, err := k.tenantsOf(account, service)
	isWhole := onced.TenantPrefix(account+"x") == account+"x" && !strings.Contains(account, "_")
	return func(tenant string) bool { return certain[tenant] || onced.LocalTenant(tenant) == account || isWhole }, err
}

// selectsTenant reports whether a tenant that can belong to the erasure's account certainly does. It notes the others.
func (e *erasure) selectsTenant(tenant string) bool {
	if !e.tenants[tenant] {
		e.result.Add(onced.EraseResult{Uncertain: []string{tenant}})
	}
	return e.tenants[tenant]
}
