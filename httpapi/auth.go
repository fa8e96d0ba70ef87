package httpapi

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/tokens"
)

// TenantHeader is the header that names the tenant, if the caller's credentials allow more than one.
const TenantHeader = "Onced-Tenant"

// DefaultTenant is the tenant of a caller that neither names one nor has credentials.
const DefaultTenant = tokens.FallbackTenant

// Caller identifies the sender of a request.
type Caller struct {
	Name   string // the name of the credentials, for the audit log
	Tenant string // its full name
	Roles  tokens.Roles
	home   string // the tenant of the credentials; "" if they have none

	readsAllTenants bool          // its role support is not limited to one tenant
	confined        bool          // see tokens.Credential.IsConfined
	hasNeighbors    bool          // it is confined, and the cluster has a private service
	anonymous       bool          // the node requires no credentials
	suspended       bool          // its token waits for a confirmation
	expiresAt       onced.Instant // of its token; 0 = never
}

// seesOnlyHealth reports whether the caller may learn nothing about other tenants or services, not even sums that include them.
func (c Caller) seesOnlyHealth() bool {
	if c.hasNeighbors {
		return c.Roles&tokens.AllRoles&^tokens.ServiceRoles == 0
	}
	return c.Roles&tokens.AllRoles == 0 && !c.readsAllTenants
}

// onlyReads reports whether the caller can read keys only through the role support.
func (c Caller) onlyReads() bool { return c.Roles&tokens.MayUseKeys == 0 }

// visible removes what would let support staff test guesses of a request, such as its PIN: the fingerprint, the tag and the witness
// in the owner, and onced's own records, whose keys can be digests of a fingerprint.
func (c Caller) visible(records []onced.Record) []onced.Record {
	if !c.onlyReads() {
		return records
	}
	for i := range records {
		records[i].Fingerprint, records[i].Owner = "", ""
	}
	return slices.DeleteFunc(records, func(r onced.Record) bool { return r.Scope == stored.InternalScope })
}

// requireAllTenants returns a problem unless the caller may name every tenant.
func (c Caller) requireAllTenants() error {
	switch {
	case c.readsAllTenants:
		return nil
	case c.Roles&tokens.RoleSupport != 0 && c.Roles&tokens.MayChooseTenant == 0:
		return onced.Problemf(onced.CodeForbidden, "the token is limited to the tenant %s", c.home)
	}
	return c.require(tokens.MayChooseTenant)
}

// Authenticator identifies callers.
type Authenticator interface {
	// Authenticate returns the sender of r. It must not read the body. Its problems are
	// CodeUnauthenticated, CodeForbidden, CodeInvalidRequest, and CodeUnavailable. With a problem, the Caller can
	// have a Name for the audit log.
	Authenticate(r *http.Request) (Caller, error)
}

// NoAuth gives every caller all roles. Use it only on loopback or in a network where every host is trusted.
//
// A website can point its own name to the address of a node, so that its pages can call the API from the browsers of
// its visitors (DNS rebinding). Therefore, NoAuth accepts only IP addresses, localhost, and the names of the cluster's
// hosts.
type NoAuth struct {
	IsHost  func(name string) bool // reports whether a host of the cluster has the name; nil = none has one
	Cluster admin.APITokens        // nil = it has no private service
}

// Authenticate implements Authenticator.
func (a NoAuth) Authenticate(r *http.Request) (Caller, error) {
	if host := (&url.URL{Host: r.Host}).Hostname(); !a.trusts(host) {
		return Caller{}, onced.Problemf(onced.CodeForbidden, "the host %.100q does not belong to this cluster; without tokens, "+
			"use an IP address, localhost, or a host in peers or cluster_advertise, or set tokens_file", host)
	}
	tenant, err := requestedTenant(r)
	if tenant == "" {
		tenant = DefaultTenant
	}
	return Caller{Name: "anonymous", Tenant: tenant, Roles: tokens.AllRoles, anonymous: true}, cmp.Or(err, onced.CheckTenant(tenant), a.CheckCluster())
}

// trusts reports whether the host's name cannot belong to a website. Browsers never send an empty name.
func (a NoAuth) trusts(host string) bool {
	if host == "" || strings.EqualFold(host, "localhost") {
		return true
	}
	_, err := netip.ParseAddr(host)
	return err == nil || a.IsHost != nil && a.IsHost(host)
}

// requestedTenant returns the value of the tenant header, or "" if there is none.
func requestedTenant(r *http.Request) (string, error) {
	switch values := r.Header[TenantHeader]; len(values) {
	case 0:
		return "", nil
	case 1:
		return values[0], onced.CheckFullTenant(values[0])
	default:
		return "", onced.Problemf(onced.CodeInvalidRequest, "the request has %d %s headers; expected at most one", len(values), TenantHeader)
	}
}

