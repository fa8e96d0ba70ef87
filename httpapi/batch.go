package httpapi

import (
	"context"
	"encoding/json/jsontext"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
)

const (
	maxBatchBytes = 8 << 20
	// maxBatchReplays limits the total size of the stored responses that a batch returns, in bytes.
	// Operations beyond the limit fail and can be repeated individually.
	maxBatchReplays = 64 << 20
	// maxBatchKeys limits the keys of all batches that a node processes at the same time.
	maxBatchKeys = 8192
)

// batchLimits limits the resources of all batches. Keys with only reserves have a limit of their
// own, so that they never delay a holder's call (spec §3.8).
type batchLimits struct {
	holders, reserves chan struct{}
	replays           int64
}

func newBatchLimits(keys int, replays int64) batchLimits {
	return batchLimits{holders: make(chan struct{}, keys), reserves: make(chan struct{}, keys), replays: replays}
}

// batch is a batch call in progress. Operations on the same key run in order. Different keys run
// concurrently, so that they share log entries.
type batch struct {
	*call
	operations     []wire.Operation
	results        []jsontext.Value // in the order of the operations
	reserveContext context.Context  // ends when the client disconnects
	holderContext  context.Context  // continues when the client disconnects
	replays        atomic.Int64     // the size of the stored responses
}

func (c *call) batch() error {
	c.received.Budget = &c.Memory.Results
	data, err := c.limitedBody("batch", maxBatchBytes)
	if err != nil {
		return err
	}
	operations, err := decodeInTurn(c, wire.DecodeBatch, data, c.id.Tenant)
	if err != nil {
		return err
	}
	c.authorizeTenants(operations)
	b := &batch{call: c, operations: operations, results: make([]jsontext.Value, len(operations))}
	var cancel context.CancelFunc
	b.reserveContext, cancel = c.context(0, false)
	defer cancel()
	b.holderContext, cancel = c.context(0, true)
	defer cancel()
	b.run()
	c.reply(http.StatusOK, "ok", wire.EncodeResults(b.results))
	return nil
}

func (b *batch) run() {
	holders, reserves := b.groupByKey()
	var running sync.WaitGroup
	b.start(b.holderContext, b.limits.holders, holders, &running)
	b.start(b.reserveContext, b.limits.reserves, reserves, &running)
	running.Wait()
}

// groupByKey returns the indexes of the operations on each key. reserves contains the keys with
// only reserves, and holders all others. Invalid operations fail immediately.
func (b *batch) groupByKey() (holders, reserves [][]int) {
	type group struct {
		indexes   []int
		hasHolder bool
	}
	groups, positions := make([]group, 0, len(b.operations)), make(map[onced.ID]int, len(b.operations))
	for i, operation := range b.operations {
		if operation.Err != nil {
			b.fail(i, "", operation.Err)
			continue
		}
		name, id := describeRequest(operation.Request)
		position, known := positions[id]
		if !known {
			position, groups = len(groups), append(groups, group{})
			positions[id] = position
		}
		g := &groups[position]
		g.indexes, g.hasHolder = append(g.indexes, i), g.hasHolder || name != "reserve"
	}
	for _, g := range groups {
		if g.hasHolder {
			holders = append(holders, g.indexes)
		} else {
			reserves = append(reserves, g.indexes)
		}
	}
	return holders, reserves
}

// start runs each group in a goroutine as soon as the limit allows it. Groups that cannot start before ctx ends fail.
func (b *batch) start(ctx context.Context, limit chan struct{}, groups [][]int, running *sync.WaitGroup) {
	workers := workersOf(b.r)
	for _, group := range groups {
		if !acquire(ctx, limit) {
			for _, i := range group {
				name, _ := describeRequest(b.operations[i].Request)
				b.fail(i, name, onced.Problemf(onced.CodeUnavailable, "this node has too many batch operations in progress; nothing was changed"))
			}
			continue
		}
		running.Add(1)
		workers.start(func() {
			defer running.Done()
			defer func() { <-limit }()
			for _, i := range group {
				b.runOperation(i)
			}
		})
	}
}

