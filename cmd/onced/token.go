package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/setupcmd"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/usertext"
	"github.com/onced/onced/internal/wire"
)

type tokenCommand struct {
	Create  tokenCreateCommand    `cmd:"" help:"Create an API token in a running cluster, and print it."`
	List    tokenListCommand      `cmd:"" help:"Show the API tokens in the cluster."`
	Revoke  tokenRevokeCommand    `cmd:"" help:"Revoke API tokens in the cluster. They stop working on all nodes within a second."`
	Confirm tokenConfirmCommand   `cmd:"" help:"Reactivate API tokens that a restore or a recovery has suspended."`
	Replace setupcmd.ReplaceToken `cmd:"" help:"Give a service in the setup folder a new API token that finds the same keys."`
	New     tokenNewCommand       `cmd:"" help:"Create an API token for the tokens file. The first line of the output is the token, the second is its line for the file."`
}

type tokenNewCommand struct {
	Tenant  string `placeholder:"NAME" help:"Tenant of the calls without an account (required without --service). It limits only the client and support roles. With the support role, * stands for all tenants."`
	Role    string `required:"" placeholder:"ROLE,..." help:"client: use the tenant's keys. gateway: use the keys of all tenants. operator: also settle and delete them. admin: manage nodes and tokens. backup: make backups. support: only read keys. metrics: only read metrics."`
	Name    string `placeholder:"NAME" help:"Owner of the token, for the audit log."`
	Service string `env:"-" placeholder:"NAME" help:"The private service whose keys the token uses."`
	privateFlag
}

type privateFlag struct {
	Private bool `env:"-" help:"Create --service as a private service, with its own keys. Leave this out when you replace a token."`
}

// tenantIn returns the full tenant for a token of a service. Both can be "". Only the role gateway has a default in a service.
func tenantIn(service, tenant string, roles tokens.Roles) string {
	if service == "" || service == onced.DefaultService || onced.ServiceOf(tenant) == service || tenant == "" && roles&tokens.RoleGateway == 0 {
		return tenant
	}
	return onced.FullTenant(service, cmp.Or(tenant, tokens.FallbackTenant))
}

// Run prints the token, which is not stored anywhere, and the line for the tokens file.
func (c *tokenNewCommand) Run(a *cli.App) error {
	roles, err := tokens.ParseRoles(c.Role)
	if err != nil {
		return cli.Refuse(fmt.Errorf("role: %w", err))
	}
	if c.Tenant = tenantIn(c.Service, c.Tenant, roles); c.Tenant == "" {
		return cli.Refuse(errors.New("missing flags: --tenant=NAME"))
	}
	if c.Private && onced.ServiceOf(c.Tenant) == "" {
		return cli.Refuse(errors.New("--private: name the new service with --service"))
	}
	token, line, err := tokens.New(c.Tenant, roles, c.Name)
	if err != nil {
		return cli.Refuse(err)
	}
	if c.Private {
		line = tokens.Credential{Name: cmp.Or(c.Name, onced.ServiceOf(c.Tenant)), Tenant: c.Tenant, Roles: roles, Creates: true}.Line(token)
	}
	_, err = fmt.Fprintf(a.Stdout, "%s\n%s\n", token, line)
	noteUnlimitedRoles(a, tokens.Credential{Tenant: c.Tenant, Roles: roles})
	return err
}

// noteUnlimitedRoles says which roles --tenant does not limit. The note has the form of a comment, so that a tokens file stays
// valid if a script merges both outputs.
func noteUnlimitedRoles(a *cli.App, c tokens.Credential) {
	unlimited := c.Roles &^ (tokens.RoleClient | tokens.RoleSupport)
	if unlimited == 0 || onced.ServiceOf(c.Tenant) != "" {
		return
	}
	note := fmt.Sprintf("# --tenant does not limit the role %s.", unlimited)
	if unlimited&tokens.MayChooseTenant != 0 {
		note += fmt.Sprintf(" The token reaches all tenants, and calls without an account use %q."+
			"\n# If it replaces a token with another tenant, their retries run again.", c.DefaultTenant())
	}
	fmt.Fprintln(a.Stderr, note)
}

