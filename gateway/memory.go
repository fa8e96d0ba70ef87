package gateway

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/protect"
)

// budgets limit the memory of the requests in flight.
// A request that holds one budget waits only for one that is listed after it, which prevents deadlocks.
type budgets struct {
	bodies  intake.Budget // of requests, and the copies of event streams and observed bodies: max_body_memory
	delayed intake.Budget // the requests that a breaker delays, whose bodies also count in bodies
	arrived intake.Budget // the responses of running operations, as far as they have arrived
	results intake.Budget // the whole length of those that do not fit there, so that some can always finish
	replays intake.Budget // stored responses
	edited  intake.Budget // replays that were decoded or changed
	work    intake.Budget // decoding and comparing, which never wait for a client

	unprotected atomic.Int64 // the number of unprotected requests in flight
}

// checkSizes returns an error if a limit is too high for the memory of the process.
func (g *Gateway) checkSizes(c Config, settings *routes.Settings) error {
	if err := intake.CheckSize(settings.BodyMemory, 2, g.Memory); err != nil && c.MaxBodyMemory != "" {
		return fmt.Errorf("gateway: max_body_memory: %w", err)
	}
	for _, p := range settings.Policies {
		if err := intake.CheckSize(p.MaxRequest, intake.RequestFactor, g.Memory); err != nil {
			return fmt.Errorf("gateway: max_request of the route %q: %w", p.Match, err)
		}
		if err := intake.CheckSize(p.MaxResponse, intake.ResponseFactor, g.Memory); err != nil && g.InNode {
			return fmt.Errorf("gateway: max_response of the route %q: %w", p.Match, err)
		}
	}
	return nil
}

// limitMemory divides the memory of the process.
func (g *Gateway) limitMemory(cfg *activeConfig) {
	bodies, shared := cfg.BodyMemory, cfg.Account.Single()
	if cfg.source.MaxBodyMemory == "" && g.Memory > 0 {
		bodies = min(bodies, g.Memory/8)
	}
	g.bodies.SetLimit(bodies, shared)
	g.delayed.SetLimit(bodies/2, shared)
	g.replays.SetLimit(g.Memory/16, shared)
	g.edited.SetLimit(g.Memory/16, shared)
	g.work.SetLimit(g.Memory/16, true) // so that a large body counts whole
	responses := g.Memory / 16
	if g.InNode { // The table copies them too.
		responses /= 2
	}
	g.arrived.SetLimit(responses/2, shared)
	g.results.SetLimit(responses/2, shared)
}

// enterUnprotected counts an unprotected or observed request, or refuses it.
// If it returns true, the caller must call leaveUnprotected.
// Streams can last forever, so the limit keeps a quarter of the port's connections free for protected requests.
func (g *Gateway) enterUnprotected(w http.ResponseWriter, r *http.Request, cfg *activeConfig, match routes.Match) bool {
	limit := g.Memory / intake.ConnectionBytes * 3 / 4
	if g.unprotected.Add(1) <= limit || g.Memory == 0 {
		return true
	}
	g.leaveUnprotected()
	g.Meter.Overloaded("", "memory")
	if g.logLimit.due("", "unprotected requests") {
		g.Logger.Warn("gateway: refusing unprotected requests, because too many are open; give the gateway more memory",
			"limit", limit)
	}
	problem := onced.Problemf(onced.CodeUnavailable, "too many requests are open; nothing was started")
	g.refuse(w, r, cfg, match, retryAfter(problem, time.Second))
	return false
}

func (g *Gateway) leaveUnprotected() { g.unprotected.Add(-1) }

// holds are what an operation has in the budgets until it ends.
type holds struct{ body, arrived, result, replay intake.Hold }

func (o *operation) newHold(b *intake.Budget) intake.Hold {
	return intake.Hold{Budget: b, Tenant: o.id.Tenant}
}

// bodyHold returns the operation's hold in bodies. It moves its bytes if the operation has got another tenant.
func (o *operation) bodyHold() *intake.Hold {
	h := &o.holds.body
	if n := h.Bytes(); n == 0 || h.Tenant != o.id.Tenant {
		h.Release()
		*h = o.newHold(&o.g.bodies)
		h.Add(n)
	}
	return h
}

