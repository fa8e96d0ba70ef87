package onced

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Record is the state of an idempotency key at some point in time.
type Record struct {
	ID
	State       State
	Fingerprint string // identifies the request that first used the key
	Attempt     uint32 // 1 for the first reservation, plus 1 for each takeover
	Token       Token  // of the current reservation
	Owner       string // of the current reservation
	Route       string // the kind of operation, such as "POST /accounts/{account}/charge"; can be ""
	Request     string // the method and URL of the request, without its query; can be ""
	Service     string // identifies the service that runs the operation; can be ""
	RouteDigest string // of the gateway's route, if the state is unknown; can be ""
	Imported    bool   // the outcome, or that it is unknown, comes from an import

	OnLapse OnLapse
	Lease   time.Duration // the duration of the last lease
	// Timeout and ProbeAfter say how long an attempt that does not end can still have an effect: Timeout is how long
	// its holder waits for the operation, and ProbeAfter how long the service can continue after that.
	Timeout, ProbeAfter time.Duration
	Retention           time.Duration // how long the record is kept after its completion
	Tombstone           time.Duration // how long the key cannot be used after that

	CreatedAt         Instant // when the key was first reserved
	LeaseExpiresAt    Instant // if the state is in progress or unknown
	ReportedUnknownAt Instant // when the holder reported that the outcome is unknown; 0 = never
	UnknownReason     string  // why the outcome is unknown, if the state is unknown
	CompletedAt       Instant // if the record is completed
	ExpiresAt         Instant // if the record is completed: the end of its retention
	// GapQuietAt is the time by which all attempts from before a gap have ended (spec §3.12). It is set if this attempt
	// was reserved during the gap and has not started, or if it began before the gap and has not finished.
	GapQuietAt Instant

	Checkpoint []byte    // JSON that the holder left for the next attempt; can be nil
	Response   *Response // nil if the operation is not completed, or if the call does not return responses

	Lookup *Lookup  // of the current reservation; nil if it has none, and after the completion
	Step   *Step    // nil unless the record is a step. Its ExpiresAt is 0 until its operation is completed.
	Steps  []string // the names of the operation's steps, in the order of their start
	// Unfinished means that the state is unknown only because the operation stopped after it had started a step. The next
	// retry resumes it.
	Unfinished bool
	Operation  *Progress // nil unless the record is a named operation that has not ended
	// Attempts has the attempts that may have run, oldest first. It is nil if there was only one, and its holder has ended
	// it in time or is still running it.
	Attempts []Attempt

	Subject *Subject // nil if the operation has no labels
	// Declined means that the operation is completed, and that none of its attempts and steps had an effect. Below feature
	// level 13, only records with a Subject, and steps, get it.
	Declined bool
	Allowed  bool // an operator has told the guards to ignore the record
	// OrderStatus is OrderPaid if the lookup of the order has completed the record, which then has no response to replay. It is
	// OrderFailed if the record no longer blocks its order, although it is not Declined. Otherwise, it is "".
	OrderStatus OrderStatus
	// Unconfirmed means that the OrderStatus is OrderPaid, and that an operator still has to check the order, because the rest of
	// its handler may not have run. Until then, the record does not expire, and ExpiresAt is 0 (spec §3.19).
	Unconfirmed bool
	// WouldRefuse is the refusal of a guard that the reserve has overridden with ObserveGuards, or "".
	WouldRefuse Code
	Repeats     *Repeat // only in a list by label; see MarkRepeats

	// ErasedAt is when an operator erased the content of the record, or 0. It then has no Fingerprint, Request, Checkpoint, or
	// Lookup, its labels are digests, and its Response is erased.
	ErasedAt Instant
}

// UnknownSince returns when the outcome of an unknown record became unknown: when the holder reported it, or when the
// lease ended.
func (r *Record) UnknownSince() Instant { return cmp.Or(r.ReportedUnknownAt, r.LeaseExpiresAt) }

// State is the state of a record (spec §2.1).
type State uint8

const (
	StateAbsent     State = iota // The key is unused.
	StateInProgress              // A holder is running the operation.
	StateCompleted               // The operation is done, and its response is stored.
	StateUnknown                 // The operation may have happened.
	StateExpired                 // Retention has ended, but the tombstone has not.
)

var stateNames = [...]string{"absent", "in_progress", "completed", "unknown", "expired"}

// String returns the state's name in the API.
func (s State) String() string {
	if int(s) < len(stateNames) {
		return stateNames[s]
	}
	return fmt.Sprintf("state(%d)", uint8(s))
}

// ParseState returns the state with the given name.
func ParseState(name string) (State, error) {
	if i := slices.Index(stateNames[:], name); i >= 0 {
		return State(i), nil
	}
	return 0, Problemf(CodeInvalidRequest, "the state is %.40q; expected in_progress, completed, unknown, or expired", name)
}

// OnLapse is the policy for a reservation whose lease has expired (spec §2.1).
type OnLapse uint8

const (
	Hold  OnLapse = iota // The record becomes unknown: the operation runs at most once.
	Retry                // The next reserve takes over: the operation runs at least once.
)

