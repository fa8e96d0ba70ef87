// Package contract defines the contracts of the gateway's routes (docs/contracts.md).
//
// A contract defines what the clients of a route can rely on: which responses are stored and for how long,
// which keys are accepted, the format of errors, and the headers of replays. [Contract] has a field for
// each difference between contracts, so no other package depends on their names.
package contract

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// The headers that mark the gateway's responses.
const (
	ReplayedHeader = "Idempotency-Replayed"
	ExpiresHeader  = "Idempotency-Expires"
)

// Contract defines what a route guarantees its clients. It must not be modified.
type Contract struct {
	Name string

	// Defaults for the options of a route.
	Store, Release      []string
	ReleaseUnlessStored []string // also the default of release, unless the route's store option names them
	Retention           time.Duration
	Tombstone           time.Duration
	OnUnknown           string // "" means that each route must choose

	// Rules that a route cannot change.
	MaxKeyBytes    int
	KeyRequired    bool          // key: required is the only choice
	OnUnknownFixed bool          // OnUnknown is the only choice
	MinRetention   time.Duration // 0 means any
	AlwaysStored   []string      // statuses whose responses every route stores
	NeverStored    []string      // statuses whose responses no route stores
	QuotedKeys     bool          // a key_pattern that begins with a quote accepts only quoted keys (docs/contracts.md)
	Scope          string        // the only choice for the scope option; "" means any
	JSONByValue    bool          // see fingerprint.Options
	EchoesKey      bool          // responses contain the request's key
	echoesID       bool          // responses contain the request's Request-Id
	spacesInKeys   bool          // a key can contain spaces without being quoted

	// Rules for senders of events, which choose neither their keys nor what they do with an error.
	Acknowledges     bool // a 2xx means that the event was processed, and a 503 asks the sender to deliver it again
	PlainLookups     bool // a lookup must not send a derived {key}, which the service would not find
	WarnsOfConflicts bool // a conflict is logged as a warning, because no client reads the error

	// ReplayedHeader is the name of the header that marks replays.
	ReplayedHeader string
	onlyReplays    bool // other responses do not have ReplayedHeader

	retryHeader string                                      // the header that tells Stripe's clients whether to retry; "" means none
	errors      map[onced.Code]errorForm                    // the errors that differ from the HTTP API
	writeError  func(h http.Header, e renderedError) []byte // returns the body and sets the headers for it
	addReplayed bool                                        // replays contain "replayed": true
}

// errorForm describes how a contract formats an error. Zero fields mean the same value as in the HTTP API.
type errorForm struct {
	status int
	code   string
	kind   string // the error's type, which only stripe and acp have
}

var (
	successes = []string{"2xx", "3xx"}
	rejected  = statusTexts(protect.Rejections)
)

// statusTexts returns statuses as the options of a route write them.
func statusTexts(statuses []int) []string {
	texts := make([]string, len(statuses))
	for i, status := range statuses {
		texts[i] = strconv.Itoa(status)
	}
	return texts
}

