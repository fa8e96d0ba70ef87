package cluster

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/store"
)

const (
	unknownInterval  = 10 * time.Second
	maxUnknownRoutes = 100
	maxUnknownLines  = 50 // log lines for each interval
	rowsPerRest      = 500
	otherRoutes      = "other"
)

// watchUnknown regularly counts the records whose outcome is unknown. The leader also logs the new
// ones, because a holder that failed cannot.
func (n *Node) watchUnknown() {
	var term uint64          // the last term in which this node was the leader
	var logged onced.Instant // in that term, it has logged the records that became unknown before this time
	for n.ctx.Err() == nil {
		pacer, rows := intake.StartScan(), 0
		if serving := n.servingTerm.Load(); serving != term {
			term, logged = serving, 0 // the previous leader may not have logged the last ones
		}
		meta := n.table.Meta()
		now := onced.Instant(meta.Clock)
		scan := unknownScan{now: now, from: logged, routes: map[string]admin.UnknownKeys{}, stops: map[routeStop]int{}}
		scan.gateways = meta.RouteList()
		add := func(row store.ListRow) (err error) {
			if row.Row, err = meta.Shown(row.ID, row.Row, n.table.Row); err != nil {
				return err
			}
			scan.add(row)
			rows++
			if rows%rowsPerRest == 0 {
				pacer.Rest(n.ctx)
			}
			return n.ctx.Err()
		}
		err := n.table.ListAll(store.ListQuery{Open: true}, add)
		if err == nil {
			err = n.table.ListAll(store.ListQuery{Markers: true}, func(marker store.ListRow) error {
				marker.ID = keys.MarkerID(marker.ID)
				return add(marker)
			})
		}
		switch {
		case n.ctx.Err() != nil:
			return
		case err != nil:
			n.fail(err)
			return
		}
		routes := slices.SortedFunc(maps.Values(scan.routes), func(a, b admin.UnknownKeys) int {
			return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Route, b.Route))
		})
		groups := scan.groups.List()
		n.groups.Store(&groups) // first, because readers check only n.unknown
		n.unknown.Store(&routes)
		if term != 0 {
			n.logUnknown(&scan)
			logged = now
		}
		// Even with millions of records, the scans use at most 5 percent of one CPU.
		sleep(n.ctx, max(unknownInterval, pacer.Pause(20)))
	}
}

// unknownScan collects the records whose outcome is unknown.
type unknownScan struct {
	now, from onced.Instant // new records became unknown between from and now
	routes    map[string]admin.UnknownKeys
	stops     map[routeStop]int
	newest    []onced.Record // at least the last maxUnknownLines of the new records
	newCount  int
	gateways  routelist.RouteList
	groups    admin.UnknownGroups
}

type routeStop struct {
	route  string
	reason onced.StopReason
}

// keepsFailing reports whether a row is a named operation that has begun no new step since an attempt failed. It counts even
// while it runs, so that its alert does not end with each resume.
func keepsFailing(r *fsm.Row) bool {
	return r.Extra != nil && r.Extra.Named != nil && r.Extra.Named.Errors+r.Extra.Named.Crashes > 0 && !r.IsErased()
}

func (s *unknownScan) add(row store.ListRow) {
	if row.Row.StateAt(int64(s.now)) != onced.StateUnknown && !keepsFailing(row.Row) || row.ID.Scope == protect.InternalScope {
		return
	}
	record := fsm.RecordOf(row.ID, row.Row, int64(s.now))
	since := record.UnknownSince()
	if record.Operation != nil {
		since = admin.UnknownSince(record)
	}
	name := record.Route
	if _, ok := s.routes[name]; !ok && len(s.routes) >= maxUnknownRoutes {
		name = otherRoutes
	}
	route, ok := s.routes[name]
	if !ok || since < route.Since {
		route.Route, route.Since = name, since
	}
	route.Count++
	if record.Operation != nil && record.ErasedAt == 0 {
		s.countNamed(&route, record.Operation.Stopped)
	} else if record.Unfinished {
		route.Unfinished++
	}
	s.routes[name] = route
	// The scan sees only some of the records that become unknown while it runs, but the ID of their group would select all.
	if since <= s.now && s.needsOperator(record, row.Row) {
		s.groups.Add(record)
	}

	// Log entries that are not applied yet can have the time now, so the next scan covers it.
	// A named operation usually heals by itself, and its service logs why it fails.
	if since < s.from || since >= s.now || record.Operation != nil {
		return
	}
	s.newCount++
	if s.newest = append(s.newest, record); len(s.newest) >= 2*maxUnknownLines {
		s.newest = s.lines()
	}
}

