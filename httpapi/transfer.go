package httpapi

import (
	"log/slog"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/wire"
)

// importsInTurn returns a handler that reads and stores one import at a time. An import needs many times the memory of its
// body, and the log would apply several of them one by one anyway.
func importsInTurn() func(*call) error {
	turn := make(chan struct{}, 1)
	return func(c *call) error {
		ctx, cancel := c.context(0, false)
		defer cancel()
		if !acquire(ctx, turn) {
			return onced.Problemf(onced.CodeUnavailable, "this node is busy with other imports; nothing was changed")
		}
		defer func() { <-turn }()
		return c.importItems()
	}
}

func (c *call) importItems() error {
	limit := max(maxBatchBytes, c.responseLimit())
	data, err := c.limitedBody("import", limit)
	if err != nil {
		return err
	}
	r, err := wire.DecodeImport(data)
	if err == nil {
		err = c.checkImport(r)
	}
	if err != nil {
		return err
	}
	items := r.Items
	for i := range items {
		if size := items[i].BodySize(); int64(size) > c.MaxResponseBytes && !admin.IsMemoID(items[i].ID) {
			return onced.Problemf(onced.CodeResponseTooLarge, "a response or value has %d bytes, but max_response_bytes is %d", size, c.MaxResponseBytes)
		}
	}
	ctx, cancel := c.context(0, true)
	defer cancel()
	outcomes, err := c.Transfer.Import(ctx, admin.ImportRequest{Items: items, Routes: r.Routes, MaxKeys: c.ImportMaxKeys})
	counts := map[admin.ImportOutcome]int{}
	for _, outcome := range outcomes {
		counts[outcome]++
	}
	c.audit("import", err, slog.Int("items", len(items)), slog.Int("added", counts[admin.ImportAdded]), slog.Int("updated", counts[admin.ImportUpdated]))
	if err != nil {
		return err
	}
	c.reply(http.StatusOK, "ok", wire.EncodeImported(outcomes))
	return nil
}

func (c *call) export() error {
	ctx, cancel := c.context(0, false)
	defer cancel()
	page, err := c.Transfer.Export(ctx, c.params["cursor"])
	c.audit("export", err, slog.Int("items", len(page.Items)))
	if err != nil {
		return err
	}
	c.reply(http.StatusOK, "ok", wire.EncodeExport(page))
	return nil
}
