package gateway

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/httpapi/explain"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/usertext"
)

// statusPath is where clients fetch the status of operations that they started with Prefer: respond-async.
const statusPath = "/.onced/operations/"

// serveOwn serves the paths that belong to the gateway: explanations of error codes, and the status of
// operations.
func (g *Gateway) serveOwn(w http.ResponseWriter, r *http.Request, cfg *activeConfig) {
	if code, ok := strings.CutPrefix(r.URL.Path, contract.ProblemPath); ok {
		g.explainProblem(w, r, cfg, onced.Code(code))
		return
	}
	if digest, ok := strings.CutPrefix(r.URL.Path, LookupsPath); ok && r.Method == http.MethodGet {
		confirmLookup(w, cfg, digest)
		return
	}
	if digest, ok := strings.CutPrefix(r.URL.Path, GuardsPath); ok && r.Method == http.MethodGet {
		confirmGuards(w, cfg, digest)
		return
	}
	if digest, ok := strings.CutPrefix(r.URL.Path, AuthorizePath); ok && r.Method == http.MethodGet {
		confirm(w, cfg, func(p *routes.Policy) bool { return p.Enforces() && cfg.AuthorizeDigest(p) == digest })
		return
	}
	query, queryErr := url.ParseQuery(r.URL.RawQuery)
	policy := cfg.StatusPolicy(query.Get("contract"), query.Get("scope"))
	o := &operation{
		g: g, cfg: cfg, policy: policy, req: r, client: newResponder(w, r, cfg, policy.Contract), log: g.Logger, started: time.Now(),
	}
	o.client.extra = http.Header{"Cache-Control": {"no-store"}} // the response depends on the account
	path := routes.Segments(r.URL.EscapedPath())
	switch {
	case len(path) != 3 || path[0] != ".onced" || path[1] != "operations":
		o.refuseStatus(http.StatusNotFound, "this path does not exist, and paths below /.onced/ are reserved for the gateway: expected %s{key}", statusPath)
	case o.client.sendPreflight(r):
		o.observe(Passed, http.StatusNoContent)
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		o.client.extra["Allow"] = []string{"GET, HEAD"}
		o.refuseStatus(http.StatusMethodNotAllowed, "the method is %s: expected GET or HEAD", r.Method)
	case queryErr != nil:
		o.refuse(onced.Problemf(onced.CodeInvalidRequest, "invalid query: %v", queryErr))
	default:
		o.sendStatus(path[2], query)
	}
}

// refuseStatus responds with an invalid_request problem that has another status.
func (o *operation) refuseStatus(status int, format string, args ...any) {
	p := onced.Problemf(onced.CodeInvalidRequest, format, args...)
	o.reason = p.Detail
	o.observe(Refused, status)
	o.client.sendError(contract.Error{Problem: p, Status: status})
}

// explainProblem sends the explanation of an error code, or of all codes.
func (g *Gateway) explainProblem(w http.ResponseWriter, r *http.Request, cfg *activeConfig, code onced.Code) {
	c := newResponder(w, r, cfg, contract.Default)
	refuse := func(status int, format string, args ...any) {
		c.sendError(contract.Error{Problem: onced.Problemf(onced.CodeInvalidRequest, format, args...), Status: status})
	}
	switch {
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		c.extra = http.Header{"Allow": {"GET, HEAD"}}
		refuse(http.StatusMethodNotAllowed, "the method is %.20q: expected GET", r.Method)
	case code == "":
		explain.All(w, r, contract.ProblemPath)
	case !explain.One(w, r, contract.ProblemPath, code):
		refuse(http.StatusNotFound, "unknown error code %.60q: see %s", code, contract.ProblemPath)
	}
}

