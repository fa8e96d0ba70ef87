//go:build e2e

package differential

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/stored"
)

// This file generates the commands of services and gateways.

func (g *generator) seconds(choices ...time.Duration) time.Duration {
	return pick(g, choices...) * time.Second
}

func (g *generator) order() string {
	return fmt.Sprint("o", g.family, either(g, "other order", 10, "b", "a"))
}

func (g *generator) owner() string {
	return fmt.Sprint("w", g.index, either(g, "tag", 10, stored.TagMark+strings.Repeat(pick(g, "a", "b"), stored.TagLength), ""))
}

func (g *generator) requestLine() string {
	return either(g, "request", 20, pick(g, "", "POST", "/P%61y/", "PUT /other?q", "POST https://h/pay (a)", "POST /p…"), "POST /pay")
}

func (g *generator) lookup() *onced.Lookup {
	return &onced.Lookup{Name: pick(g, "a", "a", "b", ""), Account: pick(g, "", "x"), ByAccount: g.chance("by account", 50), Caller: pick(g, "", "c")}
}

func (g *generator) subject() *onced.Subject {
	if !g.from(fsm.GuardLevel, "labels", 50) {
		return nil
	}
	guard := func(name string) onced.Guard {
		return onced.Guard{Label: "order", Name: name, AcrossAccounts: g.chance("across accounts", 25)}
	}
	s := &onced.Subject{Labels: map[string]string{"order": g.order(), "customer": pick(g, "x", "y")}}
	s.OncePer = either(g, "no once_per", 30, onced.Guard{}, guard("pay"))
	s.OneAtATime = either(g, "one_at_a_time", 35, pick(g, guard("edit"), guard("edit"), s.OncePer), onced.Guard{})
	return s
}

func (g *generator) response() *onced.Response {
	r := &onced.Response{Status: either(g, "decline", 35, pick(g, 402, 402, 402, 408, 500), 200)}
	if r.BodyOmitted = g.chance("omitted body", 15); !r.BodyOmitted {
		r.Body = bytes.Repeat([]byte("b"), either(g, "other body", 8, pick(g, 2, 1100), 1))
	}
	if g.chance("mark", 15) {
		r.Headers = []onced.Header{{Name: "A", Value: "b"}, {Name: onced.OutcomeHeader, Value: pick(g, onced.OutcomeDeclined, onced.OutcomeExecuted)}}
	}
	return r
}

func (g *generator) plainRequest(id onced.ID) onced.ReserveRequest {
	return onced.ReserveRequest{
		ID: id, Lease: g.seconds(1, 2, 10), Retention: either(g, "short retention", 25, g.seconds(2, 10), g.seconds(60, 3600, 200_000)),
		Tombstone: g.seconds(0, 0, 5, 3600), Timeout: g.seconds(1, 1, 2, 12), ProbeAfter: g.seconds(0, 1),
		Route: pick(g, "POST /a", "POST /b"), Request: g.requestLine(), Service: either(g, "service", 20, "shop", ""),
	}
}

// request usually returns the same request for a key as before.
func (g *generator) request(id onced.ID) onced.ReserveRequest {
	if r, ok := g.requests[id]; ok && !g.chance("other request", 12) {
		return r
	}
	r := g.plainRequest(id)
	r.Fingerprint, r.Subject = either(g, "fingerprint", 10, pick(g, "", "other"), "f"), g.subject()
	if g.from(fsm.OrderLevel, "pays", 90) {
		r.Pays = &onced.Payment{Order: []string{g.order()}, Proof: !g.chance("no proof", 25), Probes: g.chance("probes", 15)}
		r.Pays.Name = either(g, "name of the order", 10, "refund", "")
	}
	switch {
	case g.from(fsm.NamedLevel, "named", 55):
		r.Steps, r.Operation = true, &onced.Call{Name: either(g, "name", 10, "b", "a"), Account: id.Tenant, Input: "{}", Caller: pick(g, "", "c")}
	case g.from(fsm.LookupLevel, "steps", 40):
		r.Steps = true
	case g.from(fsm.LookupLevel, "lookup", 50):
		r.Lookup = g.lookup()
	case r.Pays == nil && g.chance("retry", 40):
		r.OnLapse = onced.Retry
	}
	if r.Operation == nil && g.chance("gateway", 30) {
		r.RouteDigest = g.digest()
	}
	if g.chance("middleware", 15) {
		r.Fingerprint = "f1:" + r.Fingerprint
	}
	g.requests[id] = r
	return r
}

