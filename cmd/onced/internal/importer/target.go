package importer

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
)

// Route is the route of all records from Redis and PostgreSQL, so that operators can select them.
const Route = "import"

// Request describes the HTTP request that created an entry. Only the key is required.
type Request struct{ Account, Method, Path, Scope, Key string }

// Target is the gateway or the middleware that will receive the retries.
type Target struct {
	Gateway  *routes.Settings // nil for the middleware
	Defaults Request          // for what the entries do not contain
	// Retention is for entries that do not expire, and for unknown ones once they are completed. If it is 0, the
	// retention of the route or onced.DefaultRetention applies.
	Retention       time.Duration
	SkipUnprotected bool // skip an entry if no route protects its request
}

var (
	errNoAccount = errors.New("the account is not known: provide it with {account} in --pattern or with the column account; " +
		"set --account only if all keys belong to one account")
	errSkipped = errors.New("the entry is skipped")
)

// pathParameter matches the parameters of common routers, as in /orders/:id.
var pathParameter = regexp.MustCompile(`/[:{<*]`)

// place sets the ID under which a retry of the request will look for an item, and how long the item is kept. The item
// must already have its outcome.
func (t Target) place(item *onced.Item, r Request) (err error) {
	r.Account, r.Scope = cmp.Or(r.Account, t.Defaults.Account), cmp.Or(r.Scope, t.Defaults.Scope)
	r.Method, r.Path = cmp.Or(r.Method, t.Defaults.Method), cmp.Or(r.Path, t.Defaults.Path)
	path, _, _ := strings.Cut(r.Path, "?") // A query can contain secrets.
	item.Route, item.Request = Route, strings.TrimSpace(r.Method+" "+strings.ReplaceAll(path, " ", "%20"))
	switch {
	case r.Account == "" && (t.Gateway == nil || !t.Gateway.Account.Single()):
		return errNoAccount
	case t.Gateway == nil:
		item.Tenant, item.Scope = onced.TenantOf(r.Account), r.Scope
		item.Key, err = onced.StoredKey(r.Key)
	default:
		err = t.placeInGateway(item, r)
	}
	if err == nil && pathParameter.MatchString(path) {
		return fmt.Errorf("the path %.80q has a placeholder, so no retry would match it; provide the path that the client sent, or none", path)
	}
	item.Retention = cmp.Or(t.Retention, item.Retention)
	return err
}

func (t Target) placeInGateway(item *onced.Item, r Request) error {
	location, err := t.Gateway.Locate(r.Method, r.Path, r.Key)
	switch {
	case errors.Is(err, routes.ErrNoRequest):
		return fmt.Errorf("%w: set --request, or provide them with --pattern or with the columns method and path", err)
	case errors.Is(err, routes.ErrUnprotected) && t.SkipUnprotected:
		return errSkipped
	case errors.Is(err, routes.ErrUnprotected):
		return fmt.Errorf("%w: add a route, or set --skip-unprotected if its retries can safely run again", err)
	case err != nil:
		return err
	}
	for _, p := range location.Policies {
		retention := p.Retention
		if item.Response != nil {
			retention = cmp.Or(p.RetentionFor(item.Response.Status), retention)
		}
		item.Retention, item.Tombstone = max(item.Retention, retention), max(item.Tombstone, p.Tombstone)
	}
	item.Scope, item.Key = location.Scope, location.Key
	item.Tenant, err = t.Gateway.Account.TenantOf(r.Account)
	return err
}

// secretAccounts reports whether accounts are the credentials of clients, which must not appear in messages.
func (t Target) secretAccounts() bool {
	return t.Gateway != nil && t.Gateway.Account.FromCredentials() && !t.Gateway.Account.FromToken()
}
