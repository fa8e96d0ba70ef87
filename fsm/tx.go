package fsm

import (
	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// Meta contains the values of the table that do not belong to a single record.
type Meta struct {
	Clock       int64  // the table's time: the largest stamp so far
	Lag         int64  // how far Clock was behind the voters' clocks when it was stamped
	LastToken   uint64 // the last token that was assigned
	ClusterID   string
	History     uint64  // the checksum of all writes so far
	MarkIndex   uint64  // the log index of the last ChecksumMark
	MarkHistory uint64  // History before that entry
	RaisedLevel uint32  // the feature level if it is above BaseLevel, or 0
	Routes      *Routes // nil until a gateway claims a route or a gap opens
	AtRest      AtRest
	APITokens   *APITokens // nil until the first one is created
	Memory      *Memory    // nil below admin.MemoryLevel
}

// FeatureLevel returns the cluster's feature level, which is the highest version of all entries so far.
func (m Meta) FeatureLevel() uint32 { return max(m.RaisedLevel, BaseLevel) }

// Counts contains the number of a tenant's records.
type Counts struct {
	Keys int64 // all records in the table, including expired ones
	Open int64 // records that are not settled
}

// atQuota reports whether the tenant cannot have more keys. maxKeys is 0 if there is no limit.
func (c Counts) atQuota(maxKeys int64) bool { return maxKeys > 0 && c.Keys >= maxKeys }

// DueItem is something that has expired: a record, a canceled owner, a value, a session, or a decision.
type DueItem struct {
	At       int64
	Value    bool   // the item is a value
	Session  string // the item is a session; "" otherwise
	Decision uint64 // the item is the decision with this number; 0 otherwise
	ID       onced.ID
	Owner    string // the item is a canceled owner; "" otherwise
}

// View reads the table. Errors are fatal.
type View interface {
	// Row returns the record's row, or nil if there is none. The caller must not modify it.
	Row(id onced.ID) (*Row, error)
	// CanceledUntil returns the time until which the owner cannot reserve the key, or 0.
	CanceledUntil(id onced.ID, owner string) (int64, error)
	// Counts returns the tenant's counts.
	Counts(tenant string) (Counts, error)
	// Value returns a value of the Redis port, or nil if there is none. The caller must not modify it.
	Value(id onced.ID) (*Value, error)
	// Session returns a session of the Redis port, or nil if there is none. The caller may modify it, and must then
	// call PutSession.
	Session(name string) (*Session, error)
	// Due returns up to limit items with At <= now. It is ordered by At, and for the same time, values come
	// first, then sessions, then decisions, and then the others by ID and Owner. It must be called before the first write
	// of a transaction. Afterward, Row may return the rows of these items detached.
	Due(now int64, limit int) ([]DueItem, error)
	// Attached returns a copy of a detached row that has its response.
	Attached(id onced.ID, row *Row) (*Row, error)
	// Memo returns the value of a memo. The memos of a day no longer exist once Meta().Memory does not keep it.
	Memo(day stored.Day, name string) (value string, exists bool, _ error)
	// Memos returns the memos of all days that have a name, the oldest first.
	Memos(name string) ([]stored.Memo, error)
	// Meta returns the metadata.
	Meta() Meta
}

// Tx reads and writes the table. Reads see the transaction's writes.
type Tx interface {
	View
	// PutRow replaces old, which is equal to what Row returns, with row. Either can be nil. The table also updates
	// its indexes of due and open records.
	PutRow(id onced.ID, old, row *Row)
	// PutCancel cancels an owner until the given time. 0 removes the cancellation. old is the value
	// that CanceledUntil returned.
	PutCancel(id onced.ID, owner string, old, until int64)
	// PutValue replaces old, which Value returned, with v. Either can be nil.
	PutValue(id onced.ID, old, v *Value)
	// PutSession stores a session of which one lane has changed. nil deletes it.
	PutSession(name string, s *Session, lane int)
	// PutDecision stores a decision, which is due at item.At. nil deletes it. The table also updates its index by ID.
	PutDecision(item DueItem, d *admin.Decision)
	// PutMemo stores a memo if exists is true, and otherwise deletes it.
	PutMemo(m stored.Memo, exists bool)
	// PutCounts replaces the tenant's counts.
	PutCounts(tenant string, c Counts)
	// PutMeta replaces the metadata.
	PutMeta(m Meta)
}
