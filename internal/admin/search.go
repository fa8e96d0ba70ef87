package admin

import (
	"context"

	"github.com/onced/onced"
)

// MaxSearchIDBytes is the maximum length of SearchRequest.ID.
const MaxSearchIDBytes = 4096

// Searcher finds records for operators who know an ID, such as evt_1, but not its scope or the key that a gateway has
// derived from it.
type Searcher interface {
	// Search returns a page of the records whose key is the ID, or was derived from it. A page can be empty even if more
	// follow. A key that is free again, but has KeyHistory.Attempts, is returned with StateAbsent.
	Search(ctx context.Context, r SearchRequest) (SearchResult, error)
}

// SearchRequest contains the arguments of Searcher.Search.
type SearchRequest struct {
	ID         string // a key, one of its parts, or all of its parts with a space between them
	Tenant     string
	AllTenants bool    // search every tenant; Tenant must be ""
	OfService  string  // see onced.ListRequest
	Scope      *string // nil = all scopes
	Limit      int     // 0 = DefaultListLimit
	Cursor     string  // the previous page's NextCursor
}

// SearchResult is one page of a search.
type SearchResult struct {
	onced.ListResult
	// HashedScope is a scope in which keys of several parts are stored as digests, or "". One part cannot find such a key,
	// so the search does not prove that there is no record.
	HashedScope string
}

// CheckSearchID returns a CodeInvalidRequest problem if id is empty or too long.
func CheckSearchID(id string) error {
	if id == "" || len(id) > MaxSearchIDBytes {
		return onced.Problemf(onced.CodeInvalidRequest, "the ID is %d bytes long; expected 1 to %d", len(id), MaxSearchIDBytes)
	}
	return nil
}