func (g *generator) call(id onced.ID) {
	r := g.request(id)
	if r.Operation == nil {
		r.Takeover = either(g, "takeover", 10, g.token(g.row(id).Token), 0)
		r.ObserveGuards = g.chance("observe", 12)
	} else if g.chance("without name", 2) {
		r.Fingerprint, r.Operation = r.WithDefaults().Fingerprint, nil
	}
	g.run(r)
}

// retryIdle retries an idle payment beside another one. If the answer changes the other record, that deletes the idle one.
func (g *generator) retryIdle(id onced.ID) {
	order := fmt.Sprint("idle", g.index)
	r := g.plainRequest(onced.ID{Tenant: id.Tenant, Key: onced.Key(order)})
	r.Subject = &onced.Subject{Labels: map[string]string{"order": order}, OneAtATime: onced.Guard{Label: "order", Name: "edit"}}
	r.Pays, r.ObserveGuards = &onced.Payment{Order: []string{order}, Proof: true}, true
	g.run(r)
	r.Key, r.Owner, r.Steps = r.Key+"b", g.owner(), true
	g.send(fsm.ReserveCommand(r.WithDefaults()))
	g.now += r.Lease.Milliseconds()
	r.ObserveGuards, r.Takeover = false, pick(g, 0, g.token(g.row(r.ID).Token))
	g.run(r)
}

// run reserves a key, answers the questions, and runs the operation. The caller can crash at each point.
func (g *generator) run(r onced.ReserveRequest) {
	r.Owner, r.MaxKeys = cmp.Or(either(g, "same owner", 6, g.row(r.ID).Owner, ""), g.owner()), g.quota()
	if r.Pays != nil {
		r.Pays = new(*r.Pays)
		if r.ObserveGuards && g.IntN(2) == 0 {
			r.Pays.Answer.Status = g.orderStatus()
		}
	}
	for range 3 {
		must(g.t, r.Validate())
		result := g.send(fsm.ReserveCommand(r.WithDefaults()))
		if g.interrupt(); g.chance("crash", 10) {
			g.now += pick(g, 0, r.Lease.Milliseconds())
			return
		}
		switch result.Outcome {
		case fsm.OutcomeAskOrder:
			if r.Step != nil && g.chance("rival", 20) {
				rival := g.plainRequest(onced.ID{Tenant: "t1", Key: r.Step.Key + "-rival"})
				rival.Pays, rival.ObserveGuards = &onced.Payment{Order: r.Pays.Order}, true
				g.run(rival)
			}
			r.Pays.Answer = onced.OrderAnswer{Token: g.token(result.Row.Extra.Asked.Token), Status: g.orderStatus()}
			continue
		case fsm.OutcomeAsk:
			g.answer(r.ID)
			continue
		case fsm.OutcomeUnknown:
			if r.ObserveGuards { // The holder of an earlier attempt stores its response.
				g.end(r.ID)
			}
		case fsm.OutcomeReserved, fsm.OutcomeRepeated:
			for i := g.IntN(4); r.Steps && i > 0; i-- {
				g.step(r.ID)
			}
			if r.Steps && g.chance("unfinished", 50) {
				g.now += pick(g, 0, r.Lease.Milliseconds())
			} else {
				g.endAttempt(r.ID, result.Row)
			}
		}
		return
	}
}

func (g *generator) orderStatus() onced.OrderStatus {
	unclear := pick(g, onced.OrderPending, onced.OrderUnknown, onced.OrderDenied)
	return either(g, "paid", 15, onced.OrderPaid, either(g, "unclear", 12, unclear, pick(g, onced.OrderUnpaid, onced.OrderFailed)))
}

func (g *generator) stepRequest(id onced.ID, name string) onced.ReserveRequest {
	op := g.row(id)
	key := stored.StepKey(cmp.Or(extra(op).StepSeed, stored.StepSeed(id, op.Fingerprint)), name)
	r := g.plainRequest(onced.ID{Tenant: id.Tenant, Scope: onced.StepScope, Key: key})
	r.Step = &onced.Step{Name: name, Scope: id.Scope, Key: id.Key, Token: g.token(op.Token)}
	return r
}

