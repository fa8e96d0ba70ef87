package reports

import (
	"context"

	"github.com/onced/onced"
)

// Reporter receives what gateways and middleware have counted, for onced status, the console, and the metrics.
type Reporter interface {
	// Report adds the counts to those of one node. It does not use the log, so a node forgets them when it restarts.
	Report(ctx context.Context, r Report) error
}

// Report contains counts since the sender's previous report. It is the body of POST /v1/reports.
type Report struct {
	Observed  []ObservedCount  `json:"observed,omitempty"`
	Unmatched []UnmatchedCount `json:"unmatched,omitempty"`
	// FailedReload is the name of a gateway without a node whose last reload has failed. The role client cannot set it.
	FailedReload string `json:"failed_reload,omitempty"`
	// Warnings must be repeated for as long as they apply.
	Warnings []Warning `json:"warnings,omitempty"`
}

// ObservedCount counts the requests of a route that only observes. A count of 0 only announces the route.
type ObservedCount struct {
	Route  string         `json:"route"`
	Result ObservedResult `json:"result"`
	Count  uint64         `json:"count"`
}

// ObservedResult is what would have happened to a request if its route had protected it.
type ObservedResult string

// The results of observed requests.
const (
	ObservedFirst      ObservedResult = "first"      // it was the first request with its key, which was recorded
	ObservedReplayed   ObservedResult = "replayed"   // a duplicate of a completed operation
	ObservedRunning    ObservedResult = "running"    // a duplicate of a running operation
	ObservedUnknown    ObservedResult = "unknown"    // a duplicate of an operation that may have happened
	ObservedRefused    ObservedResult = "refused"    // a conflict, an expired key, or no valid key or account
	ObservedGuarded    ObservedResult = "guarded"    // it had a new key, which was recorded, but a guard would have refused it
	ObservedUnrecorded ObservedResult = "unrecorded" // its key could not be recorded, so it is not protected after the switch
)

// UnmatchedCount counts write requests that had an idempotency key, but matched no route.
type UnmatchedCount struct {
	Request string `json:"request"` // the method and the path
	Count   uint64 `json:"count"`
}

// Limits of a Report.
const (
	MaxReportEntries   = 100       // in each list
	MaxReportNameBytes = 256       // of a route or a request
	MaxReportCount     = 1<<53 - 1 // the largest integer that all JSON parsers read exactly
)

// ObservedResults lists all results.
var ObservedResults = []ObservedResult{
	ObservedFirst, ObservedReplayed, ObservedRunning, ObservedUnknown, ObservedRefused, ObservedGuarded, ObservedUnrecorded,
}

// Reported contains the sums of the reports of the last 24 hours.
type Reported struct {
	Observed  []ObservedCount `json:"observed,omitempty"`  // by route and result
	Observing []string        `json:"observing,omitempty"` // the routes that were in a report of the last 30 seconds
	// Unmatched is sorted by count, highest first. Paths can name customers, so the API shows them only to the roles that
	// may see all tenants.
	Unmatched []UnmatchedCount `json:"unmatched,omitempty"`
	// FailedReloads contains each Report.FailedReload of the last 30 seconds.
	FailedReloads []string `json:"failed_reloads,omitempty"`
	// Warnings contains those of the last 30 seconds.
	Warnings []Warning `json:"warnings,omitempty"`
}

// Warning describes a way in which a service has less protection than its code asks for, a route that refuses new keys,
// or a certificate that callers may reject.
type Warning struct {
	Kind    string `json:"kind"`    // pattern, transaction, hook, result, breaker, issuer, token, or node_certificate; later clients can send others
	Subject string `json:"subject"` // the pattern, the function, the framework, the step, the route, the node, the token, or the gateway
}

// HintWarning is the prefix of hints that warn that an operation can run twice.
const HintWarning = "warning: "

// ResultOf returns the result of an observed request whose reserve has failed with err.
func ResultOf(err error) ObservedResult {
	switch onced.CodeOf(err) {
	case onced.CodeRequestInProgress:
		return ObservedRunning
	case onced.CodeOutcomeUnknown:
		return ObservedUnknown
	case onced.CodeConflict, onced.CodeKeyExpired:
		return ObservedRefused
	}
	return ObservedUnrecorded
}
