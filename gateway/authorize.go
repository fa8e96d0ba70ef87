package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/authorize"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/admin"
)

// This file asks the service about the caller before the gateway says anything about a key (docs/authorize.md).

// reauthorizeAfter is how long a request can take before its caller is checked again.
const reauthorizeAfter = time.Second

var errUnconfirmed = &onced.Problem{Code: onced.CodeUnavailable, RetryAfter: time.Second,
	Detail: "the service has not confirmed who the caller is; nothing was started; retry with the same key, and sign in again if your session has ended"}

// refusedCaller is the error for a caller that the service has refused.
type refusedCaller struct {
	problem *onced.Problem
	*authorize.Refusal
}

func (r refusedCaller) Error() string { return r.problem.Error() }
func (r refusedCaller) Unwrap() error { return r.problem }

func (g *Gateway) newAuthorizer(s *routes.Settings) *authorize.Client {
	return &authorize.Client{
		Upstream: s.Upstream, Transport: g.upstream, Source: s.Account.Source, Cache: s.Authorization.Cache, Timeout: s.Authorization.Timeout,
	}
}

// identifyCaller sets the operation's caller and its tenant. If the route has authorize, the service must accept the caller.
func (o *operation) identifyCaller() (err error) {
	var caller routes.Caller
	if !o.cfg.Account.FromService() {
		if caller, err = o.cfg.Account.Caller(o.req.Header); err != nil {
			return err
		}
	}
	o.authorized = time.Now()
	account, err := o.ask(o.policy.Authorize)
	if err != nil {
		return err
	}
	if o.cfg.Account.FromService() {
		if caller, err = o.namedCaller(account); err != nil {
			return err
		}
	}
	o.caller, o.id.Tenant = caller, caller.Tenant
	o.bodyHold() // If the key was in the body, that now counts for the account.
	return nil
}

// namedCaller returns the caller whose account the service has named. The endpoint never sees a client's header with the
// name of the account's. But the operation does, and could run for another account than that of its key.
func (o *operation) namedCaller(account string) (routes.Caller, error) {
	if account == "" { // No route has an endpoint.
		return routes.Caller{}, errUnconfirmed
	}
	for name, values := range o.req.Header {
		if o.cfg.Account.Source.IsHeader(name) && (len(values) != 1 || values[0] != account) {
			return routes.Caller{}, onced.Problemf(onced.CodeInvalidRequest, "the %s header does not match the authenticated account; remove the header", name)
		}
	}
	return routes.Caller{Tenant: onced.TenantOf(account), Name: account}, nil
}

// ask returns an error unless the endpoint accepts the caller. The zero endpoint accepts everyone. account is set only if the
// tenant comes from the service.
func (o *operation) ask(e authorize.Endpoint) (account string, err error) {
	if e.IsZero() {
		return "", nil
	}
	result, err := o.cfg.authorizer.Check(o.req.Context(), e, o.callerForService())
	if !errors.Is(err, context.Canceled) {
		o.g.authorizeHealth.note(e, err)
	}
	switch {
	case err != nil:
		if !errors.Is(err, context.Canceled) && o.g.logLimit.due(e.String(), "authorize") {
			o.log.Error("gateway: the service has not confirmed who a caller is, so the request gets 503", "authorize", e.String(), "reason", err)
		}
		return "", errUnconfirmed
	case result.Refusal == nil:
		return result.Account, nil
	case result.Refusal.Status == http.StatusForbidden:
		return "", refusedCaller{onced.Problemf(onced.CodeForbidden, "the service does not allow this caller; this request was not started"), result.Refusal}
	}
	return "", refusedCaller{onced.Problemf(onced.CodeUnauthenticated, "the service does not accept the credentials; this request was not started"), result.Refusal}
}

// perRequest contains headers that do not identify a caller, and that would defeat the cache or change the response.
var perRequest = map[string]bool{
	onced.KeyHeader: true, "X-Idempotency-Key": true, outbound.RequestIDHeader: true, "X-Correlation-Id": true, "Date": true, "Digest": true,
	"Traceparent": true, "Tracestate": true, "Baggage": true, "B3": true, "Sentry-Trace": true, "X-Amzn-Trace-Id": true, "X-Cloud-Trace-Context": true,
	"Accept": true, "Accept-Encoding": true, "Cache-Control": true, "Expect": true, "Range": true, outbound.PreferHeader: true,
}

// callerForService returns what the service sees of the request when the gateway asks about its caller. Any other header can
// have the credentials.
func (o *operation) callerForService() authorize.Caller {
	h := upstream.EndToEnd(o.req.Header, o.cfg.Account.Header)
	outbound.SetGatewayHeaders(o.cfg.Settings, h, o.req)
	maps.DeleteFunc(h, func(name string, _ []string) bool {
		prefix, _, _ := strings.Cut(name, "-")
		return perRequest[name] || prefix == "Content" || prefix == "If" || prefix == "Grpc" || strings.HasPrefix(name, "X-B3-") ||
			routes.NamesTarget(name) || o.cfg.Account.Source.IsHeader(name)
	})
	return authorize.Caller{Host: o.req.Host, Header: h}
}

