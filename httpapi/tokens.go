package httpapi

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/usertext"
	"github.com/onced/onced/internal/wire"
)

// addTokens adds the endpoints of Config.Tokens.
func addTokens(routes map[string]methods) {
	routes["/v1/tokens"] = methods{
		"GET":  {name: "token_list", right: tokens.MayManageTokens, serve: (*call).listTokens},
		"POST": {name: "token_create", right: tokens.MayManageTokens, serve: (*call).createToken},
	}
	routes["/v1/tokens/revoke"] = methods{"POST": {name: "token_revoke", right: tokens.MayManageTokens, serve: (*call).revokeTokens}}
	routes["/v1/tokens/confirm"] = methods{"POST": {name: "token_confirm", right: tokens.MayManageTokens, serve: (*call).confirmTokens}}
}

func (c *call) listTokens() error {
	ctx, cancel := c.context(0, false)
	defer cancel()
	return c.replyPlain(c.tokensOfService(ctx))
}

// tokensOfService returns the tokens of the service that the call names, or all.
func (c *call) tokensOfService(ctx context.Context) (admin.APITokenList, error) {
	list, err := c.Tokens.ListAPITokens(ctx)
	list.Tokens = slices.DeleteFunc(list.Tokens, func(t admin.APIToken) bool { return !stored.InService(t.Tenant, c.service) })
	return list, err
}

// changeTokens decodes the body, and calls change with the current tokens.
func (c *call) changeTokens(body any, change func(context.Context, admin.APITokenList) error) error {
	if err := c.decodePlain(body); err != nil {
		return err
	}
	ctx, cancel := c.context(0, true)
	defer cancel()
	list, err := c.tokensOfService(ctx)
	if err != nil {
		return err
	}
	if err := c.authenticateAgain(); err != nil { // A slow body must not outlast a revocation.
		return err
	}
	return change(ctx, list)
}

func (c *call) createToken() error {
	var body wire.TokenCreate
	return c.changeTokens(&body, func(ctx context.Context, list admin.APITokenList) error {
		secret := cmp.Or(body.Token, tokens.NewForCluster())
		if err := c.useTenantOfAccount(ctx, &body); err != nil {
			return err
		}
		t, err := describeNewToken(body, secret, list.Now)
		if err != nil {
			return err
		}
		if err := c.checkGrant(t); err != nil {
			return err
		}
		credential := tokens.CredentialOf(t)
		wide := credential.Roles & tokens.ReachAllTenants
		if wide != 0 && body.Tenant != "" && body.Tenant != tokens.AllTenants {
			return onced.Problemf(onced.CodeInvalidRequest, "a token with the role %s reaches all tenants, and cannot be limited to one: "+
				"use the role client or support, or name only the tenant of calls without an account with --default-tenant", wide)
		}
		if slices.ContainsFunc(c.tokenAuth().fileTokens(), func(f tokens.Credential) bool { return f.Name == t.Name }) {
			return onced.Problemf(onced.CodeInvalidRequest, "a token in the tokens file has the name %s; choose another one", t.Name)
		}
		if err := c.checkServiceOf(ctx, credential, body.Private); err != nil {
			return err
		}
		var stored admin.APIToken
		if list, err = c.Tokens.ChangeAPITokens(ctx, admin.APITokenChange{Who: c.caller.Name, Create: &t}); err == nil {
			stored, err = findCreated(list, t)
		}
		expires := "never"
		if at := cmp.Or(stored.ExpiresAt, t.ExpiresAt); at != 0 {
			expires = at.Time().UTC().Format(time.RFC3339)
		}
		reach := t.Tenant
		if wide != 0 {
			reach = onced.FullTenant(onced.ServiceOf(t.Tenant), tokens.AllTenants)
		}
		c.audit("token_create", err, slog.String("name", t.Name), slog.String("tenant", reach),
			slog.String("roles", strings.Join(t.Roles, ",")), slog.String("expires", expires),
			slog.String("default_tenant", credential.DefaultTenant()))
		warning := credential.TenantWarning(c.tokenAuth().fileTokens(), list.Tokens)
		return c.replyPlain(wire.TokenCreated{Token: secret, Warning: warning, APIToken: stored}, err)
	})
}

