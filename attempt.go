package onced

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
