package keys_test

import (
	"fmt"
	"math"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/wire"
)

// This file has the calls from which FuzzCalls chooses.

func (c *caller) subject() *onced.Subject {
	guards := []onced.Guard{{}, {Label: "order", Name: "g"}, {Label: "order", Name: "h", AcrossAccounts: true}}
	return &onced.Subject{
		Labels: map[string]string{"order": pick(c, "1", string(c.ids[0].Key))}, OncePer: pick(c, guards...), OneAtATime: pick(c, guards...),
	}
}

func (c *caller) route() routelist.Route {
	settings := []routelist.RouteSetting{{Name: "account", Value: pick(c, "x", "y")}, {Name: routelist.SettingOncePer, Value: "order"}}
	return routelist.Route{
		Service: "shop", Name: "POST /pay", Match: "POST /pay", Lookup: true, RetentionMs: 60_000, LeaseMs: 1000, TimeoutMs: 1000,
		Settings: settings[:pick(c, 1, 2)],
	}
}

func (c *caller) newReserve(id onced.ID) onced.ReserveRequest {
	r := onced.ReserveRequest{
		ID: id, Lease: c.duration(), Retention: c.duration(), Tombstone: pick(c, 0, time.Minute), Timeout: time.Second,
		Fingerprint: pick(c, "", "", "", "f"), ObserveGuards: c.rarely(),
	}
	switch pick(c, "plain", "lookup", "lookup", "steps", "named", "named", "retry", "gateway") {
	case "lookup":
		r.Lookup = &onced.Lookup{Name: "n", Account: "acme", ByAccount: c.often()}
	case "steps":
		r.Steps = true
	case "named":
		r.Steps, r.Operation = true, &onced.Call{Name: "n", Account: "acme", Input: "{}"}
	case "retry":
		r.OnLapse = onced.Retry
	case "gateway":
		route := c.route()
		r.Service, r.Route, r.Request, r.RouteDigest = route.Service, route.Match, route.Match, pick(c, route.Digest(), "")
	}
	if pick(c, false, false, true) {
		r.Subject = c.subject()
	}
	if r.OnLapse != onced.Retry && c.often() {
		r.Pays = &onced.Payment{Order: []string{pick(c, "1", string(c.ids[0].Key), string(id.Key))}, Proof: c.often(), Probes: c.rarely(), Within: pick(c, 0, time.Second)}
	}
	return r
}

// begin replaces one of the keys with an unused one, because most calls for an old key are refused.
func (c *caller) begin(id onced.ID) {
	id.Scope, id.Key = c.scope(), onced.Key(fmt.Sprint("k", len(c.history)))
	c.ids[pick(c, 0, 1, 2)] = id
	c.reserve(id)
}

func (c *caller) reserve(id onced.ID) {
	r, isRetry := c.reserves[id]
	if !isRetry || pick(c, false, false, false, true) {
		r = c.newReserve(id)
	}
	c.reserves[id] = r
	if c.rarely() {
		r.Takeover = c.token(id)
	}
	c.sendReserve(r)
}

// sendReserve usually continues as a client would.
func (c *caller) sendReserve(r onced.ReserveRequest) {
	r.Owner = fmt.Sprint("o", len(c.history))
	if c.rarely() {
		r.Owner = c.owner(r.ID)
	}
	body := c.post(r.ID, "reserve", wire.EncodeReserve(r), wire.RouteHeader, r.RouteDigest)
	result, err := wire.DecodeReserveResult(body, r.ID)
	if err != nil || len(c.choices) == 0 || c.rarely() {
		return
	}
	if c.rarely() { // Something happens in between.
		pick(c, c.wait, c.settle, c.hold, c.transfer, c.administer)(pick(c, r.ID, c.id()))
	}
	switch q := result.Question; {
	case q == nil && r.Steps && !c.rarely():
		c.step(r.ID)
	case q == nil:
		if c.often() {
			c.hold(r.ID)
			return
		}
		c.advance(r.Lease + pick(c, 0, time.Minute, time.Minute)) // The holder has crashed, and its client retries.
		if r.Pays != nil {
			r.Pays = new(*r.Pays)
			r.Pays.Answer = onced.OrderAnswer{}
		}
		c.sendReserve(r)
	case q.Order && r.Pays != nil:
		r.Pays = new(*r.Pays)
		r.Pays.Answer = onced.OrderAnswer{Token: q.Token, Status: pick(c, onced.OrderUnpaid, onced.OrderUnpaid, onced.OrderUnpaid,
			onced.OrderFailed, onced.OrderPaid, onced.OrderPending, onced.OrderUnknown, onced.OrderDenied)}
		c.sendReserve(r)
	default:
		c.answer(*q)
	}
}

func (c *caller) owner(id onced.ID) string {
	if row, _ := c.node.model.Row(id); row != nil {
		return row.Owner
	}
	return "o"
}

