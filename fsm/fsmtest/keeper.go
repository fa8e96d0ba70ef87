package fsmtest

import (
	"context"
	"encoding/base64"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/stored"
)

// Keeper is a onced.Keeper and a redistable.Values in memory. It is safe for concurrent use and runs one call at a time.
type Keeper struct {
	now      func() onced.Instant
	requests atomic.Int64 // of WriteValues

	mu      sync.Mutex
	table   *Table
	index   uint64
	owners  int
	changed chan struct{} // closed and replaced after every write
	down    error
}

var (
	_ onced.Keeper      = (*Keeper)(nil)
	_ redistable.Values = (*Keeper)(nil)
	_ onced.Guards      = (*Keeper)(nil)
)

// NewKeeper returns an empty Keeper that uses now as the cluster's clock.
func NewKeeper(now func() onced.Instant) *Keeper {
	return &Keeper{now: now, table: NewTable(), changed: make(chan struct{})}
}

// SetDown makes every call fail with CodeUnavailable and the given detail, like a node without a
// majority. An empty detail ends this.
func (k *Keeper) SetDown(detail string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.down = nil
	if detail != "" {
		k.down = &onced.Problem{Code: onced.CodeUnavailable, Detail: detail, RetryAfter: time.Second}
	}
}

// apply runs one command. It also returns a channel that is closed after the next write.
func (k *Keeper) apply(ctx context.Context, c *command.Command) (fsm.Result, <-chan struct{}, error) {
	if err := ctx.Err(); err != nil {
		return fsm.Result{}, nil, onced.AsProblem(err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.down != nil {
		return fsm.Result{}, nil, k.down
	}
	k.index++
	results, err := fsm.Apply(k.table, k.index, &command.Entry{
		Version: fsm.Version, StampMs: int64(k.now()), Commands: []*command.Command{c},
	})
	if err != nil {
		return fsm.Result{}, nil, onced.AsProblem(err)
	}
	if !mustWait(results[0]) { // otherwise, waiting reserves would wake each other forever
		close(k.changed)
		k.changed = make(chan struct{})
	}
	return results[0], k.changed, nil
}

// Reserve implements onced.Keeper.
func (k *Keeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	r = r.WithDefaults()
	if err := r.Validate(); err != nil {
		return onced.ReserveResult{}, err
	}
	if r.Owner == "" {
		k.mu.Lock()
		k.owners++
		r.Owner = fmt.Sprintf("owner-%d%s", k.owners, r.OwnerSuffix)
		k.mu.Unlock()
	}
	deadline := k.now().Add(r.Wait)
	for {
		result, changed, err := k.apply(ctx, fsm.ReserveCommand(r))
		if err != nil {
			return onced.ReserveResult{}, err
		}
		left := deadline.Sub(k.now())
		if !mustWait(result) || left <= 0 {
			return fsm.ReserveResult(r.ID, result)
		}
		switch o := result.Outcome; {
		case o == fsm.OutcomeLookingUp:
		case o != fsm.OutcomeGuardUnknown && result.Row.LeaseUntil > result.Now:
			left = min(left, time.Duration(result.Row.LeaseUntil-result.Now)*time.Millisecond)
		default:
			left = min(left, time.Second)
		}
		wait(ctx, changed, left)
	}
}

// mustWait reports whether a reserve was refused because someone else is at work.
func mustWait(r fsm.Result) bool {
	return r.Outcome == fsm.OutcomeInProgress || r.Outcome == fsm.OutcomeLookingUp || r.Outcome == fsm.OutcomeGuardRunning ||
		r.Outcome == fsm.OutcomeGuardUnknown && fsm.ProblemOf(onced.ID{}, r).Advice() == onced.RetrySameKey
}

// wait returns when the table changes, or after d.
func wait(ctx context.Context, changed <-chan struct{}, d time.Duration) {
	timer := time.NewTimer(max(d, time.Millisecond))
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-changed:
	case <-timer.C:
	}
}

// Complete implements onced.Keeper.
func (k *Keeper) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	return k.write(ctx, r.ID, r.Validate(), fsm.CompleteCommand(r))
}

// Release implements onced.Keeper.
func (k *Keeper) Release(ctx context.Context, r onced.ReleaseRequest) error {
	_, err := k.write(ctx, r.ID, r.Validate(), fsm.ReleaseCommand(r))
	return err
}

// Renew implements onced.Keeper.
func (k *Keeper) Renew(ctx context.Context, r onced.RenewRequest) (onced.Record, error) {
	return k.write(ctx, r.ID, r.Validate(), fsm.RenewCommand(r))
}

// Resolve implements onced.Keeper.
func (k *Keeper) Resolve(ctx context.Context, r onced.ResolveRequest) (onced.Record, error) {
	if r.Token == 0 {
		r.Token = k.currentToken(r.ID)
	}
	return k.write(ctx, r.ID, r.Validate(), fsm.ResolveCommand(r))
}

// Forget implements onced.Keeper.
func (k *Keeper) Forget(ctx context.Context, r onced.ForgetRequest) error {
	_, err := k.write(ctx, r.ID, r.Validate(), fsm.ForgetCommand(r, k.currentToken(r.ID)))
	return err
}

// Allow implements onced.Guards.
func (k *Keeper) Allow(ctx context.Context, r onced.AllowRequest) (onced.Record, error) {
	if r.Token == 0 {
		r.Token = k.currentToken(r.ID)
	}
	return k.write(ctx, r.ID, r.Validate(), fsm.AllowCommand(r))
}

