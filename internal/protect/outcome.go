package protect

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
)

// Outcome is how an operation ended.
type Outcome uint8

const (
	Unknown     Outcome = iota // it may have happened
	Executed                   // it happened
	NotExecuted                // it did not happen, and never will
)

// OutcomeHeader is the response header in which a service reports how the attempt ended: "executed",
// "declined", "not-executed", or "unknown". It overrides the status (docs/gateway.md#outcomes).
const OutcomeHeader = onced.OutcomeHeader

// ReportedOutcome returns the outcome that a service reports in OutcomeHeader, and whether it reports
// one. Several lines and unrecognized values mean Unknown. A decline is Executed, because its response is the result.
func ReportedOutcome(h http.Header) (outcome Outcome, reported bool) {
	lines := h[OutcomeHeader]
	if len(lines) == 1 {
		switch lines[0] {
		case onced.OutcomeExecuted, onced.OutcomeDeclined:
			return Executed, true
		case "not-executed":
			return NotExecuted, true
		}
	}
	return Unknown, len(lines) > 0
}

// ReportedMark returns onced.OutcomeExecuted or onced.OutcomeDeclined if a service reports that in h, and otherwise "".
// Guards need the mark where the status does not tell whether the operation had an effect.
func ReportedMark(h http.Header) string {
	if outcome, _ := ReportedOutcome(h); outcome != Executed {
		return ""
	}
	return h.Get(OutcomeHeader)
}

// Misleads reports whether clients would mistake a response for the final result, although the operation may have
// happened. They must receive an outcome_unknown problem instead. earlier means that an earlier attempt may have
// happened.
func Misleads(status int, outcome Outcome, earlier bool) bool {
	return status < 500 && outcome == Unknown || status >= 400 && status < 500 && outcome == NotExecuted && earlier
}

// BrokenBody returns the problem for a request body that did not arrive. The client must send the request again, because an
// earlier one with the same key may have been executed.
func BrokenBody(format string, args ...any) error {
	p := onced.Problemf(onced.CodeInvalidRequest, format, args...)
	p.Retry, p.RetryAfter = onced.RetrySameKey, time.Second
	return p
}

// UnknownReason explains a response after which the outcome is unknown. sender names the service that responded.
func UnknownReason(sender string, status int, h http.Header) string {
	reason := fmt.Sprintf("%s responded with status %d", sender, status)
	if lines := h[OutcomeHeader]; len(lines) > 0 {
		reason += " and " + OutcomeHeader + ": " + strings.Join(lines, ", ")
	}
	return reason
}

// Rejections are the statuses that servers send when they reject a request before processing it. They
// mean NotExecuted, so they release the key, both in the middleware and in the gateway's default contract.
// The slice must not be modified.
var Rejections = []int{
	http.StatusUnauthorized, http.StatusMisdirectedRequest, http.StatusTooEarly, http.StatusTooManyRequests,
}

// StatusOutcome returns the outcome that an HTTP status implies if the service does not report one.
//
// Only two kinds of statuses mean NotExecuted: Rejections, and redirects that ask the client to repeat
// the request at another URL. 408 and 5xx mean Unknown, because a proxy can send them while the service
// behind it is still working (docs/gateway.md#outcomes).
func StatusOutcome(status int) Outcome {
	switch {
	case IsRedirect(status), slices.Contains(Rejections, status):
		return NotExecuted
	case status < 200 || status > 499 || status == http.StatusRequestTimeout:
		return Unknown
	}
	return Executed
}