func (g *generator) step(id onced.ID) {
	name, op := pick(g, "pay", "pay", "pay2", "stock", "mail"), extra(g.row(id))
	r := g.stepRequest(id, name)
	pays := strings.HasPrefix(name, "pay") && op.Named != nil && op.Subject.HasOrder()
	if g.level >= fsm.NamedLevel && pays != g.chance("wrong payment", 3) {
		r.Pays = &onced.Payment{Order: []string{g.order()}, Within: g.seconds(0, 0, 0, 5)}
	}
	if g.chance("lookup of "+name, 60) {
		r.Lookup = g.lookup()
	} else if r.Pays == nil && g.chance("retry of "+name, 70) {
		r.OnLapse = onced.Retry
	}
	g.run(r)
}

func (g *generator) end(id onced.ID) {
	id = g.orStep(id)
	g.endAttempt(id, g.row(id))
}

func (g *generator) endAttempt(id onced.ID, attempt *fsm.Row) {
	token, byLookup := g.token(attempt.Token), g.chance("by lookup", 8)
	switch {
	case g.chance("unknown in "+id.Scope, 33):
		reason := pick(g, "", "timeout", stored.ProcessEnded)
		g.send(fsm.CompleteCommand(onced.CompleteRequest{ID: id, Token: token, Reason: reason, Stop: g.chance("stop", 8)}))
	case g.chance("release", 25):
		g.send(fsm.ReleaseCommand(onced.ReleaseRequest{ID: id, Token: token, ByLookup: byLookup, Owner: pick(g, "", "", attempt.Owner)}))
	default:
		g.send(fsm.CompleteCommand(onced.CompleteRequest{ID: id, Token: token, Response: g.response(), ByLookup: byLookup, Retention: g.seconds(0, 0, 3)}))
	}
}

func (g *generator) renew(id onced.ID) {
	id = g.orStep(id)
	checkpoint := pick(g, nil, []byte("1"), []byte("2"))
	g.send(fsm.RenewCommand(onced.RenewRequest{ID: id, Token: g.token(g.row(id).Token), Lease: g.seconds(0, 3), Checkpoint: checkpoint}))
}

// ask looks a record up in the background, or resumes it.
func (g *generator) ask(id onced.ID) {
	id = pick(g, id, g.orStep(id))
	g.now += pick[int64](g, 0, 1000, 4000)
	result := g.send(fsm.AskCommand(id, g.token(g.row(id).Token), g.owner()))
	if g.interrupt(); result.Outcome != fsm.OutcomeAsk || g.chance("crash", 10) {
		return
	}
	if e := result.Row.Extra; e.Named != nil {
		r := g.plainRequest(id)
		r.Steps, r.Operation = true, &onced.Call{Name: e.Named.Name, Resume: g.token(e.Asked.Token)}
		g.run(r)
	} else {
		g.answer(id)
	}
}

func (g *generator) answer(id onced.ID) {
	id = g.orStep(id)
	if g.chance("holder returns", 15) {
		g.renew(id)
	}
	r := onced.AnswerRequest{ID: id, Token: g.token(extra(g.row(id)).Asked.Token), Response: either(g, "found", 30, g.response(), nil)}
	r.NotExecuted = r.Response == nil && !g.chance("failed lookup", 15)
	g.send(fsm.AnswerCommand(r))
}

// exceedLimit exceeds the number of attempts, steps, members of a guard, or reported losses that the table keeps.
func (g *generator) exceedLimit(id onced.ID) {
	if g.level < fsm.GuardLevel {
		return
	}
	id.Key += "-many"
	r, limit := g.plainRequest(id), g.IntN(4)
	r.OnLapse, r.Steps, r.Subject, r.ObserveGuards = onced.Retry, limit == 1, g.subject(), true
	for i := range onced.MaxSteps + 10 {
		r.Owner = g.owner()
		g.send(fsm.ReserveCommand(r))
		switch limit {
		case 0:
			g.now += r.Lease.Milliseconds()
		case 1:
			r = g.stepRequest(id, fmt.Sprint("s", i))
			r.Lease = time.Minute
		case 2:
			if i < 6 {
				g.end(r.ID)
			}
			r.Key += "+"
		case 3:
			g.changeGap(id)
		}
	}
}