var contracts = []*Contract{
	{
		Name:  "default",
		Store: []string{"2xx", "3xx", "4xx"}, Release: rejected, Retention: onced.DefaultRetention, OnUnknown: "hold",
		MaxKeyBytes: onced.MaxHeaderKeyBytes,
		writeError:  writeProblem, ReplayedHeader: ReplayedHeader,
	},
	{
		Name:  "ietf", // draft-ietf-httpapi-idempotency-key-header
		Store: []string{"2xx", "3xx", "4xx"}, Release: rejected, Retention: onced.DefaultRetention, OnUnknown: "hold",
		MaxKeyBytes: onced.MaxHeaderKeyBytes, QuotedKeys: true,
		errors:     map[onced.Code]errorForm{onced.CodeConflict: {status: 422}},
		writeError: writeLinkedProblem, ReplayedHeader: ReplayedHeader,
	},
	{
		Name:  "stripe",
		Store: []string{"2xx", "3xx", "4xx", "408", "5xx"}, Release: []string{"409", "429"},
		// Stripe authenticates before it looks at the key. It also checks parameters first, but stores a 400 from a later step,
		// which looks the same.
		ReleaseUnlessStored: []string{"401"},
		Retention:           onced.DefaultRetention, OnUnknown: "hold",
		MaxKeyBytes: onced.MaxKeyBytes, NeverStored: []string{"409", "429"},
		errors: map[onced.Code]errorForm{
			onced.CodeConflict:          {status: 400, kind: stripeIdempotencyError},
			onced.CodeKeyExpired:        {status: 400, kind: stripeIdempotencyError},
			onced.CodeRequestInProgress: {code: "idempotency_key_in_use", kind: stripeIdempotencyError},
			onced.CodeResponseNotKept:   {kind: stripeIdempotencyError},
			onced.CodeOutcomeUnknown:    {kind: stripeAPIError},
			onced.CodeGuardInProgress:   {kind: stripeAPIError}, // An idempotency_error would suggest another key.
			onced.CodeGuardUnknown:      {kind: stripeAPIError},
			onced.CodeRateLimited:       {code: "rate_limit"},
		},
		writeError: writeStripeError, ReplayedHeader: "Idempotent-Replayed", retryHeader: "Stripe-Should-Retry",
	},
	{
		Name:  "realtime",
		Store: successes, Release: []string{"4xx"}, Retention: 30 * 24 * time.Hour, OnUnknown: "retry",
		MaxKeyBytes: onced.MaxHeaderKeyBytes, KeyRequired: true, OnUnknownFixed: true, MinRetention: 30 * 24 * time.Hour,
		AlwaysStored: successes, NeverStored: []string{"4xx", "408", "5xx"},
		errors: map[onced.Code]errorForm{
			onced.CodeRateLimited:         {code: "realtime_rate_limited"},
			onced.CodeQuotaExceeded:       {code: "realtime_rate_limited"},
			onced.CodeUpstreamUnavailable: {code: "realtime_route_unavailable"},
			onced.CodeUnavailable:         {code: "realtime_route_unavailable"},
		},
		writeError: writeProblem, ReplayedHeader: ReplayedHeader, addReplayed: true,
	},
	{
		Name:  "acp", // Agentic Commerce Protocol, in which 409 means that a request with the same key is still running
		Store: []string{"2xx", "3xx", "4xx"}, Release: slices.Concat(rejected, []string{"409"}),
		Retention: onced.DefaultRetention, OnUnknown: "hold",
		// The protocol treats an expired key as unused. Any tombstone keeps the cluster from remembering the request.
		Tombstone:   time.Millisecond,
		MaxKeyBytes: onced.MaxKeyBytes, KeyRequired: true, MinRetention: 24 * time.Hour, NeverStored: []string{"5xx"},
		Scope: "route", JSONByValue: true, EchoesKey: true, echoesID: true, spacesInKeys: true,
		errors: map[onced.Code]errorForm{
			onced.CodeConflict:          {status: 422},
			onced.CodeRequestInProgress: {code: "idempotency_in_flight"},
			onced.CodeOutcomeUnknown:    {kind: acpProcessingError},
			onced.CodeResponseNotKept:   {kind: acpProcessingError},
			onced.CodeGuardInProgress:   {code: "idempotency_in_flight"},
			onced.CodeGuardUnknown:      {kind: acpProcessingError},
			onced.CodeGuardDone:         {kind: acpProcessingError},
			onced.CodeRateLimited:       {code: acpTooManyRequests, kind: acpServiceUnavailable},
			onced.CodeQuotaExceeded:     {code: acpTooManyRequests, kind: acpServiceUnavailable},
		},
		writeError: writeACPError, ReplayedHeader: "Idempotent-Replayed", onlyReplays: true,
	},
	{
		Name:  "webhook",
		Store: []string{"2xx"}, Release: rejected,
		Retention:   31 * 24 * time.Hour, // Stripe can resend an event for 30 days
		MaxKeyBytes: onced.MaxHeaderKeyBytes, AlwaysStored: []string{"2xx"}, NeverStored: []string{"3xx", "4xx", "408", "5xx"},
		Acknowledges: true, PlainLookups: true, WarnsOfConflicts: true,
		writeError: writeProblem, ReplayedHeader: ReplayedHeader,
	},
}

// Default is the contract of routes that do not set one, and of requests that match no route.
var Default = contracts[0]

// Named returns the contract with the given name. "" means Default.
func Named(name string) (*Contract, error) {
	i := slices.IndexFunc(contracts, func(c *Contract) bool { return c.Name == cmp.Or(name, Default.Name) })
	if i >= 0 {
		return contracts[i], nil
	}
	var names []string
	for _, c := range contracts {
		names = append(names, c.Name)
	}
	return nil, fmt.Errorf("unknown contract %q: expected one of %s", name, strings.Join(names, ", "))
}

// DefaultRelease returns the default of the release option for a route with the given store option.
func (c *Contract) DefaultRelease(store []string) []string {
	return slices.Concat(c.Release, slices.DeleteFunc(slices.Clone(c.ReleaseUnlessStored), func(status string) bool { return slices.Contains(store, status) }))
}

// ExecutedStatus returns the status for an operation that the service has reported as executed. A sender of events
// would take any status other than a 2xx for a failure.
func (c *Contract) ExecutedStatus(status int) int {
	if c.Acknowledges && status >= 300 {
		return http.StatusOK
	}
	return status
}

// Mark adds the headers that say whether a response is a replay and how long it is stored. expires is the
// end of retention, or 0 if the response is not stored.
func (c *Contract) Mark(status int, h http.Header, replayed bool, expires onced.Instant) {
	h[c.ReplayedHeader] = []string{"false"}
	if replayed {
		h[c.ReplayedHeader] = []string{"true"}
	} else if c.onlyReplays {
		delete(h, c.ReplayedHeader) // the upstream may have set it
	}
	if expires == 0 {
		return
	}
	h[ExpiresHeader] = []string{expires.Time().Format("2006-01-02T15:04:05.000Z")}
	if c.retryHeader != "" && h[c.retryHeader] == nil && status >= 500 {
		h[c.retryHeader] = []string{"false"} // a retry would get the same stored response
	}
}
