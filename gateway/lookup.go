package gateway

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/protect"
)

// originalStatusHeader is the header in which the response to a lookup reports the operation's original status.
const originalStatusHeader = "Onced-Original-Status"

// lookUp queries the upstream about an operation whose outcome is unknown, on behalf of a duplicate
// (docs/lookups.md). rec is the operation's record, and refusal is the client's error if the lookup does not settle the
// outcome. Like a reserve, lookUp returns a replay, a reservation, or an error.
func (o *operation) lookUp(rec onced.Record, refusal error) (onced.ReserveResult, error) {
	if o.awaitsOperator(rec) || rec.ErasedAt != 0 { // The cluster would refuse to take an erased record over.
		return onced.ReserveResult{}, adviseUnknown(refusal, 0, 0)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(o.req.Context()), 2*o.g.RequestTimeout+o.wait+maxLookupRequests*o.lookupTimeout())
	defer cancel()
	lock, err := o.lockLookup(ctx)
	if err != nil { // someone else is looking up the operation
		left := time.Second
		if other := onced.AsProblem(err).Record; other != nil && other.LeaseExpiresAt.Add(-other.Lease) > o.policy.AttemptWindow(rec).RetryUntil(rec) {
			left = 0 // that lookup started after the advice had ended
		}
		return onced.ReserveResult{}, adviseUnknown(refusal, 0, left)
	}
	defer o.unlockLookup(ctx, lock)
	response, result := o.findOutcome(ctx, rec, lock.now)
	o.probe = result
	switch result {
	case ProbeFound:
		return o.storeFound(ctx, response, refusal)
	case ProbeNotFound: // the duplicate takes over
		o.reservation.State = o.reservation.State.Next(protect.Event{Outcome: protect.NotExecuted})
		return o.reservation.Reserve(ctx, 0)
	case ProbeAmbiguous:
		return onced.ReserveResult{}, adviseUnknown(refusal, 0, 0)
	}
	return onced.ReserveResult{}, adviseWithLookup(refusal, o.policy, rec, lock.now)
}

// adviseUnknown returns an outcome_unknown problem with the advice for the client, see [onced.Problem.AdviseUnknown].
func adviseUnknown(refusal error, age, left time.Duration) error {
	p := *onced.AsProblem(refusal)
	p.AdviseUnknown(age, left)
	return &p
}

// adviseWithLookup is adviseUnknown for a route with a lookup. now is the cluster's time.
func adviseWithLookup(refusal error, p *routes.Policy, rec onced.Record, now onced.Instant) error {
	return adviseUnknown(refusal, now.Sub(rec.UnknownSince()), p.AttemptWindow(rec).RetryUntil(rec).Sub(now))
}

// adviseWithoutLookup is adviseUnknown for a route without a lookup. Once the gateway that ran the operation has given
// up on it, only an operator can settle the outcome. The advice never lasts longer than that of the node, because this
// machine's clock can be wrong.
func (o *operation) adviseWithoutLookup(refusal error) error {
	p := onced.AsProblem(refusal)
	rec := p.Record
	if rec == nil {
		return refusal
	}
	window := o.policy.AttemptWindow(*rec)
	window.After = 0
	now, left := onced.InstantOf(time.Now()), time.Duration(0)
	if rec.ReportedUnknownAt == 0 && p.Advice() != onced.RetryStop {
		left = window.Ends(*rec).Sub(now)
	}
	return adviseUnknown(refusal, now.Sub(rec.UnknownSince()), left)
}

