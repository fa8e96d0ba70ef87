package redistable

import (
	"cmp"
	"context"
	"unicode/utf8"

	"github.com/onced/onced"
)

// Values is a table of binary strings that can expire, like the strings of Redis. The Redis port serves it. It is
// separate from the idempotency keys of a [onced.Keeper]: neither sees the other's keys.
//
// Every error is a *[onced.Problem]. After CodeUnavailable, nothing has changed and nothing will. After CodeOutcomeUnknown,
// the writes may have happened, or may still happen.
type Values interface {
	// WriteValues runs the writes in order, as one atomic step, and returns a result for each. It returns after they
	// are durable.
	WriteValues(ctx context.Context, r WriteValuesRequest) ([]ValueResult, error)

	// ReadValues returns the values of the keys at one point in time. The read is linearizable.
	ReadValues(ctx context.Context, r ReadValuesRequest) (ReadValuesResult, error)
}

// Limits of values.
const (
	MaxValueKeyBytes = 16 << 10
	MaxValueWrites   = 1000    // in one request
	MaxReadBytes     = 8 << 20 // the size of all values in a response to ReadValues
)

// WriteValuesRequest contains the arguments of Values.WriteValues.
type WriteValuesRequest struct {
	Tenant  string
	Scope   string // the number of the database
	Writes  []ValueWrite
	MaxKeys int64 // the tenant's quota, together with its idempotency keys; 0 = no limit
}

// ValueWrite is a conditional change of one value.
type ValueWrite struct {
	Key    string // can contain any byte, and can be empty
	Action ValueAction
	Data   []byte     // the new value, for SetValue
	Expiry ExpiryTime // for SetValue and SetExpiry
	If     ValueConditions

	EqualKey  string        // for IfEqual and IfEqualOrAbsent: the key to compare
	EqualData []byte        // the value that it must have
	WrittenAt onced.Instant // for IfWrittenAt

	ReturnOld bool // return the value before the write
	// LeaseMs is set if the new value marks an operation in progress. If the value is still there when the lease ends,
	// the application has probably died, and operators see the operation as unknown. For the application, nothing changes.
	LeaseMs int64
}

// ValueAction is what a write does.
type ValueAction uint8

// The values are stored in the log.
const (
	SetValue    ValueAction = 1 // replace the value and its expiration
	SetExpiry   ValueAction = 2 // change only the expiration; a key without a value stays as it is
	DeleteValue ValueAction = 3
)

// ValueConditions is a set of conditions. A write takes effect only if all of them are met.
type ValueConditions uint32

// The values are stored in the log.
const (
	IfAbsent        ValueConditions = 1 << iota // the key has no value
	IfPresent                                   // the key has a value
	IfEqual                                     // EqualKey has the value EqualData
	IfEqualOrAbsent                             // EqualKey has the value EqualData, or none
	IfExpires                                   // the value expires at some time
	IfNeverExpires                              // the value never expires
	IfLater                                     // the new expiration is later than the old one
	IfEarlier                                   // the new expiration is earlier than the old one
	IfWrittenAt                                 // the value was set at WrittenAt
	IfMarker                                    // the value was set with LeaseMs
)

// ExpiryTime says when a value expires. The zero value means never. A time that has passed deletes the value.
type ExpiryTime struct {
	Keep    bool          // do not change the expiration
	AfterMs int64         // milliseconds after the write; 0 = not used
	Extend  bool          // AfterMs counts from the current expiration instead
	At      onced.Instant // 0 = not used
}

// ValueResult is the result of a ValueWrite.
type ValueResult struct {
	Applied   bool   // the conditions were met, and the write took effect
	OverQuota bool   // the conditions were met, but the tenant cannot have more keys
	Existed   bool   // the key had a value before the write
	Old       []byte // that value, if ReturnOld was set
	// Erased means that the write had no effect, because it would have returned or compared a value that is erased.
	Erased bool
}

// ReadValuesRequest contains the arguments of Values.ReadValues.
type ReadValuesRequest struct {
	Tenant string
	Scope  string
	Keys   []string
	NoData bool // leave out the data of the values
}

// ReadValuesResult contains the values of a read.
type ReadValuesResult struct {
	Values []*Value      // one for each key; nil if it has no value
	Now    onced.Instant // the time of the read
}

