package redisapi

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/redistable"
)

// writeValues executes the writes of the batch. If the node refuses new keys, it takes their locks out, and executes the rest.
// Many requests can share a connection, and one whose result is not stored would run again.
func (c *conn) writeValues() ([]redistable.ValueResult, error) {
	r := redistable.WriteValuesRequest{Tenant: c.tenant, Scope: c.database, Writes: c.writes, MaxKeys: c.server.MaxKeys}
	results, err := c.submit(r)
	c.noteLocks()
	refused, ok := errors.AsType[intake.RefusedLocks](err)
	if !ok {
		return results, err
	}
	first := 0
	for i, command := range c.commands {
		if command.refusal == nil && refused.Covers(c.writes[first]) { // Such a command has only one write.
			c.commands[i] = batched{command: command.command, refusal: err}
		}
		first += command.count
	}
	if c.writes = slices.DeleteFunc(c.writes, refused.Covers); len(c.writes) == 0 {
		return nil, err
	}
	return c.writeValues()
}

// noteLocks remembers the locks that the batch has requested without an expiration. An EXPIRE usually follows, and if the
// client abandons that, only the value tells the lock from a retry's result.
func (c *conn) noteLocks() {
	const maxLocks, maxLockBytes = 256, 512
	if len(c.endlessLocks) >= maxLocks { // This client lets its keys live forever.
		clear(c.endlessLocks)
	}
	for _, w := range c.writes {
		delete(c.endlessLocks, w.Key)
		if setsForever(w) && w.If == redistable.IfAbsent && len(w.Key)+len(w.Data) <= maxLockBytes {
			c.endlessLocks[w.Key] = w.Data
		}
	}
}

func setsForever(w redistable.ValueWrite) bool {
	return w.Action == redistable.SetValue && w.Expiry == redistable.ExpiryTime{}
}

// submit executes writes, and leaves them to submitAbandoned if the client is gone after a pause.
func (c *conn) submit(r redistable.WriteValuesRequest) ([]redistable.ValueResult, error) {
	ctx, readAt := c.server.ctx, c.readAt
	if slices.ContainsFunc(r.Writes, func(w redistable.ValueWrite) bool { return safeguard(w) != 0 }) {
		if c.isGone(readAt) {
			return c.submitAbandoned(r)
		}
		// If a pause interrupts the call, the node must not repeat it with the next leader.
		var cancel func()
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		intake.PollPauses(ctx, func() {
			if c.isGone(readAt) {
				cancel()
			}
		})
	}
	results, err := c.server.Values.WriteValues(ctx, r)
	if err != nil && c.isGone(readAt) {
		return c.submitAbandoned(r)
	}
	return results, err
}

// submitAbandoned executes writes so that they remove no key, because a retry may have stored its result meanwhile.
//
// The other writes can be results, and the client cannot resend them. A leader that was paused fails them until it has found
// its successor, so they are repeated, even if their outcome is unknown.
func (c *conn) submitAbandoned(r redistable.WriteValuesRequest) ([]redistable.ValueResult, error) {
	if !c.muted {
		c.server.Logger.Warn("ignoring any deletes of a Redis client that hung up during a pause")
	}
	c.muted = true // A client that has only half-closed the connection would read that its keys are deleted.
	ofLocks := r
	ofLocks.Writes = nil
	for i, w := range r.Writes {
		condition := safeguard(w)
		setsEndlessValue := func(earlier redistable.ValueWrite) bool { return earlier.Key == w.Key && setsForever(earlier) }
		// A pipeline can set a value and then its first expiration, which IfLater would refuse.
		if condition == redistable.IfLater && slices.ContainsFunc(r.Writes[:i], setsEndlessValue) {
			condition = redistable.IfNeverExpires
		}
		r.Writes[i].If |= condition
		// The same goes for the lock of an earlier batch. Another connection may have given that an expiration, so try both.
		if lock, isLocked := c.endlessLocks[w.Key]; isLocked && condition == redistable.IfLater {
			w.If |= redistable.IfNeverExpires | redistable.IfEqual
			w.EqualKey = w.Key
			w.EqualData = lock
			ofLocks.Writes = append(ofLocks.Writes, w)
		}
	}
	if ofLocks.Writes != nil { // These come first, so that they cannot override a later command.
		_, _ = c.repeat(ofLocks) // The other writes can be results, so they are tried even after an error.
	}
	return c.repeat(r)
}

// repeat executes writes until they succeed or are refused, for up to abandonedTimeout.
func (c *conn) repeat(r redistable.WriteValuesRequest) ([]redistable.ValueResult, error) {
	ctx, cancel := context.WithTimeout(c.server.ctx, abandonedTimeout)
	defer cancel()
	for {
		results, err := c.server.Values.WriteValues(ctx, r)
		if err == nil || ctx.Err() != nil || onced.AsProblem(err).Refused != "" {
			return results, err
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// safeguard returns the condition that keeps a write from removing a value or shortening its life, or 0 if it needs none.
func safeguard(w redistable.ValueWrite) redistable.ValueConditions {
	expired := w.Expiry.At != 0 && w.Expiry.At.Time().Before(time.Now())
	switch {
	case w.If&(redistable.IfEqual|redistable.IfEqualOrAbsent) != 0: // The compared value is the caller's token.
		return 0
	case w.Action == redistable.DeleteValue, expired:
		return redistable.IfAbsent
	case w.Action == redistable.SetExpiry && w.Expiry.AfterMs != 0:
		return redistable.IfLater
	}
	return 0
}
