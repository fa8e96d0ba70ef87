package server

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
)

// remoteKeeper is the remote cluster of a standalone gateway. It hides problems between the gateway and the cluster,
// such as a refused token, from the gateway's clients: they receive unavailable, and the log contains the reason.
type remoteKeeper struct {
	onced.Keeper
	log     *slog.Logger
	nextLog atomic.Int64 // Unix time in nanoseconds; limits the log to one line per second
}

// Reserve implements onced.Keeper.
func (k *remoteKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	result, err := k.Keeper.Reserve(ctx, r)
	return result, k.hide(ctx, err)
}

// Complete implements onced.Keeper.
func (k *remoteKeeper) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	record, err := k.Keeper.Complete(ctx, r)
	return record, k.hide(ctx, err)
}

// Release implements onced.Keeper.
func (k *remoteKeeper) Release(ctx context.Context, r onced.ReleaseRequest) error {
	return k.hide(ctx, k.Keeper.Release(ctx, r))
}

// Renew implements onced.Keeper.
func (k *remoteKeeper) Renew(ctx context.Context, r onced.RenewRequest) (onced.Record, error) {
	record, err := k.Keeper.Renew(ctx, r)
	return record, k.hide(ctx, err)
}

// Get implements onced.Keeper.
func (k *remoteKeeper) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	record, err := k.Keeper.Get(ctx, r)
	return record, k.hide(ctx, err)
}

// hide replaces errors of the connection to the cluster. Holders retry after unavailable, so a completed operation is
// still recorded once the token has been corrected. Errors about the key are returned unchanged.
func (k *remoteKeeper) hide(ctx context.Context, err error) error {
	switch onced.CodeOf(err) {
	case onced.CodeUnauthenticated, onced.CodeForbidden:
		k.logSometimes(slog.LevelError, credentialsRefused, err)
		return &onced.Problem{Code: onced.CodeUnavailable, Detail: "the cluster refuses this gateway's token", RetryAfter: time.Second}
	case onced.CodeUnavailable:
		if reason := onced.AsProblem(err).Refused; reason != "" {
			k.logSometimes(slog.LevelWarn, "new keys are refused", err)
			return intake.Refusal(reason, "the cluster cannot take this request at the moment")
		}
		if ctx.Err() != context.Canceled { // A renewal is canceled when its operation ends.
			k.logSometimes(slog.LevelWarn, "the cluster did not decide in time", err)
		}
		return &onced.Problem{Code: onced.CodeUnavailable, Detail: "the cluster did not decide in time", RetryAfter: onced.AsProblem(err).RetryAfter}
	}
	return err
}

func (k *remoteKeeper) logSometimes(level slog.Level, message string, err error) {
	now, next := time.Now().UnixNano(), k.nextLog.Load()
	if now >= next && k.nextLog.CompareAndSwap(next, now+int64(time.Second)) {
		k.log.Log(context.Background(), level, message, "error", err)
	}
}