// acquire takes a slot from limit. It returns false if ctx ends first.
func acquire(ctx context.Context, limit chan struct{}) bool {
	select {
	case limit <- struct{}{}:
	case <-ctx.Done():
		return false
	}
	if ctx.Err() != nil { // If both cases were ready, select chose one at random.
		<-limit
		return false
	}
	return true
}

func (b *batch) runOperation(i int) {
	request := b.operations[i].Request
	name, id := describeRequest(request)
	defer func() {
		if reason := recover(); reason != nil {
			b.logPanic(b.info, b.r, reason, slog.String("op", name), slog.String("op_key_digest", id.Digest()))
			b.fail(i, name, b.info.internalError())
		}
	}()
	status, outcome, body, err := b.serve(request)
	if err != nil {
		b.fail(i, name, err)
		return
	}
	b.results[i] = wire.WithStatus(status, body)
	b.count(name, outcome)
}

// serve processes an operation in the same way as an individual call.
func (b *batch) serve(request any) (status int, outcome string, body []byte, err error) {
	status, outcome = http.StatusOK, "ok"
	switch r := request.(type) {
	case onced.ReserveRequest:
		var result onced.ReserveResult
		if result, err = b.reserve(r); err != nil {
			break
		}
		status, outcome = reserveStatus(result)
		body = wire.EncodeReserveResult(result, b.replayForm(wire.Base64Body))
		if result.Replayed && b.replays.Add(int64(len(body))) > b.limits.replays {
			err = onced.Problemf(onced.CodeUnavailable, "the stored responses in this batch exceed %d bytes; reserve this key in another call", b.limits.replays)
		} else {
			b.auditRead("reserve", r.ID, result.Record)
		}
	case onced.CompleteRequest:
		if err = b.checkResponse(r.Response); err != nil {
			break
		}
		var record onced.Record
		record, err = b.Keeper.Complete(b.holderContext, r)
		b.warnOfLostResult(record, r.Response)
		record.Response = nil
		body = wire.EncodeRecord(record)
	case onced.ReleaseRequest:
		err = b.Keeper.Release(b.holderContext, r)
		body = wire.EncodeReleaseResult(r.Key)
	case onced.RenewRequest:
		var record onced.Record
		record, err = b.Keeper.Renew(b.holderContext, r)
		body = wire.EncodeRenewResult(record)
	}
	return status, outcome, body, err
}

// reserve is reserveKey with the memory for a replay. It does not wait for that, because the other operations would
// too.
func (b *batch) reserve(r onced.ReserveRequest) (onced.ReserveResult, error) {
	expected := b.Memory.Replies.Expected(r.ID)
	if expected > 0 && !b.sent.TryAdd(expected) {
		return onced.ReserveResult{}, intake.ErrNoMemory
	}
	result, err := b.reserveKey(b.reserveContext, r)
	size := replySize(result.Record.Response)
	b.Memory.Replies.Expect(r.ID, size)
	// Tiny replays must not depend on the large ones of their batch.
	if more := int64(size) - expected; more > intake.Small/4 && !b.sent.TryAdd(more) {
		return onced.ReserveResult{}, intake.ErrNoMemory
	}
	return result, err
}

// describeRequest returns the name of the call for a request, and its key.
func describeRequest(request any) (name string, id onced.ID) {
	switch r := request.(type) {
	case onced.ReserveRequest:
		return "reserve", r.ID
	case onced.CompleteRequest:
		return "complete", r.ID
	case onced.ReleaseRequest:
		return "release", r.ID
	case onced.RenewRequest:
		return "renew", r.ID
	}
	panic("httpapi: unexpected request in a batch")
}

