package keys_test

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/wire"
)

// This file has the actions of a program that change data. All services choose from the same few names.

// account can return one that sorts directly before or after the tenants of a private service.
func (p *program) account() string {
	return oneOf(p.random, "ann", "ann", "ann", "default", "billing.", "billing0", strings.Repeat("z", 128))
}

func (p *program) order() string { return oneOf(p.random, "A-1", "A-1", "A-2", "A-2", "A-3", "A-4") }

func (p *program) newID() onced.ID {
	return onced.ID{Tenant: p.account(), Scope: oneOf(p.random, "", "", "pay"), Key: onced.Key(fmt.Sprint("k", p.random.IntN(12)))}
}

// id returns a key that the program has used, and prefers the latest ones.
func (p *program) id() onced.ID {
	if len(p.recent) == 0 {
		return p.newID()
	}
	span := min(len(p.recent), oneOf(p.random, 3, 10, 100))
	return p.recent[len(p.recent)-1-p.random.IntN(span)]
}

func (p *program) response() *onced.Response {
	body := fmt.Appendf(nil, "result %d of %s", p.owners, p.gateway)
	return &onced.Response{Status: oneOf(p.random, 200, 200, 200, 402), Body: body}
}

func payRoute(gateway, account string) routelist.Route {
	return routelist.Route{
		Service: gateway, Name: "POST /pay", Match: "POST /pay", Lookup: true, RetentionMs: 60_000, LeaseMs: 1000, TimeoutMs: 1000,
		Settings: []routelist.RouteSetting{{Name: "account", Value: account}},
	}
}

func (p *program) route() routelist.Route { return payRoute(p.gateway, oneOf(p.random, "x", "y")) }

func (p *program) newReserve(id onced.ID) onced.ReserveRequest {
	r := onced.ReserveRequest{
		ID: id, Fingerprint: oneOf(p.random, "f", "f", "g"), Timeout: time.Second, Lease: oneOf(p.random, time.Second, time.Minute),
		Retention: oneOf(p.random, 5*time.Second, 24*time.Hour, 24*time.Hour), Tombstone: oneOf(p.random, 0, 0, time.Minute),
	}
	switch oneOf(p.random, "plain", "lookup", "steps", "named", "retry", "gateway") {
	case "lookup":
		r.Lookup = &onced.Lookup{Name: "find", Account: id.Tenant, ByAccount: p.oneIn(2)}
	case "steps":
		r.Steps = true
	case "named":
		r.Steps, r.Operation = true, &onced.Call{Name: "checkout", Account: id.Tenant, Input: fmt.Sprintf("%q", p.gateway)}
	case "retry":
		r.OnLapse = onced.Retry
	case "gateway":
		route := p.route()
		r.Service, r.Route, r.Request, r.RouteDigest = route.Service, route.Match, route.Match, route.Digest()
	}
	guards := []onced.Guard{{}, {Label: "order", Name: "account"}, {Label: "order", Name: "all", AcrossAccounts: true}}
	switch oneOf(p.random, "none", "guards", "guards", "pays") {
	case "guards":
		r.Subject = &onced.Subject{Labels: map[string]string{"order": p.order()}}
		r.Subject.OncePer, r.Subject.OneAtATime = oneOf(p.random, guards...), oneOf(p.random, guards...)
		r.ObserveGuards = r.Operation == nil && p.oneIn(8)
	case "pays":
		r.OnLapse, r.Pays = onced.Hold, &onced.Payment{Order: []string{p.order()}, Proof: p.oneIn(2)}
	}
	return r
}

func (p *program) begin(onced.ID) {
	id := p.newID()
	p.recent = append(p.recent, id)
	p.reserves[id] = p.newReserve(id)
	p.reserve("reserve", p.reserves[id])
}

func (p *program) retry(id onced.ID) {
	r, ok := p.reserves[id]
	if !ok || p.oneIn(6) {
		r = p.newReserve(id)
	}
	p.reserve("reserve", r)
}

// repeat sends an earlier request with another key, often from another account.
func (p *program) repeat(id onced.ID) {
	if r, ok := p.reserves[id]; ok && r.Operation == nil {
		r.ID = p.newID()
		r.Tenant = oneOf(p.random, r.Tenant, id.Tenant)
		p.reserve("reserve", r)
	}
}

func (p *program) newOwner() string {
	p.owners++
	return fmt.Sprint("owner-", p.owners)
}

// reserve sends a reserve, and usually continues as its result demands.
func (p *program) reserve(name string, r onced.ReserveRequest) {
	r.Owner = p.newOwner()
	body := p.call(name, "POST", keyPath(r.ID, "/reserve"), r.Tenant, wire.EncodeReserve(r), wire.RouteHeader, r.RouteDigest)
	result, err := wire.DecodeReserveResult(body, r.ID)
	switch q := result.Question; {
	case err != nil || result.Replayed:
	case q == nil:
		p.tokens[r.ID] = result.Record.Token
		for r.Steps && !p.oneIn(3) {
			p.step(r.ID, result.StepSeed)
		}
		if !p.oneIn(3) {
			p.hold(r.ID)
		}
	case q.Order && r.Pays != nil:
		p.count("order question")
		status := oneOf(p.random, onced.OrderUnpaid, onced.OrderUnpaid, onced.OrderFailed, onced.OrderPaid, onced.OrderPending)
		r.Pays = new(*r.Pays)
		r.Pays.Answer = onced.OrderAnswer{Token: q.Token, Status: status}
		p.reserve("order", r)
	default:
		p.answer(*q)
	}
}

