package keys

import (
	"context"
	"encoding/base64"
	"fmt"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

var _ admin.Transfer = (*Calls)(nil)

// Import implements admin.Transfer.
func (k *Calls) Import(ctx context.Context, r admin.ImportRequest) ([]admin.ImportOutcome, error) {
	if err := r.Validate(); err != nil {
		return nil, err
	}
	isUsers := func(i admin.Item) bool { return i.Scope != stored.InternalScope } // The notifier imports its events.
	if err := k.node.CheckIntake(); err != nil && slices.ContainsFunc(r.Items, isUsers) {
		return nil, err
	}
	result, err := k.submit(ctx, fsm.ImportCommand(r), propose.CallerOwner)
	if err != nil {
		return nil, err
	}
	outcomes, err := fsm.ImportResult(result)
	if err != nil {
		return nil, err
	}
	return outcomes, k.eraseCopies(ctx, r.Items)
}

// Export implements admin.Transfer.
func (k *Calls) Export(ctx context.Context, cursor string) (admin.ExportResult, error) {
	from, err := ParseExportCursor(cursor)
	if err != nil {
		return admin.ExportResult{}, err
	}
	ctx, cancel := k.node.WithRequestTimeout(ctx)
	defer cancel()
	if _, err := k.node.WaitForLeaderIndex(ctx); err != nil {
		return admin.ExportResult{}, Unavailable(fmt.Errorf("exporting: %w", err))
	}
	items, next, err := k.table.Export(from)
	if err != nil {
		k.node.Fail(err)
		return admin.ExportResult{}, Unavailable(err)
	}
	return ExportPage(items, next, k.table.Meta()), nil
}

// ParseExportCursor returns the argument for store.Table.Export.
func ParseExportCursor(cursor string) (from []byte, _ error) {
	from, err := base64.RawURLEncoding.DecodeString(cursor)
	if err != nil {
		return nil, invalidCursor(cursor)
	}
	return from, nil
}

// ExportPage returns the page for the results of store.Table.Export. meta must be read after them.
func ExportPage(items []admin.Item, next []byte, meta fsm.Meta) admin.ExportResult {
	page := admin.ExportResult{
		Items:      slices.DeleteFunc(items, staysInCluster),
		NextCursor: base64.RawURLEncoding.EncodeToString(next),
	}
	if next == nil {
		page.Routes = fsm.ExportRoutes(meta)
	}
	return page
}

// staysInCluster reports whether the item is a lock for a lookup, which would never expire after an import, or the incident.
func staysInCluster(item admin.Item) bool {
	isLock := item.Scope == protect.InternalScope && item.State == onced.StateUnknown
	return isLock || item.ID == replicas.IncidentID
}
