package onced

import "time"

// PendingProblem returns the error. stopped means that the operation waits for a person.
func PendingProblem(stopped bool) *Problem {
	if stopped {
		return &Problem{
			Code: CodePending, Retry: RetryStop,
			Detail: "The request is stored, and waits for a person. Do not send it again with a new key.",
		}
	}
	return &Problem{Code: CodePending, RetryAfter: time.Second, Detail: "The request is stored, and is being processed."}
}