func (p *program) step(operation onced.ID, seed string) {
	name := oneOf(p.random, "charge", "ship")
	r := onced.ReserveRequest{
		ID:    onced.ID{Tenant: operation.Tenant, Scope: onced.StepScope, Key: stored.StepKey(seed, name)},
		Step:  &onced.Step{Name: name, Key: operation.Key, Scope: operation.Scope, Token: p.tokens[operation]},
		Lease: time.Second, Timeout: time.Second,
	}
	if p.oneIn(2) {
		r.Lookup = &onced.Lookup{Name: "find", Account: operation.Tenant}
	}
	p.reserve("step", r)
}

// holderCall returns a random call of the key's holder.
func (p *program) holderCall(id onced.ID) wire.Call {
	token := cmp.Or(p.tokens[id], 1<<40)
	switch oneOf(p.random, "complete", "complete", "complete", "complete", "unknown", "release", "renew") {
	case "complete":
		return wire.Call{Op: "complete", ID: id, Body: wire.EncodeComplete(onced.CompleteRequest{Token: token, Response: p.response()})}
	case "unknown":
		return wire.Call{Op: "complete", ID: id, Body: wire.EncodeComplete(onced.CompleteRequest{Token: token, Unknown: true})}
	case "release":
		return wire.Call{Op: "release", ID: id, Body: wire.EncodeRelease(onced.ReleaseRequest{Token: token})}
	}
	return wire.Call{Op: "renew", ID: id, Body: wire.EncodeRenew(onced.RenewRequest{Token: token, Checkpoint: []byte("1")})}
}

func (p *program) hold(id onced.ID) {
	c := p.holderCall(id)
	p.call(c.Op, "POST", keyPath(id, "/"+c.Op), id.Tenant, c.Body)
}

// batch adds a key without guards to the calls for id. Different keys run concurrently, so they must not affect each other.
func (p *program) batch(id onced.ID) {
	r := p.newReserve(id)
	r.Owner = p.newOwner()
	plain := onced.ReserveRequest{ID: p.newID(), Owner: p.newOwner(), Retention: time.Minute, OnLapse: onced.Retry}
	plain.Scope = "batch"
	p.call("batch", "POST", "/v1/batch", p.account(), wire.EncodeBatch([]wire.Call{
		p.holderCall(id),
		{Op: "reserve", ID: id, RouteDigest: r.RouteDigest, Body: wire.EncodeReserve(r)},
		{Op: "reserve", ID: plain.ID, Body: wire.EncodeReserve(plain)},
	}))
}

func (p *program) answer(q onced.Question) {
	r := oneOf(p.random, onced.AnswerRequest{Response: p.response()}, onced.AnswerRequest{NotExecuted: true}, onced.AnswerRequest{})
	r.Token = q.Token
	p.call("answer", "POST", keyPath(q.ID, "/answer"), q.Tenant, wire.EncodeAnswer(r))
}

// ask polls for lookups or for operations to resume, and handles them.
func (p *program) ask(id onced.ID) {
	lookups := onced.QuestionsRequest{Name: "find", Scope: id.Scope, Limit: 2}
	resumes := onced.QuestionsRequest{Name: "checkout", Scope: id.Scope, Limit: 2, Operations: true}
	steps := onced.QuestionsRequest{Name: "find", Scope: onced.StepScope, Limit: onced.MaxQuestions} // A low limit would select by step key.
	request := oneOf(p.random, lookups, resumes, steps)
	p.cluster.dropCaches()
	text := p.send(p.role(id.Tenant), "POST", "/v1/lookups", id.Tenant, wire.EncodeQuestions(request))
	result, err := wire.DecodeQuestionsResult([]byte(text))
	if err != nil {
		p.cluster.t.Fatalf("asking for questions: %s", text)
	}
	slices.SortStableFunc(result.Questions, func(a, b onced.Question) int { return cmp.Compare(p.aliases[string(a.Key)], p.aliases[string(b.Key)]) })
	p.note("questions", "questions of "+request.Name, string(wire.EncodeQuestionsResult(result)))
	for _, q := range result.Questions {
		if !request.Operations {
			p.count("lookup question")
			p.answer(q)
			continue
		}
		p.count("resume question")
		call := &onced.Call{Name: request.Name, Resume: q.Token}
		p.reserve("resume", onced.ReserveRequest{ID: q.ID, Steps: true, Timeout: time.Second, Operation: call})
	}
}