// TokenAuth identifies callers by the tokens of a tokens file and of the cluster. It is safe for concurrent use.
type TokenAuth struct {
	table   atomic.Pointer[tokens.Table]
	cluster admin.APITokens // nil = only the file
}

// NewTokenAuth returns an Authenticator for the tokens in table.
func NewTokenAuth(table *tokens.Table) *TokenAuth {
	a := &TokenAuth{}
	a.Use(table)
	return a
}

// UseCluster also accepts the tokens that the cluster stores. Call it before the first request.
func (a *TokenAuth) UseCluster(cluster admin.APITokens) { a.cluster = cluster }

// Use replaces the tokens of the file.
func (a *TokenAuth) Use(table *tokens.Table) { a.table.Store(table) }

// Table returns the tokens in use.
func (a *TokenAuth) Table() *tokens.Table { return a.table.Load() }

// Len returns the number of tokens.
func (a *TokenAuth) Len() int { return a.table.Load().Len() }

// Authenticate implements Authenticator.
func (a *TokenAuth) Authenticate(r *http.Request) (Caller, error) {
	token, ok := bearerToken(r.Header)
	if !ok {
		return Caller{}, onced.Problemf(onced.CodeUnauthenticated, "the request has no credentials; expected an Authorization header with the value Bearer TOKEN")
	}
	tenant, err := requestedTenant(r)
	if err != nil {
		return Caller{}, err
	}
	return a.IdentifyContext(r.Context(), token, tenant)
}

// Identify returns the caller with a token. An empty tenant means the token's own.
func (a *TokenAuth) Identify(token, tenant string) (Caller, error) {
	return a.IdentifyContext(context.Background(), token, tenant)
}

// IdentifyContext is like Identify. The context limits the wait for the cluster.
func (a *TokenAuth) IdentifyContext(ctx context.Context, token, tenant string) (Caller, error) {
	entry, t, err := a.find(ctx, token)
	if err != nil {
		return Caller{}, err
	}
	if t.State != admin.APITokenActive {
		return Caller{Name: t.Name, suspended: t.State == admin.APITokenSuspended}, refuseToken(t)
	}
	caller := Caller{Name: entry.Name, Roles: entry.Roles, home: entry.DefaultTenant(), expiresAt: t.ExpiresAt}
	caller.readsAllTenants = entry.Tenant == tokens.AllTenants
	named := tenant
	if caller.confined = entry.IsConfined(); caller.confined && tenant != "" {
		if err := onced.CheckTenant(tenant); err != nil {
			return Caller{Name: caller.Name}, err
		}
		tenant = onced.FullTenant(onced.ServiceOf(caller.home), tenant)
	}
	if caller.Tenant = cmp.Or(tenant, caller.home); caller.Tenant != caller.home {
		if err := caller.requireAllTenants(); err != nil {
			return Caller{Name: caller.Name}, onced.Problemf(onced.CodeForbidden, "the token does not belong to the tenant %s: %s", named, onced.AsProblem(err).Detail)
		}
	}
	if err := a.checkTenant(ctx, entry, caller.Tenant); err != nil {
		return Caller{Name: caller.Name}, err
	}
	caller.hasNeighbors = caller.confined && len(a.created()) > 0
	return caller, nil
}

// fileToken stands for all tokens of the file, which are active until they are removed.
var fileToken = &admin.APIToken{State: admin.APITokenActive}

// find returns the credential of a token, and its state. Unlike IdentifyContext, it never creates a service.
func (a *TokenAuth) find(ctx context.Context, token string) (tokens.Credential, *admin.APIToken, error) {
	if a.cluster != nil && tokens.InCluster(token) {
		t, err := a.cluster.FindAPIToken(ctx, tokens.Digest(token))
		if err != nil {
			return tokens.Credential{}, nil, err
		}
		if t != nil {
			return tokens.CredentialOf(*t), t, nil
		}
	} else if entry, known := a.table.Load().Lookup(token); known {
		return entry, fileToken, nil
	}
	return tokens.Credential{}, nil, onced.Problemf(onced.CodeUnauthenticated, "the token is unknown")
}

// refuseToken returns the problem for a token that is not active. That of a suspended one is temporary, so that holders keep
// trying to complete their operations until an operator confirms it.
func refuseToken(t *admin.APIToken) error {
	switch t.State {
	case admin.APITokenSuspended:
		return onced.Problemf(onced.CodeUnavailable, "the token is suspended after a restore or a recovery, until an administrator runs onced token confirm")
	case admin.APITokenExpired:
		return onced.Problemf(onced.CodeUnauthenticated, "the token expired at %s", t.ExpiresAt.Time().UTC().Format(time.RFC3339))
	}
	return onced.Problemf(onced.CodeUnauthenticated, "the token was revoked")
}

