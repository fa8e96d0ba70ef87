package main

import (
	"github.com/onced/onced/cmd/onced/internal/cli"
)

// callCluster calls an endpoint that concerns no single tenant, on one node after the other. The call must be safe to repeat.
func callCluster(a *cli.App, c cli.ClusterFlags, method, path string, body, response any) error {
	c.Tenant = "" // It can describe a new token instead of the caller.
	return c.TryNodes(a, func(n cli.NodeAPI) error {
		return n.CallWithin(a.Ctx, cli.WriteTimeout, method, path, body, response)
	})
}
