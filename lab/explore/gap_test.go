package explore

import (
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/routelist"
)

// gap is what a world knows about its gap. It is the zero value in a scenario without one.
type gap struct {
	opened   bool
	routes   uint32 // of the table, in the pool
	route    uint8  // that new requests use: 0, or 1 after a change
	otherRow uint32 // the row in the backup until the restore, or the row in the old scope after the change
	exempt   bool   // an operator has released the key during the gap
	foreign  bool   // another account has an operation with the same key
}

// foreignAttempt is the response to the operation of another account.
const foreignAttempt = 9

var tick = &command.Command{Kind: &command.Command_Tick{Tick: &command.Tick{}}}

// timeout returns the timeout of a route. A change also shortens it, so that the old one must count.
func (r *Scenario) timeout(route uint8) int32 { return r.Timeout >> route }

// claim returns the claim for route 0 or 1. They differ in their scope.
func (r *Scenario) claim(route uint8) routelist.RouteClaim {
	return routelist.RouteClaim{Purpose: routelist.ClaimUse, Route: routelist.Route{
		Service: "payments", Name: "POST /charge", Match: "POST /charge", Lookup: true,
		Settings:    []routelist.RouteSetting{{Name: "scope", Value: [...]string{"account", "route"}[route]}},
		RetentionMs: int64(r.Retention), LeaseMs: int64(r.Lease), TimeoutMs: int64(r.timeout(route)), ProbeAfterMs: int64(r.After),
	}}
}

// claimRoute has a gateway claim a route. Other keys of the route are live.
func (s *sim) claimRoute(route uint8) {
	change := fsm.ClaimChange([]routelist.RouteClaim{s.rules.claim(route)})
	change.Claims[0].HasOlderKeys = true
	s.apply(fsm.RoutesCommand(change))
}

// openGap restores the backup, or accepts a change that moves the key to another scope. Gateways continue.
func (s *sim) openGap() {
	s.gap.opened = true
	if s.rules.Gap == routelist.GapRestore {
		s.row, s.gap.otherRow, s.gap.foreign = s.gap.otherRow, 0, s.rules.Shared && s.gap.otherRow == 0
		s.cancels, s.crashed = [maxDetached]canceledOwner{}, true // The backup can have a reservation whose holder is gone.
		s.PutMeta(s.Meta().WithGap(routelist.GapRestore))
		s.apply(tick)
		return
	}
	s.claimRoute(1)
	changed := s.rules.claim(1)
	s.apply(fsm.RoutesCommand(&command.ChangeRoutes{Accept: []string{changed.Digest()}}))
	s.gap.route, s.gap.otherRow, s.row = 1, s.row, 0
	s.resolver = resolver{} // It could only change the old row.
}

// swapScopes makes the row in the old scope the current one, or undoes that.
func (s *sim) swapScopes() { s.row, s.gap.otherRow = s.gap.otherRow, s.row }

// quietAt returns the cluster time at which the gap is quiet, or 0 without a gap.
func (s *sim) quietAt() (at int32) {
	if routes := s.pool.routes[s.gap.routes]; routes != nil {
		for _, r := range routes.List {
			at = max(at, int32(r.Gap.QuietAt))
		}
	}
	return at
}

// find returns the attempt whose charge a lookup finds, or 0.
func (s *sim) find() uint8 {
	if s.gap.foreign {
		return foreignAttempt
	}
	return s.ledger.attempt
}

// ask sends the lookup for the reservation that the last reserve granted. The service looks at once, which is when it
// finds the least. If its response is delayed, the lease is not renewed in the meantime.
func (s *sim) ask(i int) {
	c := &s.callers[i]
	granted := fsm.RecordOf(key, s.result.Row, s.result.Now)
	c.response, c.early = s.find(), protect.UntilQuiet(granted, millis(s.rules.Lease)) > 0
	if !s.isDelayed() {
		s.answer(i, true)
	}
}

// answer hands the response to the lookup of ask to its gateway, or an error unless ok is set.
func (s *sim) answer(i int, ok bool) {
	c := &s.callers[i]
	e, result := protect.Event{Early: c.early}, "fails"
	if ok && c.response != 0 {
		e.Outcome, result = protect.Executed, "finds a charge"
	} else if ok {
		e.Outcome, result = protect.NotExecuted, "finds nothing"
	}
	if c.early = false; s.story != nil {
		s.narrate("The lookup that caller %s sends because of the gap %s.", name(uint8(i)), result)
	}
	s.next(i, e)
}

// isExemption reports whether a canceled owner is the mark for a key that an operator has released during the gap.
func isExemption(owner string) bool { return len(owner) > 1 }

// numberRoutes returns the number of routes in the pool.
func (p *pool) numberRoutes(routes *fsm.Routes) uint32 {
	p.scratch = routes.Append(p.scratch[:0])
	n, ok := p.routeNumbers[string(p.scratch)]
	if !ok {
		n = uint32(len(p.routes))
		p.routes = append(p.routes, routes)
		p.routeNumbers[string(p.scratch)] = n
	}
	return n
}
