package history

import "time"

// OldKey is a completed record that a client has imported, so that its retention ends during the round or has ended before.
type OldKey struct {
	Key         string
	CompletedAt time.Time
	Retention   time.Duration
	Declined    bool
	OncePer     bool
	Refusal     string // the response to the import, or "" if it succeeded
}

// ExpiresAt returns the end of the key's retention.
func (k OldKey) ExpiresAt() time.Time { return k.CompletedAt.Add(k.Retention) }

// LateKind says how a reserve relates to an OldKey.
type LateKind string

// The kinds of a LateReserve.
const (
	SameRequest  LateKind = "the same request"
	OtherRequest LateKind = "another request with the key" // sent only after the retention has ended
	OtherKey     LateKind = "another key with the same once_per"
)

// The results of a LateReserve that are not problem codes.
const (
	Reserved = "reserved"
	Replayed = "replayed"
)

// LateReserve is a decided reserve that follows the import of an OldKey.
type LateReserve struct {
	OldKey
	Kind     LateKind
	Result   string    // Reserved, Replayed, or a problem code
	Received time.Time // by the machine's clock, like CompletedAt
}
