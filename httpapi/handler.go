package httpapi

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/tracehook"
	"github.com/onced/onced/internal/wire"
)

// endpoint describes a call: a method of a path.
type endpoint struct {
	name   string       // in metrics and logs
	keyed  bool         // the path contains a key
	right  tokens.Roles // the roles that allow the call
	params []string     // the allowed query parameters
	serve  func(c *call) error
}

// traced reports whether calls have traces. Most other calls come from programs that poll.
func (e endpoint) traced() bool { return e.keyed || e.name == "batch" }

// methods contains the endpoints of a path by their HTTP method.
type methods map[string]endpoint

// call is a request that is being processed.
type call struct {
	*api
	*Table  // hides that of api; nil until enterService has chosen it
	w       http.ResponseWriter
	r       *http.Request
	info    *requestInfo
	caller  Caller
	service string   // that an operator has limited the call to, or ""
	id      onced.ID // as Table names it; without a key, unless the endpoint is keyed
	params  params
	arrived time.Time

	received, sent intake.Hold // the memory of the two bodies
}

// route returns the handler for a path.
func (a *api) route(m methods) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		method := r.Method
		if method == http.MethodHead {
			method = http.MethodGet
		}
		e, ok := m[method]
		if !ok {
			methodNotAllowed(w, r, slices.Collect(maps.Keys(m)))
			return
		}
		c := &call{api: a, w: w, r: r, info: infoOf(w), arrived: time.Now()}
		c.info.call = e.name
		defer c.received.Release()
		defer c.sent.Release()
		if a.Tracer != nil && e.traced() {
			c.info.trace = a.Tracer.Start(r.Header)
			c.r = r.WithContext(tracehook.With(r.Context(), c.info.trace))
		}
		if err := c.run(e); err != nil {
			c.auditRefusal(err)
			c.fail(err)
		}
	})
}

// run authenticates the caller before it looks at the rest of the request.
func (c *call) run(e endpoint) error {
	var err error
	if c.caller, err = c.authenticate(e); err != nil {
		return err
	}
	if err := c.enterService(e); err != nil {
		return err
	}
	c.info.tenant = c.fullTenant(c.id.Tenant)
	c.received = intake.Hold{Budget: &c.Memory.Requests, Tenant: c.info.tenant}
	c.sent = intake.Hold{Budget: &c.Memory.Replies, Tenant: c.info.tenant}
	if e.keyed {
		if c.id.Key, err = keyOf(c.r); err != nil {
			return err
		}
	}
	if c.params, err = parseParams(c.r.URL.RawQuery, e.params); err != nil {
		return err
	}
	c.id.Scope = c.params["scope"]
	if err := onced.CheckScope(c.id.Scope); err != nil {
		return err
	}
	if e.keyed {
		c.info.id = c.id
	}
	if slices.Contains(e.params, "cursor") { // The size of a page is not known before it is in memory.
		if err := c.sent.Await(c.r.Context(), intake.Patience, pageBytes); err != nil {
			return err
		}
	}
	return e.serve(c)
}

// pageBytes is about the memory that a long page of a list needs.
const pageBytes = 2 << 20

// splitKeyPath returns the encoded key in an encoded path, and what follows it.
func splitKeyPath(path string) (key, suffix string) {
	path = strings.TrimPrefix(path, "/v1/keys/")
	if i := strings.IndexByte(path, '/'); i >= 0 {
		return path[:i], path[i:]
	}
	return path, ""
}

func keyOf(r *http.Request) (onced.Key, error) {
	encoded, _ := splitKeyPath(r.URL.EscapedPath())
	decoded, err := url.PathUnescape(encoded)
	if err != nil {
		return "", onced.Problemf(onced.CodeKeyInvalid, "the key %.60q in the path is not percent-encoded correctly", encoded)
	}
	return onced.KeyFromPath(decoded)
}

// context returns the context for calling the Keeper. If detached is set, the call continues when the
// client disconnects.
func (c *call) context(wait time.Duration, detached bool) (context.Context, context.CancelFunc) {
	ctx := c.r.Context()
	if detached {
		ctx = context.WithoutCancel(ctx)
	}
	return context.WithTimeout(ctx, c.RequestTimeout+wait)
}

