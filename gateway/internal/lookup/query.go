package lookup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/protect"
)

// OriginalStatusHeader is the header in which the response to a lookup reports the operation's original status.
const OriginalStatusHeader = "Onced-Original-Status"

// Query asks the upstream about one operation. It has no access to the cluster. All fields are required.
type Query struct {
	Upstream *upstream.Client
	Settings *routes.Settings
	Match    routes.Match // of Request; its Policy has a lookup
	ID       onced.ID
	// Request is the operation's request, or one that stands in for it. It provides the credentials. Its body is not used.
	Request        *http.Request
	RequestTimeout time.Duration // of the gateway
	Log            *slog.Logger
}

// maxLookupRequests is the number of requests for one lookup: one for the key, and up to two for decoys.
const maxLookupRequests = 3

// timeout returns the time limit for each request of a lookup. It is short, because a client may be waiting.
func (q *Query) timeout() time.Duration { return min(q.Match.Policy.Timeout, q.RequestTimeout) }

// MaxDuration returns how long Send can take.
func (q *Query) MaxDuration() time.Duration { return maxLookupRequests * q.timeout() }

// Send sends the lookup for the attempt of rec. It returns the response of the operation, nil if the operation never
// happened, or an error if the upstream's response settles nothing.
func (q *Query) Send(ctx context.Context, rec onced.Record) (*onced.Response, error) {
	resp, body, err := q.fetchLookup(ctx, rec)
	if err == nil {
		err = checkLookup(resp)
	}
	switch {
	case err != nil || resp.StatusCode == http.StatusNotFound:
		return nil, err
	case isEmptyList(resp.Header, body):
		return nil, errors.New("the upstream returned an empty list: expected the operation's response, or 404")
	}
	found, err := q.foundResponse(resp, body)
	if err == nil {
		err = q.checkFound(ctx, rec)
	}
	if err != nil {
		return nil, err
	}
	return found, nil
}

// fetchLookup sends one request for a lookup. It returns the response, which is closed, and at most max_response + 1
// bytes of the body if checkLookup accepts it.
func (q *Query) fetchLookup(ctx context.Context, rec onced.Record) (*http.Response, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, q.timeout())
	defer cancel()
	out, err := q.lookupRequest(ctx, rec)
	if err != nil {
		return nil, nil, err
	}
	trace := outbound.StartTrace(out, true)
	defer trace.End()
	resp, err := q.Upstream.Send(out, false, nil)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	trace.Status = resp.StatusCode
	if checkLookup(resp) != nil {
		return resp, nil, nil
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, q.Match.Policy.MaxResponse+1))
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
	return statusError{resp.StatusCode, resp.Header.Get(protect.OutcomeHeader)}
}

// statusError is the error for a response to a lookup that settles nothing.
type statusError struct {
	status  int
	outcome string
}

func (e statusError) Error() string {
	return fmt.Sprintf("the upstream returned status %d and %s %q: expected 200, or 404 with %s: not-executed",
		e.status, protect.OutcomeHeader, e.outcome, protect.OutcomeHeader)
}

// StatusOf returns the status that has caused an error of Send, or 0.
func StatusOf(err error) int {
	e, _ := errors.AsType[statusError](err)
	return e.status
}

// lookupRequest returns the request for a lookup. It has the headers of q.Request, so that the upstream can
// authorize it, except for those that describe the body or could change the response. Its host, attempt number,
// and token are those of the unknown attempt.
func (q *Query) lookupRequest(ctx context.Context, rec onced.Record) (*http.Request, error) {
	lookup, err := q.Match.Policy.ProbeURL(q.ID.Key, q.Match.Segments)
	if err != nil {
		return nil, err
	}
	in := q.Request
	if rec.Service != "" && rec.Request != outbound.TargetOf(q.Request).String() { // the attempt may have had another host
		t, ok := outbound.ParseTarget(rec.Request)
		if !ok {
			return nil, fmt.Errorf("the host of the operation is not known: its request was %q", rec.Request)
		}
		in = t.Addressed(q.Request)
	}
	out := outbound.Request(ctx, q.Settings, in, outbound.Attempt{Key: q.ID.Key, Token: rec.Token, Number: rec.Attempt})
	makeLookup(out, q.Settings, lookup)
	return out, nil
}

// makeLookup turns the request for an operation, without its body, into that for a lookup.
func makeLookup(out *http.Request, s *routes.Settings, target *url.URL) {
	out.Method, out.URL = http.MethodGet, outbound.URL(s.Upstream, target)
	maps.DeleteFunc(out.Header, func(name string, _ []string) bool {
		return strings.HasPrefix(name, "Content-") || strings.HasPrefix(name, "If-") || name == "Range" || name == outbound.PreferHeader ||
			name == "Accept-Encoding" || routes.NamesTarget(name)
	})
	out.Header["Cache-Control"] = []string{"no-cache"} // an earlier "not found" proves nothing
}

// foundResponse converts the response to a lookup to the operation's stored response.
func (q *Query) foundResponse(resp *http.Response, body []byte) (*onced.Response, error) {
	p, mark := q.Match.Policy, protect.ReportedMark(resp.Header)
	header, status := outbound.ClientHeader(resp.Header), http.StatusOK
	if lines := header[OriginalStatusHeader]; len(lines) > 0 {
		var err error
		status, err = strconv.Atoi(lines[0])
		if err != nil || len(lines) > 1 || len(lines[0]) != 3 || status < 200 || status > 599 {
			return nil, fmt.Errorf("invalid %s %.60q: expected a status from 200 to 599", OriginalStatusHeader, strings.Join(lines, ", "))
		}
		delete(header, OriginalStatusHeader)
		status = p.Contract.ExecutedStatus(status)
	}
	outcome, store := p.Outcome(status, nil)
	if outcome == protect.Executed && !store || p.OmitsResponse || int64(len(body)) > p.MaxResponse || outbound.MayBeTruncated(q.Log, resp, body) {
		return outbound.Marked(&onced.Response{Status: status, BodyOmitted: true}, mark), nil
	}
	return outbound.Marked(&onced.Response{Status: status, Headers: outbound.StoredHeader(p, header), Body: body}, mark), nil
}