type tokenCreateCommand struct {
	cli.ClusterFlags
	Name          string `required:"" placeholder:"NAME" help:"Owner of the token, for the list and the audit log."`
	Role          string `required:"" placeholder:"ROLE,..." help:"Roles of the token: client, gateway, operator, admin, backup, support, or metrics. The client role requires --tenant. With the support role, --tenant limits the token to one tenant."`
	DefaultTenant string `placeholder:"NAME" help:"Tenant of the calls without an account, for roles that reach all tenants. A replacement needs that of the old token."`
	Expires       string `placeholder:"DURATION" help:"Time after which the token stops working, such as 12h or 90d (never)."`
	privateFlag
}

// Run prints the token, of which the cluster stores only a digest.
func (c *tokenCreateCommand) Run(a *cli.App) error {
	roles, err := tokens.ParseRoles(c.Role)
	if err != nil {
		return cli.Refuse(fmt.Errorf("--role: %w", err))
	}
	if roles&tokens.RoleClient != 0 && c.Tenant == "" && c.DefaultTenant == "" {
		return cli.Refuse(errors.New("--tenant is required for the role client"))
	}
	if c.Expires == "never" {
		c.Expires = ""
	}
	if _, err := usertext.ParseDuration(c.Expires); err != nil && c.Expires != "" {
		return cli.Refuse(fmt.Errorf("--expires: %w", err))
	}
	if err := c.chooseService(a, roles); err != nil {
		return err
	}
	// Every attempt sends the same token, so that a lost response does no harm.
	request := wire.TokenCreate{
		Name: c.Name, Roles: roles.Names(), Tenant: c.Tenant, DefaultTenant: c.DefaultTenant,
		ExpiresIn: c.Expires, Token: tokens.NewForCluster(), Private: c.Private,
	}
	var created wire.TokenCreated
	if err := callCluster(a, c.ClusterFlags, http.MethodPost, "/v1/tokens", request, &created); err != nil {
		return err
	}
	defer c.warn(a, created) // The token stays the first line, even if a script merges both outputs.
	if c.JSON() {
		return json.NewEncoder(a.Stdout).Encode(created)
	}
	if _, err := fmt.Fprintln(a.Stdout, request.Token); err != nil {
		return err
	}
	fmt.Fprintf(a.Stderr, "Created the token %s. Roles: %s. Tenant: %s. Default tenant: %s. Expires: %s.\nIt cannot be shown again.\n",
		c.Name, roles, tenantOfToken(created.APIToken), defaultTenantOf(created.APIToken), tokenTime(created.ExpiresAt))
	return nil
}

// chooseService puts the token's tenant into --service.
func (c *tokenCreateCommand) chooseService(a *cli.App, roles tokens.Roles) error {
	service, tenant := c.Service, &c.Tenant
	if roles&tokens.ReachAllTenants != 0 {
		tenant = &c.DefaultTenant
	}
	use := c.UseService
	if c.Private {
		c.Service = "" // The cluster does not know it yet.
	} else if (tokens.Credential{Roles: roles}).IsConfined() && onced.ServiceOf(*tenant) == "" {
		use = c.RequireService
	}
	if err := use(a); err != nil {
		return err
	}
	if c.ChosenService() != onced.DefaultService {
		*tenant = tenantIn(service, *tenant, roles)
	} else if roles&tokens.RoleGateway != 0 {
		*tenant = cmp.Or(*tenant, service) // The names of the default service are the tenants of its tokens.
	}
	return nil
}

// warn points out where a new token may not do what its creator expects.
func (c *tokenCreateCommand) warn(a *cli.App, created wire.TokenCreated) {
	if c.Tenant != "" {
		noteUnlimitedRoles(a, tokens.CredentialOf(created.APIToken))
	}
	if created.Warning != "" {
		fmt.Fprintf(a.Stderr, "warning: %s\n", cli.Printable(created.Warning))
	}
}

// defaultTenantOf returns the tenant of a token's calls without an account.
func defaultTenantOf(t admin.APIToken) string {
	c := tokens.CredentialOf(t)
	if c.Roles&(tokens.MayReadKeys|tokens.MayExport) == 0 {
		return "(none)"
	}
	return cli.Printable(c.DefaultTenant())
}

