package keys

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/routetable"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/store"
)

// Routes returns what the cluster remembers about the routes of gateways.
func (k *Calls) Routes() routelist.RouteTable {
	return routetable.Table{Read: k.readMeta, Submit: k.submitRoutes, Scan: k.scanRows}
}

// readMeta is a linearizable read of the table's metadata. It waits for the feature level, because a claim of routes
// is not checked at a low one.
func (k *Calls) readMeta(ctx context.Context) (fsm.Meta, error) {
	ctx, cancel := k.node.WithRequestTimeout(ctx)
	defer cancel()
	if err := k.node.AwaitMinLevel(ctx); err != nil {
		return fsm.Meta{}, Unavailable(fmt.Errorf("reading the routes: %w", err))
	}
	if _, err := k.node.WaitForLeaderIndex(ctx); err != nil {
		return fsm.Meta{}, Unavailable(fmt.Errorf("reading the routes: %w", err))
	}
	return k.table.Meta(), nil
}

func (k *Calls) submitRoutes(ctx context.Context, c *command.Command) (fsm.Result, error) {
	return k.submit(ctx, c, propose.CallerOwner)
}

// logOldGateway warns at most once a minute.
func (k *Calls) logOldGateway(route string, now int64) {
	if last := k.oldGatewayLogged.Load(); now-last >= time.Minute.Milliseconds() && k.oldGatewayLogged.CompareAndSwap(last, now) {
		k.log.Warn("refusing a gateway of an earlier release, because a change of its route was accepted: upgrade it", "route", route)
	}
}

var errScanEnded = errors.New("the scan has ended")

func (k *Calls) scanRows(openOnly bool, visit func(onced.ID, *fsm.Row) bool) error {
	err := k.table.ListAll(store.ListQuery{Open: openOnly}, func(r store.ListRow) error {
		if !visit(r.ID, r.Row) {
			return errScanEnded
		}
		return nil
	})
	if err == nil || errors.Is(err, errScanEnded) {
		return nil
	}
	return Unavailable(err)
}
