package httpapi

import (
	"context"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
)

func (c *call) reserve() error {
	data, err := c.requestBody()
	if err != nil {
		return err
	}
	r, err := wire.DecodeReserve(data, c.id)
	if err != nil {
		return err
	}
	r.RouteDigest = c.r.Header.Get(wire.RouteHeader)
	// A reserve ends when its client disconnects, because nobody would run the operation.
	ctx, cancel := c.context(r.Wait, false)
	defer cancel()
	result, err := c.load(ctx, r.Wait, func(left time.Duration) (onced.ReserveResult, int, error) {
		r := r
		r.Wait = left
		result, err := c.reserveKey(intake.Individual(ctx), r)
		return result, replySize(result.Record.Response), err
	})
	if err != nil {
		return err
	}
	if r.Wait > 0 && result.Replayed {
		if err := c.authenticateAgain(); err != nil {
			return err
		}
	}
	c.auditRead("reserve", c.id, result.Record)
	status, outcome := reserveStatus(result)
	form := c.replayForm(wire.BinaryBody)
	if result.Replayed && form == wire.BinaryBody {
		c.w.Header().Set("Content-Type", "application/octet-stream")
	}
	c.reply(status, outcome, wire.EncodeReserveResult(result, form))
	return nil
}

// load is intake.Hold.Load for the key of the call. read gets the rest of the wait.
func (c *call) load[T any](
	ctx context.Context, wait time.Duration, read func(time.Duration) (T, int, error),
) (T, error) {
	left, leave := c.Memory.Replies.Join(ctx, c.id, wait)
	defer leave()
	return c.sent.Load(ctx, intake.Patience, c.id, func() (T, int, error) { return read(left) })
}

// replySize returns about how much memory a stored response needs, together with its encoding.
func replySize(r *onced.Response) int { return 2 * intake.ResponseSize(r) }

// reserveKey calls Keeper.Reserve. Clients cannot name a service, because a gateway would then look up the operation
// with its own credentials. Nor can their guards span accounts, because they could then block other tenants. The limits of a
// tenant do not apply to the internal records of gateways. Otherwise, lookups could use up the rate of the tenant.
func (c *call) reserveKey(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	if r.Service != "" || r.RouteDigest != "" {
		if err := c.caller.require(tokens.MayChooseTenant); err != nil {
			return onced.ReserveResult{}, err
		}
	}
	if s := r.Subject; s != nil && (s.OncePer.AcrossAccounts || s.OneAtATime.AcrossAccounts) && c.caller.require(tokens.MayChooseTenant) != nil {
		return onced.ReserveResult{}, onced.Problemf(onced.CodeForbidden, `a guard with "across_accounts" requires a token with the role gateway`)
	}
	if r.Pays != nil && c.caller.require(tokens.MayChooseTenant) != nil {
		return onced.ReserveResult{}, errOrderRole
	}
	if r.Pays != nil && r.Pays.Lookup != nil {
		r.Pays.Lookup.Caller = c.caller.home
	}
	if r.Lookup != nil {
		r.Lookup.Caller = c.caller.home
	}
	if r.Operation != nil {
		if c.caller.require(tokens.MayChooseTenant) != nil {
			return onced.ReserveResult{}, onced.Problemf(onced.CodeForbidden, "a named operation requires a token with the role gateway, because other processes trust its account")
		}
		r.Operation.Caller = c.caller.home
	}
	if r.Scope == protect.InternalScope && c.caller.require(tokens.MayChooseTenant) == nil {
		return c.Internal.Reserve(ctx, r)
	}
	return c.Keeper.Reserve(ctx, r)
}

var errOrderRole = onced.Problemf(onced.CodeForbidden, `"pays" requires a token with the role gateway, because an order spans all accounts`)

// replayForm returns binary if the caller accepts another form of a replayed body than text.
func (c *call) replayForm(binary wire.BodyForm) wire.BodyForm {
	if c.r.Header.Get(wire.BodyHeader) == string(wire.BinaryBody) {
		return binary
	}
	return wire.TextBody
}

func reserveStatus(r onced.ReserveResult) (status int, outcome string) {
	switch {
	case r.Replayed:
		return http.StatusOK, "replayed"
	case r.Question != nil:
		return http.StatusAccepted, "lookup"
	}
	return http.StatusCreated, "reserved"
}

func (c *call) complete() error {
	data, err := c.responseBody()
	if err != nil {
		return err
	}
	r, err := decodeInTurn(c, wire.DecodeComplete, data, c.id)
	if err != nil {
		return err
	}
	if err := c.checkResponse(r.Response); err != nil {
		return err
	}
	ctx, cancel := c.context(0, true)
	defer cancel()
	r.ByLookup = c.isByLookup()
	c.Memory.Replies.Expect(c.id, replySize(r.Response))
	record, err := c.Keeper.Complete(ctx, r)
	c.warnOfLostResult(record, r.Response)
	return c.replyRecord(record, err)
}

