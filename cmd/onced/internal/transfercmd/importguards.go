package transfercmd

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
)

// maxGuards limits the guards that a warning lists.
const maxGuards = 20

// guardFinder notes the guards that someone has written into the lines of an import. With a typo, they protect no order.
type guardFinder struct {
	admin.Transfer
	guards []onced.Guard // without their labels, and at most maxGuards
}

// Import implements importer.Cluster.
func (f *guardFinder) Import(ctx context.Context, r admin.ImportRequest) ([]admin.ImportOutcome, error) {
	for _, item := range r.Items {
		for _, g := range item.Subject.Guards() {
			isExport := item.Attempt != 0
			if g.Label = ""; !isExport && len(f.guards) < maxGuards && !slices.Contains(f.guards, g) {
				f.guards = append(f.guards, g)
			}
		}
	}
	return f.Transfer.Import(ctx, r)
}

// warn names the guards that no route has, if gateways use any. That is no error, because the cluster does not know those of
// middleware.
func (f *guardFinder) warn(ctx context.Context, w io.Writer, table routelist.RouteTable) {
	if len(f.guards) == 0 {
		return
	}
	l, err := table.ListRoutes(ctx)
	if err != nil {
		fmt.Fprintf(w, "warning: the names of the guards were not compared with the routes: %s\n", cli.ErrorLine(err))
		return
	}
	guarded := cli.RoutesWhere(&l, func(s *routelist.RouteState) bool { return s.Status == routelist.RouteActive && s.IsGuarded() })
	for _, g := range f.guards {
		if len(guarded) > 0 && !slices.ContainsFunc(guarded, func(s *routelist.RouteState) bool { return s.HasGuard(g) }) {
			fmt.Fprintf(w, "warning: no gateway has the guard %+q with across_accounts: %t; unless middleware has it, these orders can be paid again: "+
				"import them with new keys and a guard from onced routes --settings\n", g.Name, g.AcrossAccounts)
		}
	}
}