// findOutcome sends the lookup for an unknown operation. It returns the operation's response with ProbeFound.
//
// now is the cluster's time before the lookup, because "not found" means nothing while the attempt may be running.
func (o *operation) findOutcome(ctx context.Context, rec onced.Record, now onced.Instant) (*onced.Response, ProbeResult) {
	o.hadLabels = rec.Subject != nil
	response, err := o.sendLookup(ctx, rec)
	log := o.recordLog(rec)
	switch {
	case err != nil:
		log.Warn("gateway: the lookup did not settle the outcome", "reason", err, o.consoleLink())
		return nil, ProbeFailed
	case response != nil && !protect.OwnsFound(rec, o.sharesLookup()):
		o.leaveToOperator(ctx, rec)
		return nil, ProbeAmbiguous
	case response != nil:
		log.Info("gateway: the lookup found that the operation happened", "status", response.Status)
		return response, ProbeFound
	case rec.Imported:
		log.Warn("gateway: the lookup did not settle the outcome", "reason", "the service may not find operations from before the import", o.consoleLink())
		return nil, ProbeFailed
	case now < o.policy.AttemptWindow(rec).Ends(rec):
		return nil, ProbeTooEarly
	}
	log.Info("gateway: the lookup found that the operation never happened, so its key can be used again")
	return nil, ProbeNotFound
}

// maxLookupRequests is the number of requests for one lookup: one for the key, and up to two for decoys.
const maxLookupRequests = 3

// lookupTimeout returns the time limit for each request of a lookup. It is short, because a client may be waiting.
func (o *operation) lookupTimeout() time.Duration { return min(o.policy.Timeout, o.g.RequestTimeout) }

// sendLookup sends the lookup. It returns the response of the operation, nil if the operation never
// happened, or an error if the upstream's response settles nothing.
func (o *operation) sendLookup(ctx context.Context, rec onced.Record) (*onced.Response, error) {
	resp, body, err := o.fetchLookup(ctx, rec)
	if err == nil {
		err = checkLookup(resp)
	}
	switch {
	case err != nil || resp.StatusCode == http.StatusNotFound:
		return nil, err
	case isEmptyList(resp.Header, body):
		return nil, errors.New("the upstream returned an empty list: expected the operation's response, or 404")
	}
	found, err := o.foundResponse(resp, body)
	if err == nil {
		err = o.checkFound(ctx, rec)
	}
	if err != nil {
		return nil, err
	}
	return found, nil
}

// fetchLookup sends one request for a lookup. It returns the response, which is closed, and at most max_response + 1
// bytes of the body if checkLookup accepts it.
func (o *operation) fetchLookup(ctx context.Context, rec onced.Record) (*http.Response, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, o.lookupTimeout())
	defer cancel()
	out, err := o.lookupRequest(ctx, rec)
	if err != nil {
		return nil, nil, err
	}
	trace := outbound.StartTrace(out, true)
	defer trace.End()
	resp, err := o.g.upstream.Send(out, false, nil)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	trace.Status = resp.StatusCode
	if checkLookup(resp) != nil {
		return resp, nil, nil
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, o.policy.MaxResponse+1))
	if err != nil {
		return nil, nil, fmt.Errorf("reading the upstream's response: %w", err)
	}
	return resp, body, nil
}

// isEmptyList reports whether the body is what a search returns if it finds nothing.
func isEmptyList(h http.Header, body []byte) bool {
	const max = 64 // bytes, including white space
	plain, err := coding.Decode(strings.Join(h["Content-Encoding"], ","), body, max)
	text := string(bytes.TrimSpace(plain))
	return err == nil && (text == "[]" || text == "null")
}

// checkLookup returns an error unless the response to a lookup settles the outcome: 200, or 404 with
// Onced-Outcome: not-executed. A plain 404 does not, because it can also come from a missing route or a
// lagging replica.
func checkLookup(resp *http.Response) error {
	outcome, reported := protect.ReportedOutcome(resp.Header)
	if resp.StatusCode == http.StatusOK && (!reported || outcome == protect.Executed) ||
		resp.StatusCode == http.StatusNotFound && outcome == protect.NotExecuted {
		return nil
	}
	return fmt.Errorf("the upstream returned status %d and %s %q: expected 200, or 404 with %s: not-executed",
		resp.StatusCode, protect.OutcomeHeader, resp.Header.Get(protect.OutcomeHeader), protect.OutcomeHeader)
}