// operatorContext returns the context for an operator's change, which continues when the client disconnects. unfenced means
// that the change removes or releases a key without a token. After a pause, such a change ends with its client, because the
// key may belong to a later attempt by now.
func (c *call) operatorContext(unfenced bool) (context.Context, context.CancelFunc) {
	ctx, cancel := c.context(0, true)
	if paused, ok := ctx.Value(pauseKey{}).(intake.PauseDetector); ok && unfenced {
		context.AfterFunc(c.r.Context(), func() {
			if paused(c.arrived) {
				cancel()
			}
		})
	}
	return ctx, cancel
}

// reply sends a JSON response. outcome is for metrics and logs.
func (c *call) reply(status int, outcome string, body []byte) {
	c.info.outcome = outcome
	if len(body) <= intake.Small {
		sendJSON(c.w, status, body)
		return
	}
	c.received.Release()
	c.sent.Set(len(body))
	startJSON(c.w, status, len(body))
	// An error means that the client is gone.
	_ = c.sent.Write(c.w, body, http.NewResponseController(c.info.ResponseWriter).SetWriteDeadline)
}

func (c *call) replyNoContent() {
	c.info.outcome = "ok"
	c.w.Header().Set("Cache-Control", "no-store")
	c.w.WriteHeader(http.StatusNoContent)
}

// Responses share these header values, so they must never be changed in place.
var jsonType, noStore, noSniff = []string{"application/json"}, []string{"no-store"}, []string{"nosniff"}

func sendJSON(w http.ResponseWriter, status int, body []byte) {
	startJSON(w, status, len(body))
	_, _ = w.Write(body) // an error means that the client is gone
}

func startJSON(w http.ResponseWriter, status, length int) {
	h := w.Header()
	if h["Content-Type"] == nil {
		h["Content-Type"] = jsonType
	}
	h["Cache-Control"], h["Content-Length"] = noStore, []string{strconv.Itoa(length)}
	w.WriteHeader(status)
}

// fail sends an error response.
func (c *call) fail(err error) {
	p := problemOf(err)
	c.info.outcome = string(p.Code)
	if p.Code == onced.CodeUnauthenticated {
		c.w.Header().Set("WWW-Authenticate", "Bearer")
	}
	wire.WriteProblem(c.w, p, 0)
}

// problemOf returns err as a problem. CodeUnavailable always has a RetryAfter.
func problemOf(err error) *onced.Problem {
	p := *onced.AsProblem(err)
	if p.Code == onced.CodeUnavailable && p.RetryAfter <= 0 {
		p.RetryAfter = time.Second
	}
	return &p
}

// notFound responds to an unknown path. The code is not CodeKeyNotFound, so that a client cannot mistake
// a wrong path for a missing record.
func notFound(w http.ResponseWriter, r *http.Request) {
	path := r.URL.EscapedPath()
	p := onced.Problemf(onced.CodeInvalidRequest, "the path %.200q does not exist", path)
	if strings.HasPrefix(path, "/v1/keys/") {
		p.Detail += "; expected /v1/keys/{key}, or /v1/keys/{key}/ followed by reserve, complete, release, renew, resolve, or history; encode a / in the key as %2F"
	}
	infoOf(w).outcome = "not_found"
	wire.WriteProblem(w, p, http.StatusNotFound)
}

func methodNotAllowed(w http.ResponseWriter, r *http.Request, allowed []string) {
	if slices.Contains(allowed, http.MethodGet) {
		allowed = append(allowed, http.MethodHead)
	}
	slices.Sort(allowed)
	allow := strings.Join(allowed, ", ")
	w.Header().Set("Allow", allow)
	infoOf(w).outcome = "method_not_allowed"
	p := onced.Problemf(onced.CodeInvalidRequest, "the method %.20q is not allowed for %.200q; expected %s", r.Method, r.URL.EscapedPath(), allow)
	wire.WriteProblem(w, p, http.StatusMethodNotAllowed)
}
