package fsm

import (
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
)

// This file implements spec §3.19, "Failures". A holder that passes on the error of its provider has not seen a payment.

// failureLevel is the feature level from which such a response is an unknown outcome.
const failureLevel = 11

// isFailedPayment reports whether a holder's response leaves it open whether the row has paid its order.
func (x reader) isFailedPayment(id onced.ID, row *Row, response *command.Response) (bool, error) {
	if !isFailure(response) || row.hasOwnOutcomes() || x.Meta().FeatureLevel() < failureLevel {
		return false, nil
	}
	step := row.extra().Step
	if step == nil {
		return row.subject().HasOrder(), nil
	}
	op, err := x.find(operationID(id, step))
	return op != nil && op.named() != nil && op.named().Payment == step.Name, err
}

// hasOwnOutcomes reports whether the holder is a gateway or onced's middleware. Their settings can make any status a result, and
// release 1.0.0 then stores it without a header.
func (r *Row) hasOwnOutcomes() bool {
	return r.Service != "" || r.Digest != "" || r.Request != "" && strings.HasPrefix(r.Fingerprint, "f1:")
}

// isFailure reports whether a response has the status 408 or a 5xx, and no header declares it a result.
func isFailure(response *command.Response) bool {
	if status := response.GetStatus(); status < 500 && status != 408 {
		return false
	}
	return !slices.ContainsFunc(statusAndMark(response).Headers, func(h onced.Header) bool {
		return strings.EqualFold(h.Name, onced.OutcomeHeader) && (h.Value == onced.OutcomeExecuted || h.Value == onced.OutcomeDeclined)
	})
}
