package transfercmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
)

// importSettings imports the routes of an export, and warns about gateways that do not find its keys.
func (c *importFlags) importSettings(a *cli.App, routes []routelist.RouteState) error {
	if c.DryRun || len(routes) == 0 || a.Ctx.Err() != nil {
		return nil
	}
	cluster, _, err := transferClient(a, c.ClusterFlags)
	if err != nil {
		return err
	}
	defer cluster.Close(a.Ctx)
	before, err := cluster.ListRoutes(a.Ctx)
	for part := range slices.Chunk(routes, routelist.MaxClaims) {
		if err == nil {
			_, err = cluster.Import(a.Ctx, admin.ImportRequest{Routes: part})
		}
	}
	const effect = "the settings of the routes were not imported, so the cluster does not refuse a gateway that would miss the imported keys"
	if err != nil {
		return fmt.Errorf("%s: %s", effect, cli.ErrorLine(err))
	}
	for _, r := range routes {
		for _, s := range announced(&before, &r.Route) {
			if changes := s.Changes(&r.Route); len(changes) > 0 && !s.OnlyAddsGuards(&r.Route) {
				fmt.Fprintf(a.Stderr, "warning: %s has other settings here than in the export (%s), so its gateways can miss the imported keys; "+
					"compare them with onced routes --settings, and see docs/changes.md\n", cli.Printable(s.Title()), cli.Printable(stored.Options(strings.Join(changes, ", "))))
			}
		}
	}
	return nil
}