// fail sets the result of an operation to an error. name is "" if the operation is invalid.
func (b *batch) fail(i int, name string, err error) {
	b.auditRefusal(err)
	p := problemOf(err)
	b.results[i] = wire.EncodeProblem(p, wire.ProblemForm{})
	if name != "" {
		b.count(name, string(p.Code))
	}
}

func (b *batch) count(name, outcome string) {
	if b.Metrics != nil {
		b.Metrics.Operation(name, outcome)
	}
}

// authorizeTenants makes each operation fail whose tenant the caller could not name in the header of an individual call.
func (c *call) authorizeTenants(operations []wire.Operation) {
	var other *call // c with a header that can be changed
	var verdicts map[string]error
	for i, operation := range operations {
		if operation.Err != nil {
			continue
		}
		_, id := describeRequest(operation.Request)
		if id.Tenant == c.id.Tenant {
			continue
		}
		if other == nil {
			other, verdicts = &call{api: c.api, r: c.r.Clone(c.r.Context())}, map[string]error{}
		}
		err, known := verdicts[id.Tenant]
		if !known {
			other.r.Header.Set(TenantHeader, id.Tenant)
			var caller Caller
			caller, err = other.authenticate(endpoint{right: tokens.MayUseKeys})
			// The operation runs with the roles of the batch. A custom Authenticator can choose others, or another tenant.
			if err == nil && (caller.Tenant != c.fullTenant(id.Tenant) || caller.Roles != c.caller.Roles) {
				err = onced.Problemf(onced.CodeInvalidRequest, "the credentials allow the tenant %s only in the %s header", id.Tenant, TenantHeader)
			}
			verdicts[id.Tenant] = err
		}
		if err != nil {
			operations[i] = wire.Operation{Err: err}
		}
	}
}

// workerIdleTime is how long a goroutine waits for its next function, at least. It ends before twice that time.
const workerIdleTime = 100 * time.Millisecond

// workers runs functions on goroutines that it reuses. A new goroutine starts with a small stack, and growing it for
// an operation of a batch costs more than decoding and encoding that operation. The zero value is ready for use.
type workers struct {
	mu       sync.Mutex
	idle     []chan func() // the most recently used one is last
	unneeded int           // how many at the start of idle have not been used since the last sweep
	sweeping bool          // a sweep is scheduled
}

type workersKey struct{}

// workersOf returns the workers of the server of a request. It returns nil if NewServer has not created the server, so
// that a handler on its own leaves no goroutines behind.
func workersOf(r *http.Request) *workers {
	w, _ := r.Context().Value(workersKey{}).(*workers)
	return w
}

// start runs f concurrently, on a new goroutine if w is nil. It never waits for another function.
func (w *workers) start(f func()) {
	if w == nil {
		go f()
		return
	}
	w.mu.Lock()
	last := len(w.idle) - 1
	if last < 0 {
		w.mu.Unlock()
		go w.work(f)
		return
	}
	next := w.idle[last]
	w.idle, w.unneeded = w.idle[:last], min(w.unneeded, last)
	w.mu.Unlock()
	next <- f
}

func (w *workers) work(f func()) {
	next := make(chan func(), 1)
	for ; f != nil; f = <-next {
		f()
		w.mu.Lock()
		w.idle = append(w.idle, next)
		w.scheduleSweep()
		w.mu.Unlock()
	}
}

// scheduleSweep requires w.mu.
func (w *workers) scheduleSweep() {
	if !w.sweeping && len(w.idle) > 0 {
		w.sweeping, w.unneeded = true, len(w.idle)
		time.AfterFunc(workerIdleTime, w.sweep)
	}
}

// sweep ends the goroutines that have been idle since it was scheduled.
func (w *workers) sweep() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, next := range w.idle[:w.unneeded] {
		close(next)
	}
	w.idle, w.unneeded, w.sweeping = slices.Delete(w.idle, 0, w.unneeded), 0, false
	w.scheduleSweep()
}