// String returns the policy's name in the API.
func (o OnLapse) String() string {
	if o == Retry {
		return "retry"
	}
	return "hold"
}

// ParseOnLapse returns the policy with the given name. The default is Hold.
func ParseOnLapse(name string) (OnLapse, error) {
	switch name {
	case "", "hold":
		return Hold, nil
	case "retry":
		return Retry, nil
	}
	return 0, Problemf(CodeInvalidRequest, "on_lapse is %.40q; expected hold or retry", name)
}

// Token is a fencing token. Each reservation gets a larger token than all earlier ones. Tokens are
// smaller than 2^53, so that JSON numbers can represent them exactly. Zero means none.
type Token uint64

// MaxToken is the largest token.
const MaxToken Token = 1<<53 - 1

// Instant is a point in the cluster's time, in milliseconds since the Unix epoch. Zero means none.
type Instant int64

// InstantOf returns t as an Instant.
func InstantOf(t time.Time) Instant { return Instant(t.UnixMilli()) }

// Time returns i in UTC.
func (i Instant) Time() time.Time { return time.UnixMilli(int64(i)).UTC() }

// AppendText implements encoding.TextAppender. The format is RFC 3339, in UTC and with milliseconds.
func (i Instant) AppendText(b []byte) ([]byte, error) {
	t := i.Time()
	b = t.AppendFormat(b, time.RFC3339) // much faster than a layout with milliseconds
	ms := t.Nanosecond() / 1e6
	return append(b[:len(b)-len("Z")], '.', byte('0'+ms/100), byte('0'+ms/10%10), byte('0'+ms%10), 'Z'), nil
}

// MarshalText implements encoding.TextMarshaler.
func (i Instant) MarshalText() ([]byte, error) { return i.AppendText(nil) }

// UnmarshalText implements encoding.TextUnmarshaler.
func (i *Instant) UnmarshalText(text []byte) error {
	t, err := time.Parse(time.RFC3339, string(text))
	*i = InstantOf(t)
	return err
}

// Add returns i+d.
func (i Instant) Add(d time.Duration) Instant { return i + Instant(d.Milliseconds()) }

// Sub returns i-j.
func (i Instant) Sub(j Instant) time.Duration { return time.Duration(i-j) * time.Millisecond }

// Response is the stored response of an operation.
type Response struct {
	Status      int      // the HTTP status
	Headers     []Header // one element for each header line, in the original order
	Body        []byte
	BodyOmitted bool   // the body was not kept
	Reference   string // where an omitted body can be found; can be ""
}

// Header is a header line.
type Header struct{ Name, Value string }

// Equal reports whether r and o are the same response.
func (r *Response) Equal(o *Response) bool {
	if r == nil || o == nil {
		return r == o
	}
	return r.Status == o.Status && slices.Equal(r.Headers, o.Headers) && bytes.Equal(r.Body, o.Body) &&
		r.BodyOmitted == o.BodyOmitted && r.Reference == o.Reference
}

// Attempt is one attempt of an operation that may have run.
type Attempt struct {
	// Number counts the attempts of the key. Unlike Record.Attempt, it does not start again after a release. It is 0 for
	// an attempt from before a gap, which only a lookup has found.
	Number uint32 `json:"number"`
	// OperationAttempt is set for a step. It is the Number of the operation's attempt that ran it.
	OperationAttempt uint32  `json:"operation_attempt,omitzero"`
	StartedAt        Instant `json:"started_at,omitzero"`
	UnknownAt        Instant `json:"unknown_at,omitzero"` // when its lease ended or its holder gave up; 0 = never
	UnknownReason    string  `json:"unknown_reason,omitzero"`
	Outcome          string  `json:"outcome"`             // AttemptRunning or one of the constants after it
	SettledBy        string  `json:"settled_by,omitzero"` // ByHolder, ByLookup, or ByOperator; "" if it is running or unknown
	SettledAt        Instant `json:"settled_at,omitzero"`
}

// The outcomes of an Attempt. An earlier attempt stays AttemptUnknown if a later one has taken over without asking.
const (
	AttemptRunning     = "running"
	AttemptUnknown     = "unknown"
	AttemptExecuted    = "executed"
	AttemptNotExecuted = "not_executed"
)

// Who can settle an Attempt.
const (
	ByHolder   = "holder"
	ByLookup   = "lookup"
	ByOperator = "operator"
)

// MaxAttempts is how many attempts a record remembers. Beyond that, it keeps the first and the last ones.
const MaxAttempts = 32

// EncryptedBlobPrefix begins a Response.Reference with the name and the key of a body that a gateway has encrypted.
const EncryptedBlobPrefix = "onced-blob:2:"

// PrintableReference returns the reference without the key that it may contain.
func (r *Response) PrintableReference() string {
	rest, ok := strings.CutPrefix(r.Reference, EncryptedBlobPrefix)
	if !ok {
		return r.Reference
	}
	name, _, _ := strings.Cut(rest, ":")
	return EncryptedBlobPrefix + name
}