func (c *caller) step(operation onced.ID) {
	row, _ := c.node.model.Row(operation)
	if row == nil {
		return
	}
	name := pick(c, "charge", "ship")
	key := stored.StepKey(stored.StepSeed(operation, string(row.Fingerprint)), name)
	if c.rarely() {
		key = c.id().Key
	}
	r := c.newReserve(onced.ID{Tenant: operation.Tenant, Scope: onced.StepScope, Key: key})
	r.Fingerprint, r.Steps, r.Operation = "", false, nil
	r.Step = &onced.Step{Name: name, Key: operation.Key, Scope: operation.Scope, Token: c.token(operation)}
	if !c.rarely() {
		r.Subject, r.Pays = nil, pick(c, nil, c.reserves[operation].Pays)
	}
	c.sendReserve(r)
}

func (c *caller) answer(q onced.Question) {
	r := onced.AnswerRequest{Token: q.Token, Response: pick(c, nil, c.response()), NotExecuted: !c.rarely()}
	c.post(q.ID, "answer", wire.EncodeAnswer(r))
}

func (c *caller) ask(id onced.ID) {
	request := onced.QuestionsRequest{Name: "n", Scope: id.Scope, Limit: 1, Operations: c.often()}
	result, _ := wire.DecodeQuestionsResult(c.send("POST", "/v1/lookups", id.Tenant, wire.EncodeQuestions(request)))
	for _, q := range result.Questions {
		if !request.Operations {
			c.answer(q)
			continue
		}
		r := c.reserves[q.ID]
		r.ID, r.Steps, r.Timeout, r.Operation = q.ID, true, time.Second, &onced.Call{Name: "n", Resume: q.Token}
		c.sendReserve(r)
	}
}

// hold makes a call of a holder.
func (c *caller) hold(id onced.ID) {
	token := c.token(id)
	byLookup := []string{wire.LookupHeader, fmt.Sprint(c.rarely())}
	switch call := pick(c, "complete", "complete", "complete", "release", "cancel", "renew", "answer"); call {
	case "complete":
		r := onced.CompleteRequest{Token: token, Response: c.response(), Retention: pick(c, 0, time.Second)}
		r.Unknown = r.Response == nil
		r.Stop = r.Unknown && c.often()
		c.post(id, call, wire.EncodeComplete(r), byLookup...)
	case "release":
		c.post(id, call, wire.EncodeRelease(onced.ReleaseRequest{Token: token}), byLookup...)
	case "cancel":
		c.post(id, "release", wire.EncodeRelease(onced.ReleaseRequest{Owner: c.owner(id)}))
	case "renew":
		c.post(id, call, wire.EncodeRenew(onced.RenewRequest{Token: token, Lease: c.duration(), Checkpoint: pick(c, nil, []byte("1"))}))
	case "answer":
		c.answer(onced.Question{ID: id, Token: token})
	}
}

// settle makes a call of an operator.
func (c *caller) settle(id onced.ID) {
	switch call := pick(c, "resolve", "resolve", "resume", "forget", "allow", "erase", "read", "discard"); call {
	case "resolve":
		c.post(id, call, wire.EncodeResolve(onced.ResolveRequest{Response: c.response(), Force: c.often(), Reason: "r"}))
	case "resume":
		c.post(id, "resolve", wire.EncodeResolve(onced.ResolveRequest{Resume: true, Reason: "r"}))
	case "forget":
		c.send("DELETE", keyPath(id, "")+fmt.Sprint("&reason=r&force=", !c.rarely()), id.Tenant, nil)
	case "allow":
		c.post(id, call, []byte(`{"reason":"r"}`))
	case "erase":
		r := pick(c, onced.EraseRequest{Key: id.Key, Scope: id.Scope}, onced.EraseRequest{Everything: true},
			onced.EraseRequest{Label: "order", LabelValue: "1", AllTenants: true})
		r.Reason = "r"
		for more := true; more; more = r.Cursor != "" {
			page, _ := wire.DecodeErased(c.send("POST", "/v1/erase", id.Tenant, wire.EncodeErase(r)))
			r.Cursor = page.NextCursor
		}
	case "read":
		c.send("GET", keyPath(id, pick(c, "", "/history")), id.Tenant, nil)
	case "discard":
		if id.Scope == stored.InternalScope {
			_ = c.calls.Discard(c.t.Context(), id, c.token(id))
		}
	}
}

// transfer exports the table, or imports an earlier export, one of its items under another ID, or a new item.
func (c *caller) transfer(id onced.ID) {
	var r admin.ImportRequest
	switch pick(c, "export", "all", "moved", "new", "new", "notification") {
	case "export":
		c.exported = admin.ExportResult{}
		for more := true; more; more = c.exported.NextCursor != "" {
			page, err := c.calls.Export(c.t.Context(), c.exported.NextCursor)
			c.node.Fail(err)
			page.Items = append(c.exported.Items, page.Items...)
			c.exported = page
		}
		return
	case "all":
		route := c.route()
		state := routelist.RouteState{Route: route, ID: route.Digest(), Status: routelist.RouteActive, LiveUntil: c.instant()}
		r.Items, r.Routes = c.exported.Items, pick(c, c.exported.Routes, []routelist.RouteState{state, state})
	case "notification":
		body := fmt.Appendf(nil, `{"tenant":%q,"scope":%q,"key":%q,"request":"POST /pay"}`, id.Tenant, id.Scope, id.Key)
		note := onced.ID{Tenant: stored.NotificationTenant, Scope: stored.InternalScope, Key: id.Key}
		r.Items = []admin.Item{{ID: note, State: onced.StateCompleted, Response: &onced.Response{Status: 200, Body: body}}}
	case "moved":
		item := pick(c, append([]admin.Item{c.item(id)}, c.exported.Items...)...)
		item.ID = id
		r.Items = []admin.Item{item}
	case "new":
		r.Items = []admin.Item{c.item(id)}
	}
	c.send("POST", "/v1/import", id.Tenant, wire.EncodeImport(r))
}