// reauthorize checks the caller again if the request may have waited. Its credentials may have been revoked since.
func (o *operation) reauthorize() error {
	if o.policy.Authorize.IsZero() || o.wait == 0 && time.Since(o.authorized) < reauthorizeAfter {
		return nil
	}
	account, err := o.ask(o.policy.Authorize)
	if err == nil && o.cfg.Account.FromService() && account != o.caller.Name {
		return errUnconfirmed
	}
	return err
}

// mayLearn returns an error unless the caller may learn the result of a reserve that granted nothing. refusal is nil for a
// replay. A refusal can be about the key of another route, whose endpoint must then accept the caller too.
func (o *operation) mayLearn(refusal error) error {
	if err := o.reauthorize(); err != nil || !o.cfg.AuthorizeDiffers() {
		return err
	}
	switch onced.CodeOf(refusal) {
	case onced.CodeConflict, onced.CodeRequestInProgress, onced.CodeOutcomeUnknown, onced.CodeKeyExpired:
	default:
		return nil
	}
	rec, err := o.getRecord(0)
	if onced.CodeOf(err) == onced.CodeKeyNotFound {
		return nil
	}
	if e, _ := o.cfg.AuthorizeOf(rec.Route); err == nil && e != o.policy.Authorize {
		_, err = o.ask(e)
	}
	return err
}

// findAuthorizedRecord is findRecord for a caller that the record's route must accept. A request for a status does not name
// that route. So if the routes differ, the gateway asks all their endpoints, whatever the key. A caller that one of them
// refuses gets this refusal both for a key of its routes and for an unused key.
func (o *operation) findAuthorizedRecord() (onced.Record, error) {
	if o.wait > 0 && o.cfg.AuthorizeDiffers() { // Otherwise, the wait would show that the key exists.
		if rec, err := o.hideUnauthorized(o.getAcrossIssuers(0)); err != nil && onced.CodeOf(err) != onced.CodeKeyNotFound {
			return rec, err
		}
	}
	rec, err := o.findRecord()
	if o.cfg.AuthorizeDiffers() {
		return o.hideUnauthorized(rec, err)
	}
	return rec, cmp.Or(o.reauthorize(), err)
}

// hideUnauthorized returns the result of a read, or the first refusal of an endpoint unless the record's route is known to
// accept the caller.
func (o *operation) hideUnauthorized(rec onced.Record, err error) (onced.Record, error) {
	own, accepted := o.cfg.AuthorizeOf(rec.Route)
	var first error
	for _, e := range o.cfg.Authorization.Endpoints {
		if _, refusal := o.ask(e); refusal != nil {
			first, accepted = cmp.Or(first, refusal), accepted && e != own
		}
	}
	if first != nil && (err != nil || !accepted) {
		return onced.Record{}, first
	}
	return rec, err
}

// relayRefusal sends the service's own response to a refused caller, and reports whether it has done so. Browsers and gRPC
// clients get the gateway's error instead, which they can show.
func (o *operation) relayRefusal(err error) bool {
	var r refusedCaller
	if !errors.As(err, &r) || o.client.grpc {
		return false
	}
	h := outbound.ClientHeader(r.Header.Clone())
	if o.client.page || !r.Whole {
		if challenge := h["Www-Authenticate"]; challenge != nil {
			o.client.extra = http.Header{"Www-Authenticate": challenge}
		}
		return false
	}
	delete(h, "Set-Cookie")
	h["Cache-Control"], h[outbound.RequestIDHeader] = []string{"no-store"}, []string{o.client.requestID}
	o.client.addCORS(h)
	o.observe(Refused, r.Status)
	o.client.sendRefusal(r.Status, h, r.Body)
	return true
}

// authorizeFailures is how many calls to an endpoint must fail in a row before that is a finding. A single one can be due to its caller.
const authorizeFailures = 3

// authorizeHealth reports the endpoints that neither accept nor refuse callers, because all their routes then respond with 503.
type authorizeHealth struct {
	report  func(admin.FindingKind, string) // nil if only the log has the failures
	failing atomic.Bool                     // failures is not empty

	mu       sync.Mutex
	failures map[string]int    // in a row, by endpoint
	problems map[string]string // of the endpoints with enough of them
}

// note records the result of a call. err is nil if the endpoint has decided.
func (h *authorizeHealth) note(e authorize.Endpoint, err error) {
	if h.report == nil || err == nil && !h.failing.Load() {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if name := e.String(); err == nil {
		delete(h.failures, name)
		delete(h.problems, name)
	} else if h.failures[name]++; h.failures[name] >= authorizeFailures {
		h.problems[name] = fmt.Sprintf("the gateway responds with 503 on the routes with authorize: %s, because %v; see docs/authorize.md", name, err)
	}
	h.failing.Store(len(h.failures) > 0)
	h.report(admin.FindingAuthorize, strings.Join(slices.Sorted(maps.Values(h.problems)), "; "))
}

// reset forgets all failures, which a reload may have corrected. It must be called before the first note.
func (h *authorizeHealth) reset() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.problems) > 0 {
		h.report(admin.FindingAuthorize, "")
	}
	h.failures, h.problems = map[string]int{}, map[string]string{}
}
