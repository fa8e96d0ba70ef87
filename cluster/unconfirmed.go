package cluster

import (
	"cmp"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
)

const maxLatestUnconfirmed = 20

// UnconfirmedOrders returns the records of [admin.UnconfirmedOrders] in this node's table, the newest first.
func (n *Node) UnconfirmedOrders() (records []onced.Record, _ error) {
	rows, err := n.table.UnconfirmedOrders()
	for _, row := range rows {
		records = append(records, fsm.RecordOf(row.ID, row.Row, row.Row.CompletedAt))
	}
	slices.SortFunc(records, func(a, b onced.Record) int {
		return cmp.Or(cmp.Compare(b.CompletedAt, a.CompletedAt), cmp.Compare(b.Token, a.Token))
	})
	return records, err
}

// watchUnconfirmed regularly counts the unconfirmed orders. The leader also logs each one, because the log outlasts the record.
func (n *Node) watchUnconfirmed() {
	var logged map[onced.Token]bool
	for n.ctx.Err() == nil {
		start := time.Now()
		records, err := n.UnconfirmedOrders()
		if err != nil && n.ctx.Err() == nil {
			n.fail(err)
			return
		}
		orders, current := admin.UnconfirmedOrders{Count: len(records)}, map[onced.Token]bool{}
		for i, r := range records {
			if i < maxLatestUnconfirmed {
				orders.Latest = append(orders.Latest, admin.UnconfirmedOrder{Tenant: r.Tenant, KeyDigest: r.Digest(), Route: r.Route, Since: r.CompletedAt})
			}
			current[r.Token] = logged[r.Token]
			if !logged[r.Token] && n.servingTerm.Load() != 0 {
				current[r.Token] = true
				n.log.Warn("an order is unconfirmed", "reason", admin.UnconfirmedAdvice, "tenant", r.Tenant, "key_digest", r.Digest(), "route", r.Route)
			}
		}
		logged = current
		n.unconfirmed.Store(&orders)
		sleep(n.ctx, max(time.Second, 20*time.Since(start)))
	}
}
