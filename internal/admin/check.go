package admin

import (
	"context"

	"github.com/onced/onced"
)

// Checker lets an operator finish the list of unconfirmed orders.
type Checker interface {
	// Check takes a record off that list. It still blocks its order, for one more retention period. The call is safe to repeat
	// with the same Who and Reason.
	//
	// Problems: CodeKeyNotFound, CodeStaleToken if the record is not unconfirmed or has another token, and
	// CodeInvalidRequest below ServiceLevel.
	Check(ctx context.Context, r CheckRequest) (onced.Record, error)
}

// CheckRequest contains the arguments of Checker.Check, which are those of an allow.
type CheckRequest = onced.AllowRequest

// DecisionChecked is the action of a Decision that has marked an unconfirmed order as checked.
const DecisionChecked = "checked"
