package admin

import (
	"context"
	"encoding/hex"
	"fmt"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// MemoryLevel is the feature level from which a cluster remembers requests whose records have ended (spec §3.21).
const MemoryLevel = 13

// MemoryStatus describes what a cluster remembers.
type MemoryStatus struct {
	Since stored.Day `json:"since"` // the day from which it remembers all requests
	Days  int        `json:"days"`  // from then until today
	Keys  uint64     `json:"keys"`  // including the values of guards
	Limit uint64     `json:"limit"` // of Keys; 0 until the leader has set it
	// Shortened means that the limit has made the cluster forget days that are not yet 30 days ago.
	Shortened bool `json:"shortened,omitzero"`
}

// explainMemory returns a hint if the cluster remembers fewer days than it should.
func (s *ClusterStatus) explainMemory() []string {
	if s.Remembered == nil || !s.Remembered.Shortened {
		return nil
	}
	return []string{fmt.Sprintf("the cluster has had no room to remember requests from before %s, so their retries would run again: "+
		"give the nodes a larger disk or cache_size, or move the backups to another disk; see docs/performance.md#remembered-keys", s.Remembered.Since)}
}

// Memory finds the operations that a cluster remembers after their records have ended. Every error is a *[onced.Problem].
type Memory interface {
	// FindRemembered returns the operations of a query.
	FindRemembered(ctx context.Context, q MemoryQuery) ([]RememberedOperation, error)

	// AllowRemembered forgets those of a value that block, and returns them as they were. It refuses if the query finds several guards.
	AllowRemembered(ctx context.Context, q MemoryQuery, who, reason string) ([]RememberedOperation, error)
}

// MemoryQuery selects remembered operations, either by ID or by Value.
type MemoryQuery struct {
	Tenant     string
	AllTenants bool   // Tenant must be ""
	OfService  string // see onced.ListRequest
	ID         string // a key, or the ID that it was derived from, in any scope
	Value      string // of the label of a once_per
	Label      string // the name of that label; "" = any
	Guard      string // the name of that once_per; "" = any
}

// Validate returns a problem if the query is invalid.
func (q MemoryQuery) Validate() error {
	switch {
	case q.AllTenants != (q.Tenant == ""):
		return onced.Problemf(onced.CodeInvalidRequest, "expected either a tenant or all tenants")
	case q.ID == "":
		return onced.CheckLabelValue("", q.Value)
	case q.Value != "" || q.Label != "" || q.Guard != "":
		return onced.Problemf(onced.CodeInvalidRequest, "expected either an ID, or a label's value with its filters")
	}
	return CheckSearchID(q.ID)
}

// RememberedOperation is an operation of which the cluster has only hashes.
type RememberedOperation struct {
	CompletedOn stored.Day `json:"completed_on"`
	Key         onced.Key  `json:"key,omitzero"`          // only in a search by ID
	GuardDigest string     `json:"guard_digest,omitzero"` // is equal for the same tenant, guard, and value; "" in a search by ID
	Blocks      bool       `json:"blocks"`                // false after an operator has allowed or forgotten it
}

// CountGuards returns how many different guards the operations have.
func CountGuards(operations []RememberedOperation) int {
	digests := map[string]bool{}
	for _, o := range operations {
		digests[o.GuardDigest] = true
	}
	return len(digests)
}

// The items with memos have this tenant and scope. The decisions about them have the scope.
const (
	MemoTenant = stored.ClusterTenant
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
