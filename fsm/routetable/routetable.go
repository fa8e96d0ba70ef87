// Package routetable implements [routelist.RouteTable] on a table that package fsm changes. It adds what the state machine
// cannot know, because it cannot list records.
package routetable

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/routelist"
)

// Table is a routelist.RouteTable. Its functions return problems.
type Table struct {
	// Read returns the current metadata.
	Read func(ctx context.Context) (fsm.Meta, error)
	// Submit applies a command.
	Submit func(ctx context.Context, c *command.Command) (fsm.Result, error)
	// Scan calls visit with each row, or with each row that is not settled, until visit returns false.
	Scan func(openOnly bool, visit func(onced.ID, *fsm.Row) bool) error
}

var _ routelist.RouteTable = Table{}

// maxScan limits the rows that a claim reads, because a request can be waiting for it.
const maxScan = 100_000

// ListRoutes implements routelist.RouteTable.
func (t Table) ListRoutes(ctx context.Context) (routelist.RouteList, error) {
	meta, err := t.Read(ctx)
	return meta.RouteList(), err
}

// ClaimRoutes implements routelist.RouteTable. Most claims change nothing, and need no log entry.
func (t Table) ClaimRoutes(ctx context.Context, claims []routelist.RouteClaim) (routelist.RouteList, error) {
	if err := routelist.ValidateClaims(claims); err != nil {
		return routelist.RouteList{}, err
	}
	meta, err := t.Read(ctx)
	list := meta.RouteList()
	if err != nil || !list.Checked {
		return list, err
	}
	for _, c := range claims {
		if list.Find(c.Digest()) != nil {
			continue
		}
		if err := list.CheckMove(c.Route); err != nil {
			return routelist.RouteList{}, err
		}
	}
	change := fsm.ClaimChange(claims)
	if change.HasLiveKeys, err = t.withUnseenKeys(&list, claims); err == nil {
		err = t.findOlderKeys(&list, claims, change)
	}
	if err != nil {
		return routelist.RouteList{}, err
	}
	if next, outcome := meta.ChangeRoutes(change); next == meta.Routes && outcome == fsm.OutcomeDone {
		return list, nil
	}
	if err := t.submit(ctx, change); err != nil {
		return routelist.RouteList{}, err
	}
	return t.ListRoutes(ctx)
}

// withUnseenKeys returns the digests of the claims' rivals that have live keys, although the state machine does not know it:
// unfinished keys, imported ones, and those from gateways of earlier releases.
func (t Table) withUnseenKeys(l *routelist.RouteList, claims []routelist.RouteClaim) (digests []string, err error) {
	type pair struct {
		rival *routelist.RouteState
		next  *routelist.Route
	}
	var idle []pair
	for _, c := range claims {
		if s := l.Find(c.Digest()); s != nil && s.Status == routelist.RouteActive && c.Purpose == routelist.ClaimUse {
			continue // It is allowed in any case.
		}
		for _, s := range l.Rivals(c) {
			if !l.HasKeysFor(s, &c.Route) {
				idle = append(idle, pair{s, &c.Route})
			}
		}
	}
	for _, openOnly := range []bool{true, false} {
		if len(idle) == 0 || err != nil {
			break
		}
		rows := 0
		err = t.Scan(openOnly, func(id onced.ID, row *fsm.Row) bool {
			idle = slices.DeleteFunc(idle, func(p pair) bool {
				found := isLive(l, id, row, p.next) && isHidden(l, row, p.rival, p.next)
				if found {
					digests = append(digests, p.rival.ID)
				}
				return found
			})
			rows++
			return len(idle) > 0 && (openOnly || rows < maxScan)
		})
	}
	return digests, err
}

// findOlderKeys marks the first claims of routes that already have keys, such as those of an earlier release. If the table
// is too large to tell, it marks all of them.
func (t Table) findOlderKeys(l *routelist.RouteList, claims []routelist.RouteClaim, change *command.ChangeRoutes) error {
	var open []int
	for i, c := range claims {
		if l.Find(c.Digest()) == nil && c.Purpose != routelist.ClaimWait && c.Purpose != routelist.ClaimWithdraw && len(l.Rivals(c)) == 0 {
			open = append(open, i)
		}
	}
	if len(open) == 0 {
		return nil
	}
	rows := 0
	return t.Scan(false, func(id onced.ID, row *fsm.Row) bool {
		rows++
		open = slices.DeleteFunc(open, func(i int) bool {
			change.Claims[i].HasOlderKeys = rows > maxScan || isLive(l, id, row, &claims[i].Route) && belongsTo(l, row, &claims[i].Route)
			return change.Claims[i].HasOlderKeys
		})
		return len(open) > 0
	})
}

// isLive reports whether a row is a live key in the service of a route.
func isLive(l *routelist.RouteList, id onced.ID, row *fsm.Row, r *routelist.Route) bool {
	return onced.ServiceOf(id.Tenant) == r.Private && row.StateAt(int64(l.Now)) != onced.StateAbsent
}

