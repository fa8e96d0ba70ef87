package gateway

import (
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// With account: cookie:NAME, a new value of the cookie is a new account, in which a resubmitted form would run again. Some
// frameworks replace their session cookie with every response. Once the gateway has seen that happen, it notes which
// tenant uses each key, and all gateways refuse the key for other tenants while that record exists. They cannot replay
// it, because nothing proves that both cookies belong to the same person.
const (
	// notesTenant has the notes of all accounts. A note is an internal record whose key ends with the tenant.
	notesTenant = "onced:cookies"
	// noteSlack is how much longer a note is kept than a response, because it can be written before the attempt starts.
	noteSlack = time.Hour
	// maxNotes limits the tenants that can try one key. All but the last have released it.
	maxNotes = 100
	// minRandomKey is the length from which two customers are taken never to choose the same key. Almost every service
	// replaces its cookie at a login, which must not let short keys such as order-1 collide.
	minRandomKey = 20
)

var errOtherCookie error = &onced.Problem{Code: onced.CodeConflict, Retry: onced.RetryStop,
	Detail: "the key was first used with another value of the account's cookie, and that request may have taken effect"}

// checkOtherCookies releases the operation's reservation and returns an error if another tenant is known to use its key.
func (o *operation) checkOtherCookies() error {
	if !o.cfg.Account.FromCookie() || o.isKeyless() {
		return nil
	}
	ctx, cancel := context.WithTimeout(o.background(), o.g.RequestTimeout)
	defer cancel()
	used, err := o.usedByOtherCookie(ctx)
	if err == nil && !used && (o.g.cookieChanges.Load() || o.g.cookieRotates.Load() && len(o.id.Key) >= minRandomKey) {
		if err = o.noteCookie(ctx); err == nil {
			used, err = o.usedByOtherCookie(ctx) // Of two simultaneous requests, at least one sees the other's note.
		}
	}
	if err == nil && !used {
		return nil
	}
	o.settle(protect.Ending{Outcome: protect.NotExecuted}, nil)
	if err != nil {
		return onced.Problemf(onced.CodeUnavailable, "the key could not be checked for other cookies (%s); nothing was started", onced.CodeOf(err))
	}
	return errOtherCookie
}

// usedByOtherCookie reports whether a note leads to a record of the operation's key in another tenant.
func (o *operation) usedByOtherCookie(ctx context.Context) (bool, error) {
	id := o.noteID("")
	page, err := o.g.Internal.List(ctx, onced.ListRequest{Tenant: id.Tenant, Scope: &id.Scope, Prefix: string(id.Key), Limit: maxNotes})
	if err != nil {
		return false, err
	}
	for _, note := range page.Records {
		other := o.id
		if other.Tenant = strings.TrimPrefix(string(note.Key), string(id.Key)); other == o.id {
			continue
		}
		if _, err := o.g.Internal.Get(ctx, onced.GetRequest{ID: other}); onced.CodeOf(err) != onced.CodeKeyNotFound {
			return err == nil, err
		}
	}
	if page.NextCursor != "" && len(page.Records) < maxNotes {
		return false, context.DeadlineExceeded // The node ended the page early.
	}
	return page.NextCursor != "", nil
}

// watchCookie notes the operation's tenant if the response replaces its cookie. If that fails, it removes the cookies from
// h, so that the client keeps its account. A replay has none either.
func (o *operation) watchCookie(h http.Header) {
	if o.isKeyless() || !o.cfg.Account.ReplacesCookie(o.req.Header, h) {
		return
	}
	if !o.g.cookieChanges.Swap(true) {
		o.log.Warn("gateway: the service replaces the cookie that identifies the account, so a resubmitted form gets a conflict instead of its response; "+
			"set account to a cookie that keeps its value; see docs/forms.md", "route", o.policy.Match)
	}
	ctx, cancel := context.WithTimeout(o.background(), o.g.RequestTimeout)
	defer cancel()
	if err := o.noteCookie(ctx); err != nil {
		o.log.Error("gateway: the response loses its cookies, because a retry with the new ones could run again", "error", err)
		delete(h, "Set-Cookie")
	}
}

// watchPassedCookie notices if the response to an unprotected request replaces the account's cookie, as a login or
// another page can do between two submissions of a form.
func (g *Gateway) watchPassedCookie(cfg *activeConfig, resp *http.Response) {
	if cfg.Account.FromCookie() && !g.cookieRotates.Load() && cfg.Account.ReplacesCookie(resp.Request.Header, resp.Header) {
		if _, err := cfg.Account.Tenant(resp.Request.Header); err == nil { // otherwise, it is the first cookie
			g.cookieRotates.Store(true)
		}
	}
}

// noteCookie notes that the operation's tenant uses its key. It is safe to repeat.
func (o *operation) noteCookie(ctx context.Context) error {
	retention := min(o.policy.AttemptTime()+o.policy.LongestRetention()+o.policy.Tombstone+noteSlack, onced.MaxRetention)
	return protect.StoreInternal(ctx, o.g.Internal, o.noteID(o.id.Tenant), retention, &onced.Response{Status: http.StatusNoContent})
}

// noteID returns the ID of the note that a tenant uses the operation's key.
func (o *operation) noteID(tenant string) onced.ID {
	id := o.internalID("cookie")
	id.Tenant, id.Key = notesTenant, id.Key+onced.Key("."+tenant)
	return id
}
