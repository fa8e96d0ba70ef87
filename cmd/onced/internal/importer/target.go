package importer

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// Route is the route of all records from Redis, PostgreSQL, and CSV, so that operators can select them.
const Route = "import"

// Request describes the HTTP request that created an entry. Only the key is required.
type Request struct{ Account, Method, Path, Scope, Key string }

// Target is the gateway or the middleware that will receive the retries.
type Target struct {
	Gateway  *routes.Settings // nil for the middleware
	Service  string           // "" = the default service
	Defaults Request          // for what the entries do not contain
	HasScope bool             // Defaults.Scope is set, although it can be ""
	// Retention is for entries that do not expire, and for unknown ones once they are completed. If it is 0, the
	// retention of the route or onced.DefaultRetention applies.
	Retention       time.Duration
	SkipUnprotected bool // skip an entry if no route protects its request
}

var (
	errNoAccount = errors.New("the account is not known: provide it with {account} in --pattern or with the column account; " +
		"set --account only if all keys belong to one account")
	errNoScope = errors.New("the scope is not known: set --scope to the scope in your code, or --scope '' if it has none; " +
		"if there are several, use {scope} in --pattern or the column scope")
	errSkipped = errors.New("the entry is skipped")
)

// functionScope ends the middleware's scope if a function of the application returns the keys.
const functionScope = "key:function"

// place sets the ID under which a retry of the request will look for an entry, its labels, and how long it is kept. Its item
// must already have its outcome. columns is nil if the source has none.
func (t Target) place(e *Entry, r Request, columns row) (err error) {
	item := &e.Item
	r.Account, r.Scope = cmp.Or(r.Account, t.Defaults.Account), cmp.Or(r.Scope, t.Defaults.Scope)
	r.Method = strings.ToUpper(cmp.Or(strings.TrimSpace(r.Method), t.Defaults.Method))
	r.Path = cmp.Or(strings.TrimSpace(r.Path), t.Defaults.Path)
	path, _, _ := strings.Cut(r.Path, "?") // A query can contain secrets.
	item.Route, item.Request = Route, strings.TrimSpace(r.Method+" "+strings.ReplaceAll(path, " ", "%20"))
	item.Attempt = 1 // The checks below know the target, so they replace those for an item of unknown origin.
	if err := checkMethod(r.Method); err != nil {
		return err
	}
	switch {
	case r.Account == "" && (t.Gateway == nil || !t.Gateway.Account.Single()):
		return errNoAccount
	case t.Gateway != nil:
		err = t.placeInGateway(e, r, columns)
	case r.Scope == "" && !t.HasScope: // An empty cell can also be a value that the query did not find.
		return errNoScope
	default:
		err = placeInMiddleware(e, r)
	}
	if err != nil {
		return err
	}
	if err := admin.CheckStoredRequest(item.Request); err != nil {
		return fmt.Errorf("%s; provide the path that the client sent, or none", onced.AsProblem(err).Detail)
	}
	item.Tenant, item.Retention = onced.FullTenant(t.Service, item.Tenant), cmp.Or(t.Retention, item.Retention)
	return nil
}

// checkMethod returns an error unless a method is empty or one that a request can have.
func checkMethod(method string) error {
	const maxLength = 40 // The time for finding a typo grows with the length.
	if method == "" {
		return nil
	}
	return protect.CheckMethod(method[:min(len(method), maxLength)])
}

func placeInMiddleware(e *Entry, r Request) (err error) {
	item := &e.Item
	if err := cmp.Or(admin.CheckStoredText("account", r.Account), admin.CheckStoredText("scope", r.Scope)); err != nil {
		return err
	}
	item.Tenant, item.Scope = onced.TenantOf(r.Account), r.Scope
	if r.Scope == functionScope || strings.HasSuffix(r.Scope, " "+functionScope) {
		item.Key, err = keyOfFunction(r.Key)
		return err
	}
	// The Go and Python middleware can give these methods their own scopes. That depends on code that the import cannot see.
	isUpdate := r.Method == http.MethodPut || r.Method == http.MethodDelete
	own := "method:" + r.Method
	if isUpdate && !strings.HasSuffix(r.Scope, own) {
		e.secondScope = strings.TrimSpace(r.Scope + " " + own)
	}
	if strings.HasPrefix(r.Key, " ") {
		return errors.New("the key begins with a space, which a header loses, but once keeps; remove it, or use onced import jsonl")
	}
	item.Key, err = onced.StoredKey(r.Key)
	if len(item.Key) > onced.MaxHeaderKeyBytes {
		return fmt.Errorf("the middleware would refuse the retry: the key is %d bytes long; the maximum is %d", len(item.Key), onced.MaxHeaderKeyBytes)
	}
	return err
}

// keyOfFunction returns the key for the ID that the application's function returns.
func keyOfFunction(id string) (onced.Key, error) {
	switch {
	case id == "" || stored.IsPlaceholder(id):
		return "", errors.New("the middleware would refuse the retry: the key is empty or a placeholder")
	case stored.IsDerived(onced.Key(id)):
		return "", errors.New("the key could be an ID, or already derived from one; derive it yourself, and use onced import jsonl")
	}
	return stored.PlainID(id), admin.CheckStoredText("key", id)
}

func (t Target) placeInGateway(e *Entry, r Request, columns row) error {
	item := &e.Item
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
	if a := t.Gateway.Account; !a.FromToken() && !a.Source.InBody() { // A header has no outer spaces, but a claim or a field can.
		r.Account = strings.Trim(r.Account, " \t")
	}
	if err := admin.CheckStoredText("account", r.Account); err != nil && !t.Gateway.Account.Single() {
		return err
	}
	if item.Tenant, err = t.Gateway.Account.TenantOf(r.Account); err != nil {
		return err
	}
	return t.label(e, r, columns, location.Policies)
}

// secretAccounts reports whether accounts are the credentials of clients, which must not appear in messages.
func (t Target) secretAccounts() bool {
	return t.Gateway != nil && t.Gateway.Account.FromCredentials() && !t.Gateway.Account.FromToken() && !t.Gateway.Account.FromService()
}