// tenantOfToken returns whose keys a token can reach.
func tenantOfToken(t admin.APIToken) string {
	switch roles := tokens.CredentialOf(t).Roles; {
	case t.Tenant == tokens.AllTenants, roles&tokens.ReachAllTenants != 0:
		return onced.FullTenant(onced.ServiceOf(cli.Printable(t.Tenant)), "(all)")
	case roles&tokens.MayReadKeys == 0:
		return "(none)"
	}
	return cli.Printable(t.Tenant)
}

func tokenTime(at onced.Instant) string {
	if at == 0 {
		return "never"
	}
	return at.Time().UTC().Format(time.RFC3339)
}

type tokenListCommand struct {
	cli.ClusterFlags
}

// Run prints the tokens in the cluster.
func (c *tokenListCommand) Run(a *cli.App) error {
	if err := c.UseService(a); err != nil {
		return err
	}
	var list admin.APITokenList
	if err := callCluster(a, c.ClusterFlags, http.MethodGet, "/v1/tokens", nil, &list); err != nil {
		return err
	}
	if c.Tenant != "" {
		list.Tokens = slices.DeleteFunc(list.Tokens, func(t admin.APIToken) bool { return t.Tenant != c.Tenant })
	}
	return printTokens(a, &c.ClusterFlags, list, "No tokens found. The list does not include those in the tokens file.")
}

// printTokens prints a list, or the text none if it is empty.
func printTokens(a *cli.App, c *cli.ClusterFlags, list admin.APITokenList, none string) error {
	if c.JSON() {
		return json.NewEncoder(a.Stdout).Encode(list)
	}
	if len(list.Tokens) == 0 {
		_, err := fmt.Fprintln(a.Stdout, none)
		return err
	}
	w := cli.NewTable(a.Stdout)
	fmt.Fprintln(w, "NAME\tSTATE\tROLES\tTENANT\tEXPIRES\tCREATED\tBY\tDEFAULT TENANT")
	for _, t := range list.Tokens {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", cli.Printable(t.Name), cli.Printable(string(t.State)), cli.Printable(strings.Join(t.Roles, ",")),
			tenantOfToken(t), tokenTime(t.ExpiresAt), tokenTime(t.CreatedAt), cli.Printable(t.CreatedBy), defaultTenantOf(t))
	}
	return w.Flush()
}

type tokenRevokeCommand struct {
	cli.ClusterFlags
	Names  []string `arg:"" name:"name" help:"Names of the tokens."`
	Force  bool     `help:"Also revoke the last token with the admin role."`
	Reason string   `placeholder:"TEXT" help:"Reason for the audit log."`
}

// Run revokes tokens.
func (c *tokenRevokeCommand) Run(a *cli.App) error {
	var list admin.APITokenList
	if err := callCluster(a, c.ClusterFlags, http.MethodPost, "/v1/tokens/revoke", wire.TokenRevoke{Names: c.Names, Force: c.Force, Reason: c.Reason}, &list); err != nil {
		return err
	}
	return printTokens(a, &c.ClusterFlags, list, "No token was revoked.")
}

type tokenConfirmCommand struct {
	cli.ClusterFlags
	Names []string `arg:"" optional:"" name:"name" help:"Names of the tokens."`
	All   bool     `help:"Confirm all suspended tokens. First revoke those that were revoked after the backup."`
}

// Run makes suspended tokens work again.
func (c *tokenConfirmCommand) Run(a *cli.App) error {
	if c.All == (len(c.Names) > 0) {
		return cli.Refuse(errors.New("name the tokens or set --all, but not both"))
	}
	var list admin.APITokenList
	if err := callCluster(a, c.ClusterFlags, http.MethodPost, "/v1/tokens/confirm", wire.TokenConfirm{Names: c.Names, All: c.All}, &list); err != nil {
		return err
	}
	return printTokens(a, &c.ClusterFlags, list, "No token is suspended.")
}

// printSuspendedTokens tells the operator of a new cluster about its tokens.
func printSuspendedTokens(a *cli.App, count int) {
	if count > 0 {
		fmt.Fprintf(a.Stdout, `
Suspended API tokens: %d. A later revocation may be missing, so they get the status 503 until you confirm them.
With a token from the tokens file, run onced token list, and then onced token revoke or onced token confirm.
`, count)
	}
}