// bearerToken returns the token in the Authorization header (RFC 6750).
func bearerToken(h http.Header) (string, bool) {
	values := h["Authorization"]
	if len(values) != 1 {
		return "", false
	}
	scheme, token, _ := strings.Cut(values[0], " ")
	token = strings.Trim(token, " ")
	return token, strings.EqualFold(scheme, "Bearer") && token != ""
}

// authenticate identifies the caller and checks whether its roles allow the call.
func (c *call) authenticate(e endpoint) (Caller, error) {
	if n := len(c.r.Header["Authorization"]); n > 1 {
		return Caller{}, onced.Problemf(onced.CodeUnauthenticated, "the request has %d Authorization headers; expected at most one", n)
	}
	caller, err := c.Authenticator.Authenticate(c.r)
	if err != nil {
		return caller, err
	}
	return caller, caller.require(e.right)
}

// authenticateAgain returns a problem if the caller's token has ended during the call.
func (c *call) authenticateAgain() error {
	_, err := c.Authenticator.Authenticate(c.r)
	return err
}

// require returns a problem if the caller's roles do not have a right.
func (c Caller) require(right tokens.Roles) error {
	if err := c.Roles.Check(right); err != nil {
		return onced.Problemf(onced.CodeForbidden, "%s", err)
	}
	return nil
}

func actorOf(r *http.Request, who string) logs.Actor {
	a := logs.Actor{Who: who, Remote: r.RemoteAddr, Via: logs.ViaAPI, ForwardedFor: r.Header.Get("X-Forwarded-For")}
	if logs.ConsoleCallOf(r.Context()) != logs.NotConsole {
		a.Via = logs.ViaConsole
	}
	return a
}

// audit logs an operator's call, whether it succeeded or not. After CodeUnavailable, the call may have
// taken effect.
func (c *call) audit(action string, err error, attrs ...slog.Attr) {
	outcome := "ok"
	if err != nil {
		outcome = string(onced.CodeOf(err))
	}
	if c.service != "" {
		attrs = append(attrs, slog.String("service", c.service))
	}
	attrs = append(attrs, slog.String("outcome", outcome), slog.String("request_id", c.info.requestID))
	c.auditLog.Record(c.r.Context(), actorOf(c.r, c.caller.Name), action, attrs...)
}

// auditRead logs that a person has received a record's response or checkpoint. Applications and gateways receive them all
// the time, and without tokens, nobody can be told from them.
func (c *call) auditRead(call string, id onced.ID, r onced.Record) {
	if (r.Response != nil || r.Checkpoint != nil) && c.caller.Roles&tokens.ReadsAreAudited != 0 && !c.caller.anonymous {
		id.Tenant = c.fullTenant(id.Tenant)
		c.auditLog.Read(c.r.Context(), actorOf(c.r, c.caller.Name), call, id, slog.String("request_id", c.info.requestID))
	}
}

// auditRefusal logs a call if err refuses its credentials, or what they tried to do. It also counts the refusal
// against the service.
func (c *call) auditRefusal(err error) {
	p, who := onced.AsProblem(err), c.caller.Name
	attrs := []slog.Attr{slog.String("request_id", c.info.requestID)}
	switch {
	case c.caller.suspended:
	case p.Code == onced.CodeForbidden && who != "":
		attrs = append(attrs, slog.String("path", logs.Shorten(c.r.URL.EscapedPath())))
	case p.Code != onced.CodeForbidden && p.Code != onced.CodeUnauthenticated:
		return
	case logs.ConsoleCallOf(c.r.Context()) == logs.ConsolePage && c.r.Header.Get("Authorization") == "":
		return // The console finds out in this way that it must ask for a token.
	}
	if server, ok := c.r.Context().Value(http.ServerContextKey).(*http.Server); ok {
		c.flushAudit.Do(func() { server.RegisterOnShutdown(c.auditLog.Flush) })
	}
	c.auditLog.Refusal(c.r.Context(), actorOf(c.r, who), c.verb(), p, attrs...)
	if who != "" {
		c.noteRefusal(c.r, p.Detail)
	}
}

// verb returns the name of the call in the audit log.
func (c *call) verb() string {
	if logs.ConsoleCallOf(c.r.Context()) == logs.ConsoleSignIn {
		return "sign_in"
	}
	return c.info.call
}