// replyRecord sends a record without its response, or returns err.
func (c *call) replyRecord(record onced.Record, err error) error {
	if err != nil {
		return err
	}
	record.Response = nil
	c.reply(http.StatusOK, "ok", wire.EncodeRecord(record))
	return nil
}

func (c *call) release() error {
	data, err := c.requestBody()
	if err != nil {
		return err
	}
	r, err := wire.DecodeRelease(data, c.id)
	if err != nil {
		return err
	}
	ctx, cancel := c.context(0, true)
	defer cancel()
	r.ByLookup = c.isByLookup()
	if err := c.Keeper.Release(ctx, r); err != nil {
		return err
	}
	c.reply(http.StatusOK, "ok", wire.EncodeReleaseResult(c.id.Key))
	return nil
}

func (c *call) renew() error {
	data, err := c.requestBody()
	if err != nil {
		return err
	}
	r, err := wire.DecodeRenew(data, c.id)
	if err != nil {
		return err
	}
	ctx, cancel := c.context(0, true)
	defer cancel()
	record, err := c.Keeper.Renew(ctx, r)
	if err != nil {
		return err
	}
	c.reply(http.StatusOK, "ok", wire.EncodeRenewResult(record))
	return nil
}

func (c *call) get() error {
	if c.caller.onlyReads() && c.id.Scope == stored.InternalScope {
		return onced.Problemf(onced.CodeForbidden, "the role support cannot read the scope %s", stored.InternalScope)
	}
	wait, err := c.params.wait()
	if err != nil {
		return err
	}
	stale, err := c.params.boolean("stale")
	if err != nil {
		return err
	}
	ctx, cancel := c.context(wait, false)
	defer cancel()
	record, err := c.load(ctx, wait, func(left time.Duration) (onced.Record, int, error) {
		record, err := c.Keeper.Get(ctx, onced.GetRequest{ID: c.id, Wait: left, Stale: stale})
		return record, replySize(record.Response), err
	})
	if err == nil && wait > 0 {
		err = c.authenticateAgain()
	}
	if err != nil {
		return err
	}
	c.auditRead("get", c.id, record)
	c.reply(http.StatusOK, "ok", wire.EncodeRecord(c.caller.visible([]onced.Record{record})[0]))
	return nil
}

func (c *call) list() error {
	prefix, err := c.params.prefix()
	if err != nil {
		return err
	}
	return c.replyList(c.Keeper.List, prefix)
}

// replyList sends a page of the list that the parameters describe.
func (c *call) replyList(list func(context.Context, onced.ListRequest) (onced.ListResult, error), prefix string) error {
	r := onced.ListRequest{OfService: c.service, Prefix: prefix, Cursor: c.params["cursor"]}
	var err error
	if r.Tenant, r.AllTenants, err = c.listedTenant(); err != nil {
		return err
	}
	if err := c.params.labelAndAccount(&r); err != nil {
		return err
	}
	if r.Exact, err = c.params.boolean("exact"); err != nil {
		return err
	}
	if r.Unfinished, err = c.params.boolean("unfinished"); err != nil {
		return err
	}
	if r.Unconfirmed, err = c.params.boolean("unconfirmed"); err != nil {
		return err
	}
	if err := c.caller.require(tokens.MayReadDecisions); err != nil && r.Unconfirmed {
		return err
	}
	if r.Released, err = c.params.boolean("released"); err != nil {
		return err
	}
	if r.Digest, err = c.params.digest(); err != nil {
		return err
	}
	if r.State, err = c.params.state(); err != nil {
		return err
	}
	if r.Limit, err = c.params.limit(); err != nil {
		return err
	}
	if _, ok := c.params["scope"]; ok {
		r.Scope = &c.id.Scope
	}
	ctx, cancel := c.context(0, false)
	defer cancel()
	page, err := list(ctx, r)
	if err != nil {
		return err
	}
	page.Records = c.caller.visible(page.Records)
	c.reply(http.StatusOK, "ok", wire.EncodeList(page))
	return nil
}

// listedTenant returns the tenant of a list, or "" and true for all tenants.
func (c *call) listedTenant() (tenant string, all bool, err error) {
	all, err = c.params.boolean("all_tenants")
	if err != nil || !all {
		return c.id.Tenant, false, err
	}
	return "", true, c.caller.requireAllTenants()
}