// checkServiceOf returns a problem unless the caller has chosen the service of a new token, and that exists or is to be created.
func (c *call) checkServiceOf(ctx context.Context, t tokens.Credential, create bool) error {
	switch service := onced.ServiceOf(t.Tenant); {
	case service != "":
		return c.tokenAuth().findService(ctx, service, create)
	case create || c.service != "" && c.service != onced.DefaultService:
		return onced.Problemf(onced.CodeInvalidRequest, "the token of a private service needs that service in its tenant, as in billing/acme")
	case t.IsConfined():
		return cmp.Or(c.tokenAuth().checkTenant(ctx, t, t.DefaultTenant()), c.requireService())
	}
	return nil
}

// describeNewToken validates a request for a token, and applies its defaults.
func describeNewToken(body wire.TokenCreate, secret string, now onced.Instant) (admin.APIToken, error) {
	invalid := func(format string, args ...any) (admin.APIToken, error) {
		return admin.APIToken{}, onced.Problemf(onced.CodeInvalidRequest, format, args...)
	}
	roles, err := tokens.ParseRoles(strings.Join(body.Roles, ","))
	switch {
	case err != nil:
		return invalid("roles: %s", err)
	case !tokens.InCluster(secret):
		return invalid(`"token" must be onced_c_ and 52 random characters from a-z 2-7; omit it, and the node creates one`)
	case body.DefaultTenant != "":
		if roles&tokens.ReachAllTenants == 0 {
			return invalid("only the roles %s take a default tenant; use --tenant instead", tokens.ReachAllTenants)
		}
		if err := onced.CheckFullTenant(body.DefaultTenant); err != nil {
			return admin.APIToken{}, err
		}
		body.Tenant = body.DefaultTenant
	case body.Tenant != "":
	case roles&tokens.RoleClient != 0:
		return invalid("a token with the role client requires a tenant")
	case roles&tokens.RoleSupport != 0:
		body.Tenant = tokens.AllTenants
	default:
		body.Tenant = DefaultTenant
	}
	if err := (tokens.Credential{Name: body.Name, Tenant: body.Tenant, Roles: roles}).Validate(); err != nil {
		return invalid("%s", err)
	}
	t := admin.APIToken{Digest: tokens.Digest(secret), Name: body.Name, Tenant: body.Tenant, Roles: roles.Names()}
	if body.ExpiresIn != "" {
		lifetime, err := usertext.ParseDuration(body.ExpiresIn)
		if err != nil {
			return invalid("expires_in: %s", err)
		}
		if lifetime < time.Second {
			return invalid("expires_in is %.40q; expected at least 1s, or omit it for a token that never expires", body.ExpiresIn)
		}
		t.ExpiresAt = now + onced.Instant(lifetime.Milliseconds())
	}
	return t, nil
}

// checkGrant returns a problem if a token could do more than the caller's, or for longer.
func (c *call) checkGrant(t admin.APIToken) error {
	own := tokens.Credential{Tenant: cmp.Or(c.caller.home, c.caller.Tenant), Roles: c.caller.Roles}
	if c.caller.readsAllTenants {
		own.Tenant = tokens.AllTenants
	}
	if err := own.CheckGrant(tokens.CredentialOf(t)); err != nil {
		return onced.Problemf(onced.CodeForbidden, "%s", err)
	}
	if end := c.caller.expiresAt; end != 0 && (t.ExpiresAt == 0 || t.ExpiresAt > end) {
		return onced.Problemf(onced.CodeForbidden, "your token expires at %s, so it cannot grant the token %s, which would last longer",
			end.Time().UTC().Format(time.RFC3339), t.Name)
	}
	return nil
}

// findCreated returns the stored form of a new token, or why the cluster has refused it.
func findCreated(list admin.APITokenList, t admin.APIToken) (admin.APIToken, error) {
	i := slices.IndexFunc(list.Tokens, func(stored admin.APIToken) bool { return stored.Digest == t.Digest })
	switch {
	case i >= 0 && list.Tokens[i].State == admin.APITokenActive && tokens.CredentialOf(list.Tokens[i]) == tokens.CredentialOf(t):
		return list.Tokens[i], nil
	case i >= 0:
		return t, onced.Problemf(onced.CodeInvalidRequest, "this token was used before; create a new one")
	case len(list.Tokens) >= admin.MaxAPITokens && !slices.ContainsFunc(list.Tokens, func(o admin.APIToken) bool { return !o.Live() }):
		return t, onced.Problemf(onced.CodeInvalidRequest, "the cluster has reached its limit of %d tokens; revoke one", admin.MaxAPITokens)
	}
	return t, onced.Problemf(onced.CodeInvalidRequest, "a token with the name %s exists; revoke it, or choose another name", t.Name)
}

