package transfercmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
)

// warnOfUnseenScope points out a scope that may be mistyped, because the service has only keys in others. It can also be new.
func warnOfUnseenScope(a *cli.App, cluster cli.ClusterFlags, scope *string) {
	cluster.Tenant = ""
	_ = cluster.WithClient(a, func(ctx context.Context, k cli.KeyClient) error { // The import reports a cluster that fails.
		list := onced.ListRequest{AllTenants: true, OfService: cmp.Or(cluster.ChosenService(), onced.DefaultService), Scope: scope, Limit: 1}
		if page, err := k.List(ctx, list); err != nil || len(page.Records) > 0 || page.NextCursor != "" {
			return err
		}
		list.Scope, list.Limit = nil, 0
		page, err := k.List(ctx, list)
		for _, r := range page.Records {
			if !strings.HasPrefix(r.Scope, "onced:") {
				fmt.Fprintf(a.Stderr, "warning: the service has keys in the scope %q, but none in %q; unless your code has that scope, retries run again\n", r.Scope, *scope)
				break
			}
		}
		return err
	})
}
