package admin

import (
	"context"
	"encoding/hex"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// MemoryLevel is the feature level from which a cluster remembers requests whose records have ended (spec §3.21).
const MemoryLevel = 13

// MemoryStatus describes what a cluster remembers.
type MemoryStatus struct {
	Since stored.Day `json:"since"` // the oldest day whose requests it remembers
	Days  int        `json:"days"`  // from then until today
	Keys  uint64     `json:"keys"`  // including the values of guards
	Limit uint64     `json:"limit"` // of Keys; 0 until the leader has set it
	// Shortened means that the limit has made the cluster forget days that are not yet 30 days ago.
	Shortened bool `json:"shortened,omitzero"`
}

// RememberedGuards finds the remembered operations of a label's value. Every error is a *[onced.Problem].
type RememberedGuards interface {
	// FindRemembered returns the operations that had the value in their once_per.
	FindRemembered(ctx context.Context, q GuardQuery) ([]RememberedOperation, error)

	// AllowRemembered forgets those that block, and returns them. It refuses if the query finds several guards.
	AllowRemembered(ctx context.Context, q GuardQuery, who, reason string) ([]RememberedOperation, error)
}

// GuardQuery selects remembered operations.
type GuardQuery struct {
	Tenant string // "" = all tenants
	Guard  string // its name; "" = any
	Value  string // of the guard's label
}

// RememberedOperation is an operation of which the cluster has only hashes.
type RememberedOperation struct {
	CompletedOn stored.Day `json:"completed_on"`
	GuardDigest string     `json:"guard_digest"` // is equal for operations of the same tenant, guard, and value
	Blocks      bool       `json:"blocks"`       // false after an operator has allowed or deleted it
}

// CountGuards returns how many different guards the operations have.
func CountGuards(operations []RememberedOperation) int {
	digests := map[string]bool{}
	for _, o := range operations {
		digests[o.GuardDigest] = true
	}
	return len(digests)
}

// The items with memos, and the decisions about them, have this tenant and scope.
const (
	MemoTenant = "onced:cluster"
	MemoScope  = "onced:remembered"
)

// MaxItemMemos limits the memos in one item, because a node applies them without a pause.
const MaxItemMemos = 1000

// MemoID returns an ID that stands for a memo.
func MemoID(m stored.Memo) onced.ID {
	return onced.ID{Tenant: MemoTenant, Scope: MemoScope, Key: onced.Key(m.Day.String() + "." + hex.EncodeToString([]byte(m.Name)))}
}

// IsMemoID reports whether an ID has the tenant and the scope of a MemoID.
func IsMemoID(id onced.ID) bool { return id.Tenant == MemoTenant && id.Scope == MemoScope }

// MemoItem returns an item with at least one memo. It has the form of a completed record, so that programs which copy
// exports need not know it.
func MemoItem(memos []stored.Memo) Item {
	first, last := memos[0], memos[len(memos)-1]
	return Item{
		ID: MemoID(first), State: onced.StateCompleted, Attempt: 1,
		CreatedAt: first.Day.Start(), ExpiresAt: (last.Day + stored.RememberedDays + 1).Start(),
		Response: &onced.Response{Status: http.StatusOK, Body: stored.AppendMemos(nil, memos...)},
	}
}

// Memos returns the memos of an item that has a MemoID.
func (i *Item) Memos() ([]stored.Memo, error) {
	if i.Response != nil {
		memos, err := stored.DecodeMemos(i.Response.Body)
		if err == nil && len(memos) > 0 && len(memos) <= MaxItemMemos {
			return memos, nil
		}
	}
	return nil, onced.Problemf(onced.CodeInvalidRequest, "the remembered keys are damaged; import them as they were exported")
}