// lookupRequest returns the request for a lookup. It has the headers of o.req, so that the upstream can
// authorize it, except for those that describe the body or could change the response. Its host, attempt number,
// and token are those of the unknown attempt.
func (o *operation) lookupRequest(ctx context.Context, rec onced.Record) (*http.Request, error) {
	lookup, err := o.policy.ProbeURL(o.id.Key, o.match.Segments)
	if err != nil {
		return nil, err
	}
	unknown := *o
	unknown.token, unknown.attempt, unknown.body = rec.Token, rec.Attempt, nil
	if rec.Service != "" && rec.Request != outbound.TargetOf(o.req).String() { // the attempt may have had another host
		t, ok := outbound.ParseTarget(rec.Request)
		if !ok {
			return nil, fmt.Errorf("the host of the operation is not known: its request was %q", rec.Request)
		}
		unknown.req = t.Addressed(o.req)
	}
	out := unknown.upstreamRequest(ctx)
	out.Method, out.URL = http.MethodGet, outbound.URL(o.cfg.Upstream, lookup)
	maps.DeleteFunc(out.Header, func(name string, _ []string) bool {
		return strings.HasPrefix(name, "Content-") || strings.HasPrefix(name, "If-") || name == "Range" || name == outbound.PreferHeader ||
			name == "Accept-Encoding" || routes.NamesTarget(name)
	})
	out.Header["Cache-Control"] = []string{"no-cache"} // an earlier "not found" proves nothing
	return out, nil
}

// foundResponse converts the response to a lookup to the operation's stored response.
func (o *operation) foundResponse(resp *http.Response, body []byte) (*onced.Response, error) {
	header, status := outbound.ClientHeader(resp.Header), http.StatusOK
	if lines := header[originalStatusHeader]; len(lines) > 0 {
		var err error
		status, err = strconv.Atoi(lines[0])
		if err != nil || len(lines) > 1 || len(lines[0]) != 3 || status < 200 || status > 599 {
			return nil, fmt.Errorf("invalid %s %.60q: expected a status from 200 to 599", originalStatusHeader, strings.Join(lines, ", "))
		}
		delete(header, originalStatusHeader)
		status = o.policy.Contract.ExecutedStatus(status)
	}
	outcome, store := o.policy.Outcome(status, nil)
	if outcome == protect.Executed && !store || o.policy.OmitsResponse || int64(len(body)) > o.policy.MaxResponse || outbound.MayBeTruncated(o.log, resp, body) {
		return outbound.Marked(o.policy, o.hadLabels, &onced.Response{Status: status, BodyOmitted: true}, protect.ReportedMark(resp.Header)), nil
	}
	return outbound.Marked(o.policy, o.hadLabels, &onced.Response{Status: status, Headers: outbound.StoredHeader(o.policy, header), Body: body}, protect.ReportedMark(resp.Header)), nil
}

// storeFound completes the record with the response that the lookup found. If another response has been
// stored in the meantime, that one counts.
func (o *operation) storeFound(ctx context.Context, response *onced.Response, refusal error) (onced.ReserveResult, error) {
	o.reservation.End(o.foundEnding(response))
	result, _ := o.reservation.Record(ctx)
	return o.replayFound(result, refusal)
}

// foundEnding returns the ending of an operation whose response a lookup has found.
func (o *operation) foundEnding(response *onced.Response) protect.Ending {
	return protect.Ending{Outcome: protect.Executed, Response: response, Retention: o.policy.RetentionFor(response.Status), ByLookup: true}
}

// replayFound returns the replay after a foundEnding was recorded with result, or refusal if it was not.
func (o *operation) replayFound(result protect.Result, refusal error) (onced.ReserveResult, error) {
	switch {
	case result.Other != nil:
		return onced.ReserveResult{Replayed: true, Record: *result.Other}, nil
	case result.Refusal != nil:
		return onced.ReserveResult{}, result.Refusal
	case !result.Recorded:
		return onced.ReserveResult{}, refusal
	}
	rec := onced.Record{ID: o.id, State: onced.StateCompleted, ExpiresAt: result.Expires, Response: o.reservation.Response()}
	return onced.ReserveResult{Replayed: true, Record: rec}, nil
}
