// Package clienttest provides a client for unit tests, which needs no node.
package clienttest

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client/internal/manual"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// defaultTenant is the tenant of calls that name none.
const defaultTenant = "default"

// MemoryClient keeps its keys in memory. Pass it to the functions of package client instead of a client.Client. It runs the
// state machine of a node, so it makes the same decisions, but a test never has to wait: leases do not expire, "not found"
// and "unpaid" count at once, and nothing runs in the background. It is safe for concurrent use.
type MemoryClient struct {
	operations
	table   *fsmtest.Keeper
	skipped atomic.Int64 // how far the table's clock is ahead, in nanoseconds

	mu     sync.Mutex
	staged map[stage]bool
	// These are the keys whose lookup is running, and those whose lookup has just settled nothing. The table's times
	// cannot say so, because the calls for other keys move its clock.
	asked, unsettled sync.Map
}

// operations keeps the embedded field unexported.
type operations = manual.Operations

var (
	_ onced.Keeper  = (*MemoryClient)(nil)
	_ onced.Lookups = (*MemoryClient)(nil)
	_ onced.Guards  = (*MemoryClient)(nil)
)

// NewMemoryClient returns a MemoryClient without keys. It needs no cleanup.
func NewMemoryClient() *MemoryClient {
	m := &MemoryClient{staged: map[stage]bool{}}
	m.table = fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now().Add(time.Duration(m.skipped.Load()))) })
	return m
}

// Stage says which operation or step StageUnknown applies to.
type Stage struct {
	Account string // as in the option Account
	Scope   string
	Step    string // "" = the operation itself
}

type stage struct {
	onced.ID
	step string
}

// StageUnknown makes the next request with a key find an unknown outcome, as after a crash. The content of the request
// does not matter.
func (m *MemoryClient) StageUnknown(key string, s Stage) {
	id := onced.ID{Tenant: defaultTenant, Scope: s.Scope, Key: onced.Key(key)}
	if s.Account != "" {
		id.Tenant = onced.TenantOf(s.Account)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.staged[stageOf(id, s.Step)] = true
}

// stageOf ignores what the middleware adds to the scope of the keys from a function.
func stageOf(id onced.ID, step string) stage {
	id.Scope = strings.TrimSuffix(strings.TrimSuffix(id.Scope, "key:function"), " ")
	return stage{id, step}
}

// crash leaves an attempt of r with an unknown outcome, if that is staged.
func (m *MemoryClient) crash(ctx context.Context, r onced.ReserveRequest) {
	s := stageOf(r.ID, "")
	if r.Step != nil {
		s = stageOf(onced.ID{Tenant: r.Tenant, Scope: r.Step.Scope, Key: r.Step.Key}, r.Step.Name)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.staged[s] || r.Operation != nil && r.Operation.Resume != 0 {
		return
	}
	delete(m.staged, s)
	r.Owner, r.Wait = "", 0
	r.ObserveGuards = r.ObserveGuards || r.Pays != nil && r.Operation == nil && r.Step == nil // The staged attempt needs no lookup of its order.

	_ = m.table.Forget(ctx, onced.ForgetRequest{ID: r.ID, Force: true}) // Usually, there is no record.
	granted, err := m.table.Reserve(ctx, r)
	if q := granted.Question; q != nil && q.Order { // A named operation cannot observe its guards.
		r.Pays = new(*r.Pays)
		r.Pays.Answer = onced.OrderAnswer{Token: q.Token, Status: onced.OrderUnpaid}
		granted, err = m.table.Reserve(ctx, r)
	}
	if err == nil { // Otherwise, the caller gets the same error.
		_, _ = m.Complete(ctx, onced.CompleteRequest{ID: r.ID, Token: granted.Record.Token, Unknown: true, Reason: "staged by a test"})
	}
}

// Reserve implements onced.Keeper.
func (m *MemoryClient) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	r.ID = withTenant(r.ID)
	if _, err := onced.KeyFromPath(string(r.Key)); err != nil {
		return onced.ReserveResult{}, err
	}
	if err := cmp.Or(r.WithDefaults().Validate(), stored.CheckGuards(r.Subject), stored.CheckOrder(r.Pays)); err != nil {
		return onced.ReserveResult{}, err
	}
	r.Lease, r.Timeout = onced.MaxLease, min(r.Timeout, time.Millisecond)
	m.crash(ctx, r)
	if r.Operation != nil && len(m.resumable(ctx)) > 0 {
		r.Wait = 0 // It could wait for an operation that nothing resumes meanwhile.
	}
	if rec, _ := m.table.Get(ctx, onced.GetRequest{ID: r.ID}); r.Lookup == nil || rec.State != onced.StateUnknown {
		return m.table.Reserve(ctx, r)
	}
	if _, ok := m.unsettled.LoadAndDelete(r.ID); ok {
		if r.Lookup = nil; r.Pays != nil { // The lookup by key still comes before that of the order.
			r.Pays = new(*r.Pays)
			r.Pays.Probes = true
		}
	} else if _, running := m.asked.Load(r.ID); running {
		return onced.ReserveResult{}, onced.Problemf(onced.CodeRequestInProgress, "the operation is being looked up")
	}
	m.skipped.Add(int64(time.Second)) // The attempt can no longer be running, and the pause after a lookup is over.
	granted, err := m.table.Reserve(ctx, r)
	if granted.Question != nil && !granted.Question.Order {
		m.asked.Store(r.ID, true)
	}
	return granted, err
}

// withTenant fills in the default tenant.
func withTenant(id onced.ID) onced.ID {
	id.Tenant = cmp.Or(id.Tenant, defaultTenant)
	return id
}

// Complete implements onced.Keeper.
func (m *MemoryClient) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	r.ID = withTenant(r.ID)
	record, err := m.table.Complete(ctx, r)
	if record.State == onced.StateUnknown && record.Subject.HasOrder() { // The next lookup of the order must count.
		m.skipped.Add(int64(protect.MayRunUntil(record).Sub(record.ReportedUnknownAt)))
	}
	return record, err
}

