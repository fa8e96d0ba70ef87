package keys

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/store"
)

// Search implements onced.Searcher.
func (k *Calls) Search(ctx context.Context, r onced.SearchRequest) (onced.SearchResult, error) {
	if err := onced.CheckSearchID(r.ID); err != nil {
		return onced.SearchResult{}, err
	}
	matcher := stored.NewIDMatcher(r.ID)
	list := onced.ListRequest{Tenant: r.Tenant, AllTenants: r.AllTenants, Scope: r.Scope, Limit: r.Limit, Cursor: r.Cursor}
	page, err := k.list(ctx, list, store.ListQuery{NextKey: matcher.Next})
	return onced.SearchResult{ListResult: page, HashedScope: matcher.HashedScope()}, err
}