func (p *program) claim(onced.ID) {
	claim := routelist.RouteClaim{Route: p.route()}
	claim.Purpose = oneOf(p.random, routelist.ClaimUse, routelist.ClaimStart, routelist.ClaimReload, routelist.ClaimWithdraw)
	if p.oneIn(3) {
		claim.Replaces = []string{new(p.route()).Digest()}
	}
	p.call("claim", "POST", "/v1/routes", "", wire.EncodePlain(wire.Claims{Routes: []routelist.RouteClaim{claim}}))
}

// useValue writes and reads a value in the tenant that the Redis port would choose for the user.
func (p *program) useValue(id onced.ID) {
	t, calls := p.cluster.t, p.cluster.calls
	caller, err := p.cluster.auth.Identify(tokenOf(p.service, p.role(id.Tenant)), id.Tenant)
	if err != nil {
		t.Fatal(err)
	}
	w := redistable.ValueWrite{Key: oneOf(p.random, "k1", "k2"), Action: redistable.DeleteValue, ReturnOld: true}
	if !p.oneIn(5) {
		w.Action, w.Data, w.If = redistable.SetValue, p.response().Body, oneOf(p.random, 0, redistable.IfAbsent)
		w.LeaseMs, w.Expiry.AfterMs = oneOf[int64](p.random, 0, 1000), oneOf[int64](p.random, 5000, 3_600_000)
	}
	written, err := calls.WriteValues(t.Context(), redistable.WriteValuesRequest{Tenant: caller.Tenant, Scope: "0", Writes: []redistable.ValueWrite{w}})
	if err != nil {
		t.Fatal(err)
	}
	read, err := calls.ReadValues(t.Context(), redistable.ReadValuesRequest{Tenant: caller.Tenant, Scope: "0", Keys: []string{"k1", "k2"}})
	if err != nil {
		t.Fatal(err)
	}
	if written[0].Existed && !written[0].Applied {
		p.count("value kept")
	}
	if read.Values[0] != nil {
		p.count("value read")
	}
	p.lines = append(p.lines, fmt.Sprintf("%s writes %s -> %+v, reads %+v %+v", id.Tenant, w.Key, written, read.Values[0], read.Values[1]))
	markers, _ := p.readPages("gateway", "/v1/redis/markers", id.Tenant, url.Values{"all_tenants": {"true"}, "limit": {"2"}})
	if len(markers) > 0 {
		p.count("markers found")
	}
	p.lines = append(p.lines, p.normalize(fmt.Sprint("markers -> ", markers)))
}

// settle makes an operator's decision about keys.
func (p *program) settle(id onced.ID) {
	switch action := oneOf(p.random, "resolve", "resolve", "forget", "allow", "allow", "allow remembered", "erase"); action {
	case "resolve":
		r := oneOf(p.random, onced.ResolveRequest{Response: p.response(), Force: true}, onced.ResolveRequest{}, onced.ResolveRequest{Resume: true})
		r.Reason = "checked"
		p.operate(action, "POST", keyPath(id, "/resolve"), id.Tenant, wire.EncodeResolve(r))
	case "forget":
		p.operate(action, "DELETE", keyPath(id, "")+"&reason=checked&force=true", id.Tenant, nil)
	case "allow":
		p.operate(action, "POST", keyPath(id, "/allow"), id.Tenant, []byte(`{"reason":"checked"}`))
	case "allow remembered":
		query := url.Values{"label_value": {p.order()}, "all_tenants": {fmt.Sprint(p.oneIn(2))}, "reason": {"checked"}}
		p.operate(action, "DELETE", "/v1/remembered?"+query.Encode(), id.Tenant, nil)
	case "erase":
		p.erase(id)
	}
}

// erase writes down the sum of all pages, because their boundaries depend on the cursors.
func (p *program) erase(id onced.ID) {
	r := oneOf(p.random, onced.EraseRequest{Key: id.Key, Scope: id.Scope}, onced.EraseRequest{Everything: true},
		onced.EraseRequest{LabelValue: p.order(), AllTenants: true}, onced.EraseRequest{Everything: true, AllTenants: true, Account: id.Tenant})
	r.Reason = "requested"
	var sum onced.EraseResult
	for more := true; more; more = r.Cursor != "" {
		text := p.send("operator", "POST", "/v1/erase", id.Tenant, wire.EncodeErase(r))
		page, err := wire.DecodeErased([]byte(text))
		if err != nil {
			p.cluster.t.Fatalf("erasing: %s", text)
		}
		sum.Add(page)
		r.Cursor = page.NextCursor
	}
	p.note("erase", fmt.Sprintf("erase %s %s", id.Tenant, wire.EncodeErase(r)), string(wire.EncodeErased(sum)))
}

// administer makes an operator's decision about routes.
func (p *program) administer(onced.ID) {
	digests := fmt.Appendf(nil, `{"digests":[%q]}`, onced.FullTenant(p.service, new(p.route()).Digest()))
	switch action := oneOf(p.random, "accept", "accept", "gap start", "gap end"); action {
	case "accept":
		p.operate(action, "POST", "/v1/routes/accept", "", digests)
	case "gap start":
		p.operate(action, "POST", "/v1/gap/start", "", digests)
	case "gap end":
		p.operate(action, "POST", "/v1/gap/end", "", oneOf(p.random, digests, []byte(`{"all":true}`)))
	}
}