// replayHold returns an empty hold in replays, which lasts until the operation ends.
func (o *operation) replayHold() *intake.Hold {
	o.holds.replay.Release()
	o.holds.replay = o.newHold(&o.g.replays)
	return &o.holds.replay
}

// workFactor is how many times its size a body needs while it is decoded or compared.
const workFactor = 8

// awaitWork waits for the memory to compare n bytes that count in bodies. The caller must call done.
// The wait has no deadline, because such work does no I/O.
func (o *operation) awaitWork(n int64) (done func()) {
	if n <= intake.Small {
		return func() {}
	}
	h := o.newHold(&o.g.work)
	h.Take(workFactor * n)
	return h.Release
}

// decodedSize returns how large n bytes can become when they are decoded, up to limit.
func decodedSize(n int, codings string, limit int64) int64 {
	const gzipRatio = 1032 // at most
	switch codings {
	case "", "identity":
		return int64(n)
	case "gzip":
		return min(int64(n)*gzipRatio, limit)
	}
	return limit
}

// awaitResult waits for the memory for n bytes of the service's response. It cannot fail, because the response would
// be lost. Meanwhile, the service's connection is not read, and the lease is renewed. The route's timeout must be paused.
func (o *operation) awaitResult(n int64) {
	o.holds.result = o.newHold(&o.g.results)
	o.holds.result.Take(n)
}

// readResult reads the body of the service's response, but at most one byte more than max_response.
func (o *operation) readResult(resp *http.Response, source io.Reader, timeout *timeout) ([]byte, error) {
	length := o.policy.MaxResponse + 1
	source = io.LimitReader(source, length)
	if resp.ContentLength >= 0 {
		length = min(length, resp.ContentLength)
	}
	o.holds.arrived = o.newHold(&o.g.arrived)
	start, err := io.ReadAll(&countedResult{Reader: source, hold: &o.holds.arrived})
	if err != intake.ErrNoMemory {
		return start, err
	}

	timeout.pause()
	o.awaitResult(length)
	timeout.resume()
	// A growing buffer would take more than twice the length.
	body := bytes.NewBuffer(append(make([]byte, 0, length+bytes.MinRead), start...))
	o.holds.arrived.Release()
	_, err = body.ReadFrom(source)
	if 2*int64(body.Len()) < length {
		body = bytes.NewBuffer(bytes.Clone(body.Bytes()))
	}
	o.holds.result.Set(body.Cap())
	return body.Bytes(), err
}

// countedResult counts a response while it arrives, so that a slow one takes no more memory from others than it uses.
type countedResult struct {
	io.Reader
	hold *intake.Hold
	read int64
}

// Read implements io.Reader. It returns intake.ErrNoMemory with the first bytes that do not fit.
func (r *countedResult) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.read += int64(n)
	fits := r.read <= intake.Small || r.hold.TryAdd(r.read-r.hold.Bytes())
	if !fits && err == nil {
		err = intake.ErrNoMemory
	}
	return n, err
}

// releaseResult frees the memory of the service's response.
func (o *operation) releaseResult() {
	o.holds.arrived.Release()
	o.holds.result.Release()
}

// keepResultUntil counts the service's response until it is recorded, even if the operation ends first.
func (o *operation) keepResultUntil(recorded <-chan protect.Result) {
	arrived, result := o.holds.arrived, o.holds.result
	o.holds.arrived, o.holds.result = intake.Hold{}, intake.Hold{}
	go func() {
		<-recorded
		arrived.Release()
		result.Release()
	}()
}

// load is intake.Hold.Load for the operation's key, whose read can wait for the running operation.
func (o *operation) load[T any](read func() (T, int, error)) (T, error) {
	wait, leave := o.g.replays.Join(o.req.Context(), o.id, o.wait)
	defer leave()
	o.wait = wait
	return o.replayHold().Load(o.req.Context(), o.g.RequestTimeout, o.id, read)
}

// loadRecord calls read, and counts the response of its record. It calls read again if it had to wait for memory.
func (o *operation) loadRecord(read func() (onced.Record, error)) (onced.Record, error) {
	return o.load(func() (onced.Record, int, error) {
		rec, err := read()
		return rec, intake.ResponseSize(rec.Response), err
	})
}