// Value is a binary string.
type Value struct {
	Data      []byte
	ExpiresAt onced.Instant // 0 = never
	Erased    bool          // an operator has erased Data, so the read has failed; it is never set with NoData
}

// Validate returns a problem if the request is invalid.
func (r WriteValuesRequest) Validate() error {
	if err := checkValues(r.Tenant, r.Scope); err != nil {
		return err
	}
	if len(r.Writes) == 0 || len(r.Writes) > MaxValueWrites {
		return onced.Problemf(onced.CodeInvalidRequest, "the request has %d writes; expected 1 to %d", len(r.Writes), MaxValueWrites)
	}
	for i := range r.Writes {
		w := &r.Writes[i]
		if err := CheckValueKey(w.Key); err != nil {
			return err
		}
		if err := CheckValueKey(w.EqualKey); err != nil {
			return err
		}
	}
	return nil
}

// Validate returns a problem if the request is invalid.
func (r ReadValuesRequest) Validate() error {
	if err := checkValues(r.Tenant, r.Scope); err != nil {
		return err
	}
	for _, key := range r.Keys {
		if err := CheckValueKey(key); err != nil {
			return err
		}
	}
	return nil
}

func checkValues(tenant, scope string) error {
	if err := onced.CheckFullTenant(tenant); err != nil {
		return err
	}
	return onced.CheckScope(scope)
}

func CheckValueKey(key string) error {
	if len(key) > MaxValueKeyBytes {
		return onced.Problemf(onced.CodeInvalidRequest, "the key has %d bytes; expected at most %d", len(key), MaxValueKeyBytes)
	}
	return nil
}

// Markers are the values with which applications mark their operations as in progress (see ValueWrite.LeaseMs).
// Operators see each of them as a record of the state StateInProgress or, after its lease, StateUnknown. The record's
// route is MarkerRoute. Its scope is MarkerScope, followed by the number of the database. In its key, percent signs,
// quotes, and all bytes other than visible ASCII characters are percent-encoded. Its token changes when the marker
// is set.
type Markers interface {
	// ListMarkers is like Keeper.List.
	ListMarkers(ctx context.Context, r onced.ListRequest) (onced.ListResult, error)

	// ResolveMarker settles an operation on behalf of an operator. The application may still be running it.
	//
	// Problems: CodeKeyNotFound and CodeStaleToken.
	ResolveMarker(ctx context.Context, r ResolveMarkerRequest) error
}

// MarkerRoute is the route of the records that Markers returns.
const MarkerRoute = "redis"

// ResolveMarkerRequest contains the arguments of Markers.ResolveMarker.
type ResolveMarkerRequest struct {
	onced.ID             // of the record
	Token    onced.Token // of the record; a later marker does not change
	Value    *string     // replaces the marker for at least DefaultRetention; nil = delete the marker
	Who      string      // see ResolveRequest
	Reason   string      // for the history and the audit log
}

// Validate returns a problem if an argument is invalid.
func (r ResolveMarkerRequest) Validate() error {
	if r.Value != nil && !utf8.ValidString(*r.Value) {
		return onced.Problemf(onced.CodeInvalidRequest, "the value is not valid UTF-8")
	}
	return cmp.Or(onced.CheckFullTenant(r.Tenant), onced.CheckToken("token", r.Token, false),
		onced.CheckText("who", r.Who, onced.MaxReason), onced.CheckText("reason", r.Reason, onced.MaxReason))
}

// RedisReport is what a member reports about its Redis port.
type RedisReport struct {
	// Refused lists the commands that the port has refused in the last 24 hours, the most frequent first. Its length is
	// limited, so rare commands can be missing.
	Refused []RefusedCommand `json:"refused,omitempty"`
}

// RefusedCommand counts the commands of one kind that Redis would have run, but the Redis port has refused. It contains
// no keys or values.
type RefusedCommand struct {
	Tenant  string `json:"tenant"`
	Command string `json:"command"` // in upper case, such as RPUSH or SCRIPT FLUSH
	Reason  string `json:"reason"`

	ScriptSHA1 string `json:"script_sha1,omitempty"`
	Script     string `json:"script,omitempty"` // its beginning, without comments and the content of strings

	Count  uint64        `json:"count"`
	LastAt onced.Instant `json:"last_at"`
}