// needsOperator reports whether an operator must settle a record, because it has no lookup in the background, or that lookup has had
// its time. Unfinished operations are resumed instead.
func (s *unknownScan) needsOperator(r onced.Record, row *fsm.Row) bool {
	if r.Unfinished || r.Operation != nil {
		return false
	}
	hasLookup := admin.HasLookup(r) || row.HasOrderLookup()
	if route := s.gateways.Find(r.RouteDigest); route != nil {
		hasLookup = route.Lookup
	}
	return !hasLookup || admin.StaysUnknown(max(r.UnknownSince(), protect.MayRunUntil(r)), s.now.Time())
}

func (s *unknownScan) countNamed(route *admin.UnknownKeys, reason onced.StopReason) {
	route.Unfinished++
	if reason == "" {
		route.Resuming++
		return
	}
	route.Stopped++
	stop := routeStop{route.Route, reason}
	if s.stops[stop]++; s.stops[stop] > s.stops[routeStop{route.Route, route.StopReason}] {
		route.StopReason = reason
	}
}

// lines returns the records to log, the newest first.
func (s *unknownScan) lines() []onced.Record {
	slices.SortFunc(s.newest, func(a, b onced.Record) int { return cmp.Compare(b.UnknownSince(), a.UnknownSince()) })
	return s.newest[:min(len(s.newest), maxUnknownLines)]
}

// logUnknown omits the request and the scope, because both can contain a path, and a path can contain a secret.
func (n *Node) logUnknown(s *unknownScan) {
	lines := s.lines()
	for _, r := range lines {
		n.log.Warn("the outcome of an operation is unknown", "tenant", r.Tenant, "key_digest", r.Digest(),
			"route", r.Route, "attempt", r.Attempt, "reason", r.UnknownReason, "since", r.UnknownSince().Time())
	}
	if more := s.newCount - len(lines); more > 0 {
		n.log.Warn("the outcomes of further operations are unknown", "count", more)
	}
}

const maxLatestUnconfirmed = 20

// UnconfirmedOrders returns the records of [admin.UnconfirmedOrders] in this node's table, the newest first.
func (n *Node) UnconfirmedOrders() (records []onced.Record, _ error) {
	rows, err := n.table.UnconfirmedOrders()
	for id, row := range rows {
		records = append(records, fsm.RecordOf(id, row, row.CompletedAt))
	}
	slices.SortFunc(records, func(a, b onced.Record) int {
		return cmp.Or(cmp.Compare(b.CompletedAt, a.CompletedAt), cmp.Compare(b.Token, a.Token))
	})
	return records, err
}

// watchUnconfirmed regularly counts the unconfirmed orders. The leader also logs each one.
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
		pause := max(time.Second, 20*time.Since(start))
		n.keepOlderOrders(records)
		sleep(n.ctx, pause)
	}
}

// keepOlderOrders has the leader end the expiration of the unconfirmed orders from below fsm.UnconfirmedLevel. After an
// error, the next call continues.
func (n *Node) keepOlderOrders(records []onced.Record) {
	if n.servingTerm.Load() == 0 || n.featureLevel() < fsm.UnconfirmedLevel {
		return
	}
	for _, r := range records {
		if r.ExpiresAt != 0 && n.writeCommand(n.ctx, fsm.KeepCommand(r.ID, r.Token)) != nil {
			return
		}
	}
}