func (c *call) revokeTokens() error {
	var body wire.TokenRevoke
	return c.changeTokens(&body, func(ctx context.Context, list admin.APITokenList) error {
		chosen, err := c.namedTokens(list, body.Names)
		if err == nil && !body.Force && c.removesLastAdmin(list, body.Names) {
			err = onced.Problemf(onced.CodeInvalidRequest, "no token with the role admin would remain, and only a change of the tokens file "+
				"could add one; create another one first, or use force")
		}
		if err == nil {
			list, err = c.Tokens.ChangeAPITokens(ctx, admin.APITokenChange{Who: c.caller.Name, Revoke: digestsOf(chosen)})
		}
		c.audit("token_revoke", err, slog.String("name", strings.Join(body.Names, " ")),
			slog.String("reason", logs.Shorten(body.Reason)), slog.Bool("force", body.Force))
		return c.replyTokens(list, chosen, err)
	})
}

func (c *call) removesLastAdmin(list admin.APITokenList, names []string) (removes bool) {
	isAdmin := func(c tokens.Credential) bool { return c.Roles&tokens.MayManageTokens != 0 }
	for _, t := range list.Tokens {
		if t.State == admin.APITokenActive && isAdmin(tokens.CredentialOf(t)) {
			if removes = slices.Contains(names, t.Name); !removes {
				return false
			}
		}
	}
	return removes && !slices.ContainsFunc(c.tokenAuth().fileTokens(), isAdmin)
}

func (c *call) confirmTokens() error {
	var body wire.TokenConfirm
	return c.changeTokens(&body, func(ctx context.Context, list admin.APITokenList) (err error) {
		chosen := slices.Clone(list.Tokens)
		if body.All == (len(body.Names) > 0) {
			return onced.Problemf(onced.CodeInvalidRequest, `the call requires either "names" or "all":true, not both`)
		}
		if body.All {
			chosen = slices.DeleteFunc(chosen, func(t admin.APIToken) bool { return t.State != admin.APITokenSuspended })
		} else if chosen, err = c.namedTokens(list, body.Names); err != nil {
			return err
		}
		var names []string
		for _, t := range chosen {
			if !t.Live() {
				return onced.Problemf(onced.CodeInvalidRequest, "the token %s is %s; create a new one", t.Name, t.State)
			}
			if err := c.checkGrant(t); err != nil {
				return err
			}
			names = append(names, t.Name)
		}
		list, err = c.Tokens.ChangeAPITokens(ctx, admin.APITokenChange{Who: c.caller.Name, Confirm: digestsOf(chosen)})
		c.audit("token_confirm", err, slog.String("name", strings.Join(names, " ")))
		return c.replyTokens(list, chosen, err)
	})
}

// namedTokens returns the token of each name: the live one if there is one, and otherwise the newest.
func (c *call) namedTokens(list admin.APITokenList, names []string) (chosen []admin.APIToken, _ error) {
	if len(names) == 0 {
		return nil, onced.Problemf(onced.CodeInvalidRequest, `"names" must name at least one token`)
	}
	byName := map[string]admin.APIToken{}
	for _, t := range list.Tokens {
		if !byName[t.Name].Live() {
			byName[t.Name] = t
		}
	}
	for _, name := range names {
		t, ok := byName[name]
		switch {
		case !t.Live() && slices.ContainsFunc(c.tokenAuth().fileTokens(), func(f tokens.Credential) bool { return f.Name == name }):
			return nil, onced.Problemf(onced.CodeInvalidRequest, "the token %s is in the tokens file; remove its line on every node, and send SIGHUP", name)
		case !ok && strings.HasPrefix(name, tokens.Prefix):
			return nil, onced.Problemf(onced.CodeInvalidRequest, "expected the name of a token, not the token itself; GET /v1/whoami returns its name")
		case !ok:
			return nil, onced.Problemf(onced.CodeInvalidRequest, "the cluster has no token with the name %.80q; nothing was changed", name)
		}
		chosen = append(chosen, t)
	}
	return chosen, nil
}

func digestsOf(list []admin.APIToken) (digests []admin.TokenDigest) {
	for _, t := range list {
		digests = append(digests, t.Digest)
	}
	return digests
}

// replyTokens sends the chosen tokens as they are in the list, or returns err.
func (c *call) replyTokens(list admin.APITokenList, chosen []admin.APIToken, err error) error {
	if err != nil {
		return err
	}
	digests := digestsOf(chosen)
	list.Tokens = slices.DeleteFunc(list.Tokens, func(t admin.APIToken) bool { return !slices.Contains(digests, t.Digest) })
	c.reply(http.StatusOK, "ok", wire.EncodePlain(list))
	return nil
}
