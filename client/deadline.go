package client

import (
	"context"
	"time"
)

// deadlineContext reads the clock whenever it is asked whether it has ended. When a frozen process wakes, a step can run
// before the timer of an ordinary context does, and would send its charge long after the timeout.
type deadlineContext struct {
	context.Context
	end    time.Time               // by the wall clock, because the monotonic one can stop while a machine is suspended
	cancel context.CancelCauseFunc // ends Context
}

// Done implements context.Context.
func (c deadlineContext) Done() <-chan struct{} {
	if !time.Now().Before(c.end) {
		c.cancel(context.DeadlineExceeded)
	}
	return c.Context.Done()
}

// Err implements context.Context.
func (c deadlineContext) Err() error {
	c.Done()
	if err := c.Context.Err(); err == nil || context.Cause(c.Context) != context.DeadlineExceeded {
		return err
	}
	return context.DeadlineExceeded
}