// Check implements admin.Checker.
func (k *Keeper) Check(ctx context.Context, r admin.CheckRequest) (onced.Record, error) {
	if r.Token == 0 {
		r.Token = k.currentToken(r.ID)
	}
	return k.write(ctx, r.ID, r.Validate(), fsm.CheckCommand(r))
}

// write applies c unless the request is invalid.
func (k *Keeper) write(ctx context.Context, id onced.ID, invalid error, c *command.Command) (onced.Record, error) {
	if invalid != nil {
		return onced.Record{}, invalid
	}
	result, _, err := k.apply(ctx, c)
	if err != nil {
		return onced.Record{}, err
	}
	return fsm.RecordResult(id, result)
}

func (k *Keeper) currentToken(id onced.ID) onced.Token {
	k.mu.Lock()
	defer k.mu.Unlock()
	if row := k.table.rows[id]; row != nil {
		return onced.Token(row.Token)
	}
	return 0
}

// Get implements onced.Keeper.
func (k *Keeper) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	deadline := k.now().Add(r.Wait)
	for {
		rec, changed, err := k.read(r.ID)
		left := deadline.Sub(k.now())
		if err != nil || rec.State != onced.StateInProgress || left <= 0 || ctx.Err() != nil {
			return rec, err
		}
		if lease := rec.LeaseExpiresAt.Sub(k.now()); lease > 0 {
			left = min(left, lease)
		}
		wait(ctx, changed, left)
	}
}

// read returns a record at the current time, without a write.
func (k *Keeper) read(id onced.ID) (onced.Record, <-chan struct{}, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.down != nil {
		return onced.Record{}, nil, k.down
	}
	meta := k.table.meta
	meta.Clock = max(int64(k.now()), meta.Clock)
	shown, _ := meta.Shown(id, k.table.rows[id], k.table.Row) // This table cannot fail.
	rec, err := fsm.RecordWithResponse(id, shown, meta.Clock)
	if err == nil && rec.State == onced.StateAbsent {
		err = onced.Problemf(onced.CodeKeyNotFound, "the key has no record")
	}
	return rec, k.changed, err
}

// List implements onced.Keeper.
func (k *Keeper) List(_ context.Context, r onced.ListRequest) (onced.ListResult, error) {
	after, err := base64.RawURLEncoding.DecodeString(r.Cursor)
	if err != nil {
		return onced.ListResult{}, onced.Problemf(onced.CodeInvalidRequest, "the cursor is invalid")
	}
	if err := r.ValidateLabel(); err != nil {
		return onced.ListResult{}, err
	}
	if r.Limit == 0 {
		r.Limit = onced.DefaultListLimit
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.down != nil {
		return onced.ListResult{}, k.down
	}
	var page onced.ListResult
	var last string // the position of the page's last record
	for _, id := range k.table.IDs() {
		position := id.Tenant + "\x00" + id.Scope + "\x00" + string(id.Key)
		if !r.AllTenants && id.Tenant != r.Tenant || !stored.InService(id.Tenant, r.OfService) || r.Cursor != "" && position <= string(after) ||
			!strings.HasPrefix(string(id.Key), r.Prefix) || r.Scope != nil && *r.Scope != id.Scope || r.Digest != "" && r.Digest != id.Digest() {
			continue
		}
		rec := fsm.RecordOf(id, k.table.rows[id], int64(k.now()))
		if rec.State == onced.StateAbsent || r.State != onced.StateAbsent && r.State != rec.State || r.Unfinished && !rec.Unfinished ||
			r.LabelValue != "" && !rec.Subject.HasLabel(r.Label, r.LabelValue) || r.Account != "" && !onced.IsTenantOf(id.Tenant, r.Account) {
			continue
		}
		if r.Unconfirmed && !rec.Unconfirmed {
			continue
		}
		if len(page.Records) == r.Limit {
			page.NextCursor = base64.RawURLEncoding.EncodeToString([]byte(last))
			break
		}
		page.Records = append(page.Records, rec)
		last = position
	}
	if r.LabelValue != "" {
		admin.MarkRepeats(page.Records, r.LabelValue)
	}
	return page, nil
}

// WriteValues implements redistable.Values.
func (k *Keeper) WriteValues(ctx context.Context, r redistable.WriteValuesRequest) ([]redistable.ValueResult, error) {
	if err := r.Validate(); err != nil {
		return nil, err
	}
	session := fmt.Sprint("request-", k.requests.Add(1))
	result, _, err := k.apply(ctx, fsm.WriteValuesCommand(r, session, 0, 1))
	if err != nil {
		return nil, err
	}
	return fsm.ValueResults(result, len(r.Writes))
}

// ReadValues implements redistable.Values.
func (k *Keeper) ReadValues(_ context.Context, r redistable.ReadValuesRequest) (redistable.ReadValuesResult, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.down != nil {
		return redistable.ReadValuesResult{}, k.down
	}
	now := max(int64(k.now()), k.table.meta.Clock)
	return fsm.ReadValues(k.table, r, now)
}

// Import is like admin.Transfer's.
func (k *Keeper) Import(ctx context.Context, r admin.ImportRequest) ([]admin.ImportOutcome, error) {
	if err := r.Validate(); err != nil {
		return nil, err
	}
	result, _, err := k.apply(ctx, fsm.ImportCommand(r))
	if err != nil {
		return nil, err
	}
	return fsm.ImportResult(result)
}