func (c *call) resolve() error {
	data, err := c.responseBody()
	if err != nil {
		return err
	}
	r, err := decodeInTurn(c, wire.DecodeResolve, data, c.id)
	if err != nil {
		return err
	}
	if err := c.checkResponse(r.Response); err != nil {
		return err
	}
	ctx, cancel := c.operatorContext(r.Token == 0 && r.Response == nil && !r.Resume)
	defer cancel()
	r.Who = c.caller.Name
	record, err := c.Keeper.Resolve(ctx, r)
	action := resolveAction(r.Response != nil)
	if r.Resume {
		action = "resume"
	}
	c.auditKey(action, err, r.Reason, r.Force)
	return c.replyRecord(record, err)
}

// resolveAction returns the name of a resolve in the audit log.
func resolveAction(completed bool) string {
	if completed {
		return "resolve completed"
	}
	return "resolve released"
}

func (c *call) forget() error {
	force, reason, err := c.params.forceAndReason()
	if err != nil {
		return err
	}
	ctx, cancel := c.operatorContext(true)
	defer cancel()
	err = c.Keeper.Forget(ctx, onced.ForgetRequest{ID: c.id, Force: force, Who: c.caller.Name, Reason: reason})
	c.auditKey("forget", err, reason, force)
	if err != nil {
		return err
	}
	c.replyNoContent()
	return nil
}

func (c *call) auditKey(action string, err error, reason string, force bool) {
	c.audit(action, err, slog.String("tenant", c.id.Tenant), logs.AuditScope(c.id), slog.String("key", string(c.id.Key)),
		slog.String("reason", reason), slog.Bool("force", force))
}

func (c *call) listMarkers() error { return c.replyList(c.Markers.ListMarkers, c.params["prefix"]) }

func (c *call) resolveMarker() error {
	data, err := c.requestBody()
	if err != nil {
		return err
	}
	r, err := wire.DecodeResolveMarker(data, c.id.Tenant)
	if err != nil {
		return err
	}
	c.id, c.info.id = r.ID, r.ID
	ctx, cancel := c.context(0, true)
	defer cancel()
	r.Who = c.caller.Name
	err = c.Markers.ResolveMarker(ctx, r)
	c.auditKey(resolveAction(r.Value != nil), err, r.Reason, false)
	if err != nil {
		return err
	}
	c.replyNoContent()
	return nil
}

func (c *call) history() error {
	ctx, cancel := c.context(0, false)
	defer cancel()
	history, err := c.History.KeyHistory(ctx, c.id)
	if err != nil {
		return err
	}
	withDecisions := c.caller.require(tokens.MayReadDecisions) == nil
	c.tell(ctx, &history, withDecisions)
	c.reply(http.StatusOK, "ok", wire.EncodeKeyHistory(history, withDecisions))
	return nil
}

func (c *call) listDecisions() error {
	r := admin.ListDecisionsRequest{OfService: c.service, Cursor: c.params["cursor"]}
	var err error
	if r.Tenant, r.AllTenants, err = c.listedTenant(); err != nil {
		return err
	}
	if r.Limit, err = c.params.limit(); err != nil {
		return err
	}
	id, filtered := c.params["id"]
	if err := admin.CheckSearchID(id); filtered && err != nil {
		return err
	}
	ctx, cancel := c.context(0, false)
	defer cancel()
	page, err := c.History.ListDecisions(ctx, r)
	if err != nil {
		return err
	}
	if filtered {
		matcher := stored.NewIDMatcher(id)
		page.Decisions = slices.DeleteFunc(page.Decisions, func(d admin.Decision) bool { return !matcher.Matches(d.ID) })
	}
	c.reply(http.StatusOK, "ok", wire.EncodeDecisions(page))
	return nil
}

func (c *call) allow() error { return c.mark("allow", c.Guards.Allow) }

func (c *call) check() error { return c.mark("check", c.Checker.Check) }

// mark serves an operator's call that changes a settled record. action is its name in the audit log.
func (c *call) mark(action string, change func(context.Context, onced.AllowRequest) (onced.Record, error)) error {
	data, err := c.requestBody()
	if err != nil {
		return err
	}
	r, err := wire.DecodeAllow(data, c.id)
	if err != nil {
		return err
	}
	ctx, cancel := c.operatorContext(r.Token == 0)
	defer cancel()
	r.Who = c.caller.Name
	record, err := change(ctx, r)
	c.auditKey(action, err, r.Reason, false)
	return c.replyRecord(record, err)
}

// labelAndAccount reads these filters of a list. An empty one is an error, because it would select all records.
func (p params) labelAndAccount(r *onced.ListRequest) error {
	for _, name := range []string{"label", "label_value", "account"} {
		if value, ok := p[name]; ok && value == "" {
			return onced.Problemf(onced.CodeInvalidRequest, "the parameter %s is empty", name)
		}
	}
	r.Label, r.LabelValue, r.Account = p["label"], p["label_value"], p["account"]
	if r.Label != "" && r.LabelValue == "" {
		return onced.Problemf(onced.CodeInvalidRequest, "the parameter label is only a name, and requires label_value, as in label=order&label_value=A-1042")
	}
	return r.ValidateLabel()
}

