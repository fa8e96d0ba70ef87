package httpapi

import (
	"net/http"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/wire"
)

func (c *call) search() error {
	r := admin.SearchRequest{ID: c.params["id"], Cursor: c.params["cursor"]}
	if _, ok := c.params["scope"]; ok {
		r.Scope = &c.id.Scope
	}
	var err error
	if r.Limit, err = c.params.limit(); err != nil {
		return err
	}
	if r.Tenant, r.AllTenants, err = c.listedTenant(); err != nil {
		return err
	}
	ctx, cancel := c.context(0, false)
	defer cancel()
	page, err := c.Searcher.Search(ctx, r)
	if err != nil {
		return err
	}
	page.Records = c.caller.visible(page.Records)
	c.reply(http.StatusOK, "ok", wire.EncodeSearch(page))
	return nil
}
