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
	Tenant string `required:"" placeholder:"NAME" help:"Tenant that the token belongs to. With the support role, * stands for all tenants."`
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
	return err
}