// Release implements onced.Keeper.
func (m *MemoryClient) Release(ctx context.Context, r onced.ReleaseRequest) error {
	r.ID = withTenant(r.ID)
	return m.table.Release(ctx, r)
}

// Renew implements onced.Keeper.
func (m *MemoryClient) Renew(ctx context.Context, r onced.RenewRequest) (onced.Record, error) {
	r.ID, r.Lease = withTenant(r.ID), onced.MaxLease
	return m.table.Renew(ctx, r)
}

// Resolve implements onced.Keeper.
func (m *MemoryClient) Resolve(ctx context.Context, r onced.ResolveRequest) (onced.Record, error) {
	r.ID = withTenant(r.ID)
	return m.table.Resolve(ctx, r)
}

// Forget implements onced.Keeper.
func (m *MemoryClient) Forget(ctx context.Context, r onced.ForgetRequest) error {
	r.ID = withTenant(r.ID)
	return m.table.Forget(ctx, r)
}

// Allow implements onced.Guards.
func (m *MemoryClient) Allow(ctx context.Context, r onced.AllowRequest) (onced.Record, error) {
	r.ID = withTenant(r.ID)
	return m.table.Allow(ctx, r)
}

// Get implements onced.Keeper.
func (m *MemoryClient) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	r.ID = withTenant(r.ID)
	return m.table.Get(ctx, r)
}

// List implements onced.Keeper.
func (m *MemoryClient) List(ctx context.Context, r onced.ListRequest) (onced.ListResult, error) {
	r.Tenant = cmp.Or(r.Tenant, defaultTenant)
	return m.table.List(ctx, r)
}

// Answer implements onced.Lookups.
func (m *MemoryClient) Answer(ctx context.Context, r onced.AnswerRequest) (onced.Record, error) {
	r.ID = withTenant(r.ID)
	defer m.asked.Delete(r.ID)
	record, err := m.table.Answer(ctx, r)
	if record.State == onced.StateUnknown {
		m.unsettled.Store(r.ID, true)
	}
	return record, err
}

// Questions implements onced.Lookups. It returns no questions, and a negative PollAfter, which ends the polling.
func (m *MemoryClient) Questions(context.Context, onced.QuestionsRequest) (onced.QuestionsResult, error) {
	return onced.QuestionsResult{PollAfter: -1}, nil
}
