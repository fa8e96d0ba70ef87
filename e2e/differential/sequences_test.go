//go:build e2e

package differential

import (
	"fmt"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
)

// This file generates the sequences whose results change at the feature levels 11 and 12. Logs of earlier levels have them too.

// These events have no command or outcome of their own, so the generator counts them by name.
const (
	passedOn       = "an operation that is passed on"
	passedTooLong  = "an operation that is passed on until it stops"
	suppliedResult = "a supplied result of a step"
	failedPayment  = "a payment whose failure is an unknown outcome"
	startedGap     = "a gap that an operator has started"
)

// begin reserves a key, and answers that its order is unpaid.
func (g *generator) begin(r onced.ReserveRequest) onced.Token {
	r.Owner = g.owner()
	result := g.send(fsm.ReserveCommand(r.WithDefaults()))
	if result.Outcome == fsm.OutcomeAskOrder {
		r.Pays = new(*r.Pays)
		r.Pays.Answer = onced.OrderAnswer{Token: g.token(result.Row.Extra.Asked.Token), Status: onced.OrderUnpaid}
		g.send(fsm.ReserveCommand(r.WithDefaults()))
	}
	return g.token(g.row(r.ID).Token)
}

// passOn retries a named operation in processes that cannot continue it. The pauses are near the limits of an offer.
func (g *generator) passOn(id onced.ID) {
	r := g.request(id)
	if r.Operation == nil {
		return
	}
	for range 2 + g.IntN(4) {
		token := g.begin(r)
		g.now += pick[int64](g, 0, 1, 2)
		g.send(fsm.CompleteCommand(onced.CompleteRequest{ID: id, Token: token, Stop: true}))
		named := extra(g.row(id)).Named
		if named == nil || named.PassedAt == 0 {
			return
		}
		g.seen[passedOn]++
		if named.Stopped == onced.StoppedByCode {
			g.seen[passedTooLong]++
		}
		limit := pick(g, named.DueAt+5000, named.DueAt+60_000, named.PassedAt+30*60_000)
		g.now = max(g.now, limit+pick[int64](g, -1, -1, 0, 1))
		g.interrupt()
	}
}

// supplyResult completes a step without its result, which an operator then supplies.
func (g *generator) supplyResult(id onced.ID) {
	r := g.request(id)
	if !r.Steps {
		return
	}
	token := g.begin(r)
	step := g.stepRequest(id, "stock")
	stepToken := g.begin(step)
	omitted := &onced.Response{Status: 200, BodyOmitted: true}
	g.send(fsm.CompleteCommand(onced.CompleteRequest{ID: step.ID, Token: stepToken, Response: omitted}))
	if g.IntN(4) > 0 {
		g.send(fsm.CompleteCommand(onced.CompleteRequest{ID: id, Token: token, Stop: g.IntN(2) == 0}))
	}
	if g.chance("erased result", 15) {
		g.erase(id)
	}
	g.interrupt()
	before := g.row(step.ID)
	g.send(fsm.ResolveCommand(onced.ResolveRequest{ID: step.ID, Token: stepToken, Response: g.response(), Who: "w"}))
	if before.Settled() && string(before.Response) != string(g.row(step.ID).Response) {
		g.seen[suppliedResult]++
	}
}

// failPayment completes a payment, or the step that pays, with a status near those that mean a failure.
func (g *generator) failPayment(id onced.ID) {
	r := g.request(id)
	if r.Pays == nil {
		return
	}
	token := g.begin(r)
	if r.Operation != nil {
		r = g.stepRequest(id, "pay")
		r.Pays = &onced.Payment{Order: []string{g.order()}}
		token = g.begin(r)
	}
	response := g.response()
	response.Status = pick(g, 408, 409, 499, 500, 599)
	g.send(fsm.CompleteCommand(onced.CompleteRequest{ID: r.ID, Token: token, Response: response}))
	if g.row(r.ID).UnknownReason == fmt.Sprintf(stored.FailedPayment, response.Status) {
		g.seen[failedPayment]++
	}
}

// startGap starts the gaps of one or two routes, and then calls a key. One change can also end a gap.
func (g *generator) startGap(id onced.ID) {
	c := &command.ChangeRoutes{EndGap: either(g, "end a started gap", 10, []string{g.digest()}, nil)}
	for range 1 + g.IntN(2) {
		c.StartGap = append(c.StartGap, g.digest())
	}
	g.send(fsm.RoutesCommand(c))
	m := g.table.Meta()
	for _, r := range m.RouteList().Routes {
		if r.Gap.Cause == routelist.GapBypass {
			g.seen[startedGap]++
		}
	}
	g.note("routes", m.RouteList(), fsm.ExportRoutes(m))
	g.interrupt()
	g.call(id)
}
