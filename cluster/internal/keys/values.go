package keys

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"
	"sync"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/redistable"
)

var _ redistable.Values = (*Calls)(nil)

// WriteValues implements redistable.Values.
// If it refuses a new key, it applies none of the writes.
func (k *Calls) WriteValues(ctx context.Context, r redistable.WriteValuesRequest) ([]redistable.ValueResult, error) {
	return k.writeValues(ctx, r, nil)
}

// writeValues is like WriteValues. decision is nil unless an operator requests the write.
func (k *Calls) writeValues(ctx context.Context, r redistable.WriteValuesRequest, decision *command.Decision) ([]redistable.ValueResult, error) {
	if err := r.Validate(); err != nil {
		return nil, err
	}
	lanes := k.lanes
	if slices.ContainsFunc(r.Writes, func(w redistable.ValueWrite) bool { return w.ReturnOld }) {
		lanes = k.largeLanes
	}
	lane := lanes.take()
	defer lanes.put(lane)
	lane.sequence++
	c := fsm.WriteValuesCommand(r, lane.session, lane.number, lane.sequence)
	c.Decision = decision
	locks := k.newLocks(r)
	result, unknown, err := k.admit(ctx, func() *command.Command { return c }, propose.CallerOwner, len(locks) > 0)
	if err != nil && onced.AsProblem(err).Refused != "" {
		return nil, intake.RefusedLocks{Problem: onced.AsProblem(err), Keys: locks}
	}
	if unknown {
		return nil, onced.Problemf(onced.CodeOutcomeUnknown, "%v", err)
	}
	if err != nil {
		return nil, err
	}
	results, err := fsm.ValueResults(result, len(r.Writes))
	if err != nil {
		return nil, onced.Problemf(onced.CodeOutcomeUnknown, "%v", err)
	}
	if slices.ContainsFunc(results, func(r redistable.ValueResult) bool { return r.Erased && r.Applied }) {
		return nil, onced.Problemf(onced.CodeOutcomeUnknown, "the write was repeated, and an erasure had removed its result in the meantime")
	}
	return results, nil
}

// ReadValues implements redistable.Values.
func (k *Calls) ReadValues(ctx context.Context, r redistable.ReadValuesRequest) (redistable.ReadValuesResult, error) {
	if err := r.Validate(); err != nil {
		return redistable.ReadValuesResult{}, err
	}
	ctx, cancel := k.node.WithRequestTimeout(ctx)
	defer cancel()
	for {
		now, err := k.node.WaitForLeaderIndex(ctx)
		if err != nil {
			return redistable.ReadValuesResult{}, Unavailable(fmt.Errorf("reading: %w", err))
		}
		result, err := k.table.ReadValues(r)
		if onced.CodeOf(err) == onced.CodeInvalidRequest {
			return redistable.ReadValuesResult{}, onced.AsProblem(err)
		}
		if err != nil {
			k.node.Fail(err)
			return redistable.ReadValuesResult{}, Unavailable(err)
		}
		if !anyExpired(result.Values, now) {
			result.Now = max(result.Now, now)
			return result, nil
		}
		// The table's clock stands still between two entries. A value that has expired since the last one must not
		// be returned. It must not be left out either, because the next leader's clock may be slightly behind.
		if _, err := k.submit(ctx, &command.Command{Kind: &command.Command_Tick{Tick: &command.Tick{}}}, propose.CallerOwner); err != nil {
			return redistable.ReadValuesResult{}, Unavailable(fmt.Errorf("reading: %w", err))
		}
	}
}

func anyExpired(values []*redistable.Value, now onced.Instant) bool {
	for _, v := range values {
		if v != nil && v.ExpiresAt != 0 && v.ExpiresAt <= now {
			return true
		}
	}
	return false
}

// lanes gives each request a lane that runs no other one. See fsm.Session.
type lanes struct {
	perSession int
	prefix     string // of the sessions' names; identifies this process

	mu    sync.Mutex
	count int
	idle  []*lane
}

type lane struct {
	session  string
	number   uint32 // in the session
	sequence uint64 // of the last request
}

func newLanes(perSession int) *lanes {
	return &lanes{perSession: perSession, prefix: rand.Text()}
}

// take returns the lane that was used last, or a new one. This keeps the number of lanes small.
func (l *lanes) take() *lane {
	l.mu.Lock()
	defer l.mu.Unlock()
	if last := len(l.idle) - 1; last >= 0 {
		taken := l.idle[last]
		l.idle = l.idle[:last]
		return taken
	}
	l.count++
	return &lane{session: l.prefix + strconv.Itoa(l.count/l.perSession), number: uint32(l.count % l.perSession)}
}

func (l *lanes) put(lane *lane) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.idle = append(l.idle, lane)
}
