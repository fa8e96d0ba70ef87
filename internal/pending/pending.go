// Package pending creates the error for a named operation that has not ended. Nodes return it for a retry, and the Go client
// for a failed attempt.
package pending

import (
	"time"

	"github.com/onced/onced"
)

// Problem returns the error. stopped means that the operation waits for a person.
func Problem(stopped bool) *onced.Problem {
	if stopped {
		return &onced.Problem{
			Code: onced.CodePending, Retry: onced.RetryStop,
			Detail: "The request is stored, and waits for a person. Do not send it again with a new key.",
		}
	}
	return &onced.Problem{Code: onced.CodePending, RetryAfter: time.Second, Detail: "The request is stored, and is being processed."}
}