// sendStatus responds with the status or the response of one of the caller's operations.
func (o *operation) sendStatus(key string, query url.Values) {
	err := o.parseStatusRequest(key, query)
	if err != nil {
		o.refuse(err)
		return
	}
	defer o.release()
	rec, err := o.loadRecord(o.findAuthorizedRecord)
	switch {
	case err != nil:
		o.refuse(err)
	case rec.State == onced.StateCompleted && o.cfg.AsksToRepeat(rec): // the client would follow the redirect with GET
		location := outbound.ReplayedHeader(o.policy, rec.Response.Headers).Get("Location")
		o.refuse(onced.Problemf(onced.CodeInvalidRequest, "nothing has happened yet, because the service redirected the request; send the original request with the same key to %s", location))
	case rec.State == onced.StateCompleted:
		o.replay(rec)
	case rec.State == onced.StateExpired:
		o.refuse(onced.Problemf(onced.CodeKeyExpired, "the response was available until %s", rec.ExpiresAt.Time().Format(time.RFC3339)))
	case rec.State == onced.StateUnknown || rec.State == onced.StateInProgress && rec.LeaseExpiresAt <= onced.InstantOf(time.Now()):
		// With on_lapse: retry, the record stays in_progress until another attempt takes over.
		o.refuse(o.unknownStatus(rec))
	default:
		o.observe(InProgress, http.StatusAccepted)
		h := http.Header{"Content-Type": {"application/json"}, "Retry-After": {"1"}}
		o.client.addCORS(h)
		exposeHeaders(h, "Retry-After")
		o.client.send(http.StatusAccepted, h, o.acceptedBody())
	}
}

// unknownStatus returns the problem for an operation with an unknown outcome.
func (o *operation) unknownStatus(rec onced.Record) error {
	p := &onced.Problem{Code: onced.CodeOutcomeUnknown, Record: &rec}
	if rec.OnLapse == onced.Retry {
		p.AdviseUnknown(0, time.Minute)
		p.Detail = "This operation may have happened. To run it again, send the original request with the same key."
		return p
	}
	policy := o.cfg.PolicyForLookup(rec)
	if policy == nil && rec.Subject.HasOrder() { // Only an attempt looks up the order.
		p.AdviseUnknown(0, time.Minute)
		p.Detail = "This payment may have happened. To find out, send the original request with the same key."
		return p
	}
	if policy == nil || rec.UnknownReason == stored.AmbiguousAtGateway && !policy.ProbeByAccount {
		return o.adviseWithoutLookup(p)
	}
	return adviseWithLookup(p, policy, rec, onced.InstantOf(time.Now()))
}

// parseStatusRequest sets the operation's ID and wait. The tenant comes first, so that a caller without an
// account does not learn anything.
func (o *operation) parseStatusRequest(key string, query url.Values) (err error) {
	if err = o.identifyCaller(); err != nil {
		return err
	}
	if o.id.Key, err = onced.KeyFromPath(key); err != nil {
		return err
	}
	for name, values := range query {
		if name != "scope" && name != "wait" && name != "contract" || len(values) != 1 {
			return onced.Problemf(onced.CodeInvalidRequest, "unexpected query parameter %.60q: expected scope, wait, and contract, each at most once", name)
		}
	}
	if _, err := contract.Named(query.Get("contract")); err != nil {
		return onced.Problemf(onced.CodeInvalidRequest, "%v", err)
	}
	o.id.Scope = query.Get("scope")
	if err := onced.CheckScope(o.id.Scope); err != nil {
		return err
	}
	if o.id.Scope == protect.InternalScope {
		return onced.Problemf(onced.CodeKeyNotFound, "the scope %q belongs to the gateway", o.id.Scope)
	}
	if wait := query.Get("wait"); query.Has("wait") {
		if o.wait, err = usertext.ParseDuration(wait); err != nil || o.wait < 0 || o.wait > onced.MaxWait {
			return onced.Problemf(onced.CodeInvalidRequest, "invalid wait %.60q: expected a duration from 0s to %s, such as 10s", wait, onced.MaxWait)
		}
	}
	return nil
}

// findRecord returns the operation's record. If the operation was not executed, it returns the internal record
// with its response instead.
func (o *operation) findRecord() (onced.Record, error) {
	rec, err := o.getAcrossIssuers(o.wait)
	if onced.CodeOf(err) == onced.CodeUnavailable && o.wait > 0 && o.g.closing.Err() != nil {
		rec, err = o.getAcrossIssuers(0)
	}
	if onced.CodeOf(err) != onced.CodeKeyNotFound {
		return rec, err
	}
	ctx, cancel := context.WithTimeout(o.req.Context(), o.g.RequestTimeout)
	defer cancel()
	return o.releasedResponse(ctx)
}

// getRecord reads the operation's record. It waits for the operation to end, but not after a shutdown has begun.
func (o *operation) getRecord(wait time.Duration) (onced.Record, error) {
	ctx, cancel := context.WithTimeout(o.req.Context(), o.g.RequestTimeout+wait)
	defer cancel()
	if wait > 0 {
		stop := context.AfterFunc(o.g.closing, cancel)
		defer stop()
	}
	return o.g.Keeper.Get(ctx, onced.GetRequest{ID: o.id, Wait: wait})
}
