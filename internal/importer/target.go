package importer

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
)

// Route is the route of all records from Redis and PostgreSQL, so that operators can select them.
const Route = "import"

// Request is what a source knows about the request of an entry. Only the key is required.
type Request struct{ Account, Method, Path, Scope, Key string }

// Target is the gateway or the middleware that will receive the retries.
type Target struct {
	Gateway  *routes.Settings // nil for the middleware
	Defaults Request          // for what the entries do not contain
}

var errNoAccount = errors.New("the account is not known: set --account, or provide it with {account} in --pattern or with the column account")

// item returns an item with the ID under which a retry of the request will look for it.
func (t Target) item(r Request) (item onced.Item, err error) {
	r.Account, r.Scope = cmp.Or(r.Account, t.Defaults.Account), cmp.Or(r.Scope, t.Defaults.Scope)
	r.Method, r.Path = cmp.Or(r.Method, t.Defaults.Method), cmp.Or(r.Path, t.Defaults.Path)
	path, _, _ := strings.Cut(r.Path, "?") // A query can contain secrets.
	item = onced.Item{Route: Route, Request: strings.TrimSpace(r.Method + " " + path)}
	if r.Account == "" && (t.Gateway == nil || !t.Gateway.Account.Single()) {
		return item, errNoAccount
	}
	if t.Gateway == nil {
		item.Tenant, item.Scope = onced.TenantOf(r.Account), r.Scope
		item.Key, err = onced.StoredKey(r.Key)
		return item, err
	}
	if item.Tenant, err = t.Gateway.Account.TenantOf(r.Account); err != nil {
		return item, err
	}
	item.Scope, item.Key, err = t.Gateway.Locate(r.Method, r.Path, r.Key)
	if errors.Is(err, routes.ErrNoRequest) {
		err = fmt.Errorf("%w: set --request, or provide them with --pattern or with the columns method and path", err)
	}
	return item, err
}

// secretAccounts reports whether accounts are the credentials of clients, which must not appear in messages.
func (t Target) secretAccounts() bool {
	return t.Gateway != nil && t.Gateway.Account.FromCredentials() && !t.Gateway.Account.FromToken()
}
