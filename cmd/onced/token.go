package main

import (
	"fmt"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/tokens"
)

type tokenCommand struct {
	Create  tokenCreateCommand  `cmd:"" help:"Create an API token in a running cluster, and print it."`
	List    tokenListCommand    `cmd:"" help:"Show the API tokens in the cluster."`
	Revoke  tokenRevokeCommand  `cmd:"" help:"Revoke API tokens in the cluster. They stop working on all nodes within a second."`
	Confirm tokenConfirmCommand `cmd:"" help:"Reactivate API tokens that a restore or a recovery has suspended."`
	New     tokenNewCommand     `cmd:"" help:"Create an API token for the tokens file. The first line of the output is the token, the second is its line for the file."`
}

type tokenNewCommand struct {
	Tenant string `required:"" placeholder:"NAME" help:"Tenant of the calls without an account. It limits only the client and support roles. With the support role, * stands for all tenants."`
	Role   string `required:"" placeholder:"ROLE,..." help:"client: use the tenant's keys. gateway: use the keys of all tenants. operator: also settle and delete them. admin: manage nodes and tokens. backup: make backups. support: only read keys. metrics: only read metrics."`
	Name   string `placeholder:"NAME" help:"Owner of the token, for the audit log."`
}

// Run prints the token, which is not stored anywhere, and the line for the tokens file.
func (c *tokenNewCommand) Run(a *cli.App) error {
	roles, err := tokens.ParseRoles(c.Role)
	if err != nil {
		return cli.Refuse(fmt.Errorf("role: %w", err))
	}
	token, line, err := tokens.New(c.Tenant, roles, c.Name)
	if err != nil {
		return cli.Refuse(err)
	}
	_, err = fmt.Fprintf(a.Stdout, "%s\n%s\n", token, line)
	noteUnlimitedRoles(a, tokens.Credential{Tenant: c.Tenant, Roles: roles})
	return err
}

// noteUnlimitedRoles says which roles --tenant does not limit. The note has the form of a comment, so that a tokens file stays
// valid if a script merges both outputs.
func noteUnlimitedRoles(a *cli.App, c tokens.Credential) {
	unlimited := c.Roles &^ (tokens.RoleClient | tokens.RoleSupport)
	if unlimited == 0 {
		return
	}
	note := fmt.Sprintf("# --tenant does not limit the role %s.", unlimited)
	if unlimited&tokens.MayChooseTenant != 0 {
		note += fmt.Sprintf(" The token reaches all tenants, and calls without an account use %q."+
			"\n# If it replaces a token with another tenant, their retries run again.", c.DefaultTenant())
	}
	fmt.Fprintln(a.Stderr, note)
}
