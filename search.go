package onced

import (
	"context"
	"strings"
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
	Scope      *string // nil = all scopes
	Limit      int     // 0 = DefaultListLimit
	Cursor     string  // the previous page's NextCursor
}

// SearchResult is one page of a search.
type SearchResult struct {
	ListResult
	// HashedScope is a scope in which keys of several parts are stored as digests, or "". One part cannot find such a key,
	// so the search does not prove that there is no record.
	HashedScope string
}

// CheckSearchID returns a CodeInvalidRequest problem if id is empty or too long.
func CheckSearchID(id string) error {
	if id == "" || len(id) > MaxSearchIDBytes {
		return Problemf(CodeInvalidRequest, "the ID is %d bytes long; expected 1 to %d", len(id), MaxSearchIDBytes)
	}
	return nil
}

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
