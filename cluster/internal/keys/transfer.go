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
	if err := k.checkImportLevel(ctx, r.Items); err != nil {
		return nil, err
	}
	var outcomes []admin.ImportOutcome
	part := r
	for rest := r.Items; ; part.Routes = nil {
		n := itemsOfOneCommand(rest)
		part.Items, rest = rest[:n], rest[n:]
		result, err := k.submit(ctx, fsm.ImportCommand(part), propose.CallerOwner)
		if err != nil {
			return nil, err
		}
		more, err := fsm.ImportResult(result)
		if err != nil {
			return nil, err
		}
		outcomes = append(outcomes, more...)
		if len(rest) == 0 {
			return outcomes, k.eraseCopies(ctx, r.Items)
		}
	}
}

func hasMemos(item admin.Item) bool { return admin.IsMemoID(item.ID) }

// checkImportLevel refuses memos while the table would store them as records, which would refuse no retry. It also refuses
// checked orders while some nodes would not know them.
func (k *Calls) checkImportLevel(ctx context.Context, items []admin.Item) error {
	memos := slices.ContainsFunc(items, hasMemos)
	checks := slices.ContainsFunc(items, func(i admin.Item) bool { return i.Checked })
	if !memos && !checks {
		return nil
	}
	ctx, cancel := k.node.WithRequestTimeout(ctx)
	defer cancel()
	if _, err := k.node.WaitForLeaderIndex(ctx); err != nil {
		return Unavailable(fmt.Errorf("importing: %w", err))
	}
	if checks && k.table.Meta().FeatureLevel() < fsm.UnconfirmedLevel {
		return errNoChecks
	}
	if memos && k.table.Meta().Memory == nil {
		return onced.Problemf(onced.CodeInvalidRequest, "remembered keys need feature level %d; start and upgrade all nodes first", admin.MemoryLevel)
	}
	return nil
}

// itemsOfOneCommand returns how many of the first items can be applied together. Many memos would hold up other requests.
func itemsOfOneCommand(items []admin.Item) int {
	const maxMemoBytes = 64 << 10
	var bytes int
	for i, item := range items {
		if hasMemos(item) {
			bytes += item.BodySize()
		}
		if bytes >= maxMemoBytes {
			return i + 1
		}
	}
	return len(items)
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
	end, err := k.table.TakeTurn(ctx)
	if err != nil {
		return admin.ExportResult{}, Unavailable(err)
	}
	defer end()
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