// isByLookup reports whether a gateway's lookup has caused the call.
func (c *call) isByLookup() bool { return c.r.Header.Get(wire.LookupHeader) == "true" }

func (c *call) questions() error {
	data, err := c.requestBody()
	if err != nil {
		return err
	}
	r, err := wire.DecodeQuestions(data)
	if err != nil {
		return err
	}
	r.Tenant, r.Caller, r.AllAccounts = c.id.Tenant, c.caller.home, c.caller.require(tokens.MayChooseTenant) == nil
	if r.Order != "" && !r.AllAccounts {
		return errOrderRole
	}
	ctx, cancel := c.context(0, false)
	defer cancel()
	result, err := c.Lookups.Questions(ctx, r)
	if err != nil {
		return err
	}
	c.reply(http.StatusOK, "ok", wire.EncodeQuestionsResult(result))
	return nil
}

func (c *call) answer() error {
	data, err := c.responseBody()
	if err != nil {
		return err
	}
	r, err := decodeInTurn(c, wire.DecodeAnswer, data, c.id)
	if err != nil {
		return err
	}
	if err := c.checkResponse(r.Response); err != nil {
		return err
	}
	if r.OrderStatus != "" && c.caller.require(tokens.MayChooseTenant) != nil {
		return errOrderRole
	}
	ctx, cancel := c.context(0, true)
	defer cancel()
	return c.replyRecord(c.Lookups.Answer(ctx, r))
}

func (c *call) search() error {
	r := admin.SearchRequest{OfService: c.service, ID: c.params["id"], Cursor: c.params["cursor"]}
	if _, ok := c.params["scope"]; ok {
		r.Scope = &c.id.Scope
	}
	var err error
	if r.Limit, err = c.params.limit(); err != nil {
		return err
	}
	if r.Tenant, r.AllTenants, err = c.listedTenant(); err != nil {
		return err
	}
	ctx, cancel := c.context(0, false)
	defer cancel()
	page, err := c.Searcher.Search(ctx, r)
	if err != nil {
		return err
	}
	page.Records = c.caller.visible(page.Records)
	c.reply(http.StatusOK, "ok", wire.EncodeSearch(page))
	return nil
}

func addErasure(routes map[string]methods) {
	routes["/v1/erase"] = methods{"POST": {name: "erase", right: tokens.MaySettleKeys, serve: (*call).erase}}
	routes["/v1/purge"] = methods{"GET": {name: "purge", right: tokens.MaySettleKeys, params: []string{"wait"}, serve: (*call).purge}}
}

func (c *call) erase() error {
	data, err := c.requestBody()
	if err != nil {
		return err
	}
	r, err := wire.DecodeErase(data, c.id.Tenant)
	if r.OfService = c.service; err == nil && r.AllTenants {
		err = c.requireService()
	}
	if err != nil {
		return err
	}
	ctx, cancel := c.context(0, true)
	defer cancel()
	r.Who = c.caller.Name
	result, err := c.Eraser.Erase(ctx, r)
	if changed := result.Records+result.Values > result.Already; !r.DryRun && (r.Cursor == "" || changed || err != nil) {
		c.auditErasure(r, result, err)
	}
	if err != nil {
		return err
	}
	c.reply(http.StatusOK, "ok", wire.EncodeErased(result))
	return nil
}

// auditErasure logs a page of an erasure. It leaves out the value of the label, which is what the operator wants to remove.
func (c *call) auditErasure(r onced.EraseRequest, result onced.EraseResult, err error) {
	attrs := []slog.Attr{slog.String("tenant", r.Tenant), slog.String("reason", r.Reason)}
	switch {
	case r.Key != "":
		attrs = append(attrs, slog.String("by", "key"), logs.AuditScope(onced.ID{Tenant: r.Tenant, Scope: r.Scope, Key: r.Key}), slog.String("key", string(r.Key)))
	case r.LabelValue != "":
		attrs = append(attrs, slog.String("by", "label"), slog.String("label", r.Label))
	default:
		attrs = append(attrs, slog.String("by", "tenant"))
	}
	if r.AllTenants {
		attrs = append(attrs, slog.Any("tenants", result.Tenants))
	}
	c.audit("erase", err, append(attrs, slog.Int64("records", result.Records), slog.Int64("values", result.Values))...)
}

func (c *call) purge() error {
	wait, err := c.params.wait()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.r.Context(), max(wait, minPurgeWait))
	defer cancel()
	status, err := c.Eraser.AwaitPurge(ctx)
	if err != nil {
		return err
	}
	c.reply(http.StatusOK, "ok", wire.EncodePurge(status))
	return nil
}

// minPurgeWait gives the node time to learn from the leader which erasures there are.
const minPurgeWait = time.Second
