package protect

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// CallWithin calls a lookup, but does not wait for it after the time limit of its question.
func CallWithin[T any](ctx context.Context, limit time.Duration, lookUp func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var response, none T
	done := make(chan error, 1)
	go func() {
		err := errors.New("the lookup called runtime.Goexit")
		defer func() {
			if cause := recover(); cause != nil {
				err = fmt.Errorf("the lookup panicked: %v", cause)
			}
			done <- err
		}()
		response, err = lookUp(ctx)
	}()
	select {
	case err := <-done:
		if ctx.Err() == nil { // A lookup that was interrupted may mistake that for "not found".
			return response, err
		}
	case <-ctx.Done():
	}
	return none, ctx.Err()
}
