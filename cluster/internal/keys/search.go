package keys

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/store"
)

// Search implements admin.Searcher.
func (k *Calls) Search(ctx context.Context, r admin.SearchRequest) (admin.SearchResult, error) {
	if err := admin.CheckSearchID(r.ID); err != nil {
		return admin.SearchResult{}, err
	}
	matcher := stored.NewIDMatcher(r.ID)
	list := onced.ListRequest{Tenant: r.Tenant, AllTenants: r.AllTenants, OfService: r.OfService, Scope: r.Scope, Limit: r.Limit, Cursor: r.Cursor}
	page, err := k.list(ctx, list, store.ListQuery{NextKey: matcher.Next})
	return admin.SearchResult{ListResult: page, HashedScope: matcher.HashedScope()}, err
}
