package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/routetable"
	"github.com/onced/onced/store"
)

// Routes returns what the cluster remembers about the routes of gateways.
func (n *Node) Routes() onced.RouteTable {
	return routetable.Table{Read: n.readMeta, Submit: n.submitRoutes, Scan: n.scanRows}
}

// readMeta is a linearizable read of the table's metadata.
func (n *Node) readMeta(ctx context.Context) (fsm.Meta, error) {
	ctx, cancel := n.withRequestTimeout(ctx)
	defer cancel()
	if _, err := n.waitForLeaderIndex(ctx); err != nil {
		return fsm.Meta{}, unavailable(fmt.Errorf("reading the routes: %w", err))
	}
	return n.table.Meta(), nil
}

func (n *Node) submitRoutes(ctx context.Context, c *command.Command) (fsm.Result, error) {
	if err := n.requireLevel(fsm.RouteLevel, "a change of routes or gaps"); err != nil {
		return fsm.Result{}, err
	}
	return n.submit(ctx, c, propose.CallerOwner)
}

// logOldGateway warns at most once a minute. Such a gateway claims no routes, so the status cannot show it.
func (n *Node) logOldGateway(route string, now int64) {
	if last := n.oldGatewayLogged.Load(); now-last >= time.Minute.Milliseconds() && n.oldGatewayLogged.CompareAndSwap(last, now) {
		n.log.Warn("refusing a gateway of an earlier release, because a change of its route was accepted: upgrade it", "route", route)
	}
}

var errScanEnded = errors.New("the scan has ended")

func (n *Node) scanRows(openOnly bool, visit func(*fsm.Row) bool) error {
	err := n.table.ListAll(store.ListQuery{Open: openOnly}, func(r store.ListRow) error {
		if !visit(r.Row) {
			return errScanEnded
		}
		return nil
	})
	if err == nil || errors.Is(err, errScanEnded) {
		return nil
	}
	return unavailable(err)
}

// openGapsForLosses opens a gap for each member that reports lost keys. It runs on the leader.
func (n *Node) openGapsForLosses(ctx context.Context) {
	every(ctx, lossInterval/10, func() {
		for _, member := range n.losses.members() {
			meta := n.table.Meta()
			if meta.FeatureLevel() < fsm.RouteLevel || meta.Routes != nil && slices.Contains(meta.Routes.Losses, member) {
				continue
			}
			if n.writeCommand(ctx, fsm.RoutesCommand(&command.ChangeRoutes{LostKeysOf: member})) == nil {
				n.log.Warn("the cluster has a gap, because it has lost keys: routes with a lookup ask their service before they run a key")
			}
		}
	})
}