func (c *caller) item(id onced.ID) admin.Item {
	item := admin.Item{
		ID: id, State: pick(c, onced.StateUnknown, onced.StateUnknown, onced.StateExpired), Erased: c.rarely(),
		CreatedAt: c.instant(), ExpiresAt: c.instant(), Retention: pick(c, 0, time.Millisecond, time.Minute, math.MaxInt64),
	}
	if c.rarely() {
		item.Scope, item.Value, item.State = "0", new("v"), pick(c, onced.StateUnknown, onced.StateCompleted)
		return item
	}
	item.Fingerprint, item.Attempt = pick(c, nil, new("")), pick[uint32](c, 0, 1, 2, math.MaxUint32)
	item.CompletedAt, item.Tombstone, item.Response = c.instant(), pick(c, 0, time.Minute), c.response()
	if item.Response != nil {
		item.State, item.Declined, item.Allowed = onced.StateCompleted, c.rarely(), c.rarely()
	}
	if c.often() {
		item.Subject = c.subject()
		item.Subject.Pays = pick(c, onced.OrderGuard{}, onced.OrderGuard{Label: "order", Name: onced.DefaultPaymentName, Proof: c.often()})
		item.OrderStatus = pick(c, "", "", "", onced.OrderPaid, onced.OrderFailed)
	}
	if c.rarely() {
		steps := []string{"charge"}
		item.Fingerprint = new("")
		item.Operation = &admin.ItemOperation{Steps: steps, Skipped: pick(c, nil, steps), Required: pick(c, nil, steps)}
	}
	return item
}

// writeValue makes the call into which the Redis port translates its commands, or settles one of its markers.
func (c *caller) writeValue(id onced.ID) {
	if pick(c, false, false, true) {
		markers, _ := c.calls.ListMarkers(c.t.Context(), onced.ListRequest{AllTenants: true})
		for _, m := range markers.Records {
			r := redistable.ResolveMarkerRequest{ID: m.ID, Token: m.Token, Value: pick(c, nil, new("v")), Reason: "r"}
			c.send("POST", "/v1/redis/markers", m.Tenant, wire.EncodeResolveMarker(r))
		}
		return
	}
	w := redistable.ValueWrite{
		Key: pick(c, "a", "a", "", "\x00\xff"), Data: make([]byte, pick(c, 0, 1, 1100)), EqualKey: "a", ReturnOld: c.rarely(),
		Action: pick(c, redistable.SetValue, redistable.SetValue, redistable.SetExpiry, redistable.DeleteValue), LeaseMs: pick[int64](c, 0, 1000),
		If: pick(c, 0, 0, redistable.IfAbsent, redistable.IfPresent, redistable.IfEqual, redistable.IfEqualOrAbsent, redistable.IfLater, redistable.IfEarlier),
		Expiry: pick(c, redistable.ExpiryTime{Keep: true}, redistable.ExpiryTime{At: c.instant()},
			redistable.ExpiryTime{AfterMs: pick[int64](c, -1, 1000, 100_000, math.MaxInt64), Extend: c.often()}),
	}
	c.history = append(c.history, fmt.Sprintf("%s writes %.900s", id.Tenant, fmt.Sprintf("%+v", w)))
	_, _ = c.calls.WriteValues(c.t.Context(), redistable.WriteValuesRequest{Tenant: id.Tenant, Scope: "0", Writes: []redistable.ValueWrite{w}})
}

// administer changes the routes, the gaps, or the feature level.
func (c *caller) administer(id onced.ID) {
	route := c.route()
	switch action := pick(c, "routes", "routes", "routes/accept", "gap/start", "gap/end", "end all", "recover", "upgrade"); action {
	case "routes":
		claim := routelist.RouteClaim{Route: route, Purpose: pick(c, routelist.ClaimUse, routelist.ClaimStart, routelist.ClaimReload, routelist.ClaimWait, routelist.ClaimWithdraw)}
		c.send("POST", "/v1/routes", id.Tenant, wire.EncodePlain(wire.Claims{Routes: []routelist.RouteClaim{claim}}))
	case "end all":
		c.send("POST", "/v1/gap/end", id.Tenant, []byte(`{"all":true}`))
	case "recover":
		c.history = append(c.history, action)
		c.node.openGap()
		c.advance(0)
	case "upgrade":
		c.node.level = fsm.Version
		c.advance(0)
	default:
		c.send("POST", "/v1/"+action, id.Tenant, fmt.Appendf(nil, `{"digests":[%q]}`, route.Digest()))
	}
}