// isHidden reports whether a row belongs to old, and the settings of next would hide it.
func isHidden(l *routelist.RouteList, row *fsm.Row, old *routelist.RouteState, next *routelist.Route) bool {
	if !l.Guards || !next.ChangesOnlyGuards(&old.Route) {
		return belongsTo(l, row, &old.Route)
	}
	if row.Extra == nil || !row.Extra.Subject.IsGuarded() {
		return false
	}
	writer := l.Find(row.Digest) // Its other settings may have been replaced, while the guard still counts its keys.
	if writer == nil {
		return belongsTo(l, row, &old.Route)
	}
	return writer.Name == old.Name && writer.MayShareService(&old.Route) && writer.SharesGuard(&old.Route)
}

// belongsTo reports whether a row was written by a route, or before it added a guard. Without a digest, only its text can tell. An imported row
// that names no route can belong to any.
func belongsTo(l *routelist.RouteList, row *fsm.Row, r *routelist.Route) bool {
	writer := l.Find(row.Digest)
	if writer == nil {
		return row.Route == r.Match || row.Imported && !strings.Contains(row.Route, "/")
	}
	return writer.MayShareService(r) && writer.Name == r.Name && (slices.Equal(writer.Settings, r.Settings) || r.OnlyAddsGuards(&writer.Route))
}

// AcceptRoutes implements routelist.RouteTable. It counts until three quarters of the context's time are over.
func (t Table) AcceptRoutes(ctx context.Context, r routelist.AcceptRequest) ([]routelist.Acceptance, error) {
	if err := routelist.ValidateDigests(r.Digests); err != nil {
		return nil, err
	}
	meta, err := t.Read(ctx)
	if err != nil {
		return nil, err
	}
	before, change := meta.RouteList(), &command.ChangeRoutes{Accept: r.Digests}
	next, outcome := meta.ChangeRoutes(change)
	if outcome != fsm.OutcomeDone {
		return nil, fsm.ProblemOf(onced.ID{}, fsm.Result{Outcome: outcome})
	}
	meta.Routes = next
	after := meta.RouteList()
	all, hidden := make([]routelist.Acceptance, len(r.Digests)), make([][]*routelist.RouteState, len(r.Digests))
	for i, digest := range r.Digests {
		s := after.Find(digest)
		if s.Status != routelist.RouteActive {
			return nil, onced.Problemf(onced.CodeInvalidRequest, "the call names two different changes of the route %q; accept only one", s.Match)
		}
		hidden[i] = before.Hides(before.Find(digest).Claim())
		all[i] = describe(s, hidden[i])
	}
	if r.DryRun {
		return all, t.count(ctx, &before, hidden, all)
	}
	if err := t.submit(ctx, change); err != nil {
		return nil, err
	}
	if after, err = t.ListRoutes(ctx); err != nil {
		return nil, err
	}
	for i, digest := range r.Digests {
		if s := after.Find(digest); s != nil {
			all[i].Route = *s
		}
	}
	return all, nil
}

func describe(s *routelist.RouteState, hidden []*routelist.RouteState) routelist.Acceptance {
	a := routelist.Acceptance{Route: *s, Changes: []string{}}
	for _, old := range hidden {
		a.Changes = append(a.Changes, s.Changes(&old.Route)...)
	}
	slices.Sort(a.Changes)
	a.Changes = slices.Compact(a.Changes)
	a.Protected = s.Lookup && !slices.Contains(a.Changes, routelist.SettingKeyFrom) && s.GuardHarm(hidden) == ""
	return a
}

// count sets the HiddenKeys of each acceptance.
func (t Table) count(ctx context.Context, l *routelist.RouteList, hidden [][]*routelist.RouteState, all []routelist.Acceptance) error {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)*3/4)
		defer cancel()
	}
	return t.Scan(false, func(id onced.ID, row *fsm.Row) bool {
		late := ctx.Err() != nil
		for i := range all {
			wrote := func(s *routelist.RouteState) bool { return isHidden(l, row, s, &all[i].Route.Route) }
			if all[i].AtLeast = late; isLive(l, id, row, &all[i].Route.Route) && slices.ContainsFunc(hidden[i], wrote) {
				all[i].HiddenKeys++
			}
		}
		return !late
	})
}

// StartGaps gives active routes a gap, on behalf of an operator. A repeated call starts the gaps again.
func (t Table) StartGaps(ctx context.Context, digests []string) error {
	if err := routelist.ValidateDigests(digests); err != nil {
		return err
	}
	return t.submit(ctx, &command.ChangeRoutes{StartGap: digests})
}

// EndGaps implements routelist.RouteTable.
func (t Table) EndGaps(ctx context.Context, digests []string, service string) error {
	if len(digests) == 0 {
		return t.submit(ctx, &command.ChangeRoutes{EndGapsOf: service, EndAllGaps: service == ""})
	}
	if err := routelist.ValidateDigests(digests); err != nil {
		return err
	}
	return t.submit(ctx, &command.ChangeRoutes{EndGap: digests})
}

func (t Table) submit(ctx context.Context, change *command.ChangeRoutes) error {
	result, err := t.Submit(ctx, fsm.RoutesCommand(change))
	if err == nil {
		_, err = fsm.RecordResult(onced.ID{}, result)
	}
	return err
}
