package cluster

import (
	"context"
	"encoding/base64"
	"fmt"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/protect"
)

var _ onced.Transfer = (*Node)(nil)

// Import implements onced.Transfer.
func (n *Node) Import(ctx context.Context, r onced.ImportRequest) ([]onced.ImportOutcome, error) {
	if err := r.Validate(); err != nil {
		return nil, err
	}
	if err := n.requireLevel(fsm.ImportLevel, "an import"); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(r.Items, func(i onced.Item) bool { return i.Subject != nil || i.Declined || i.Allowed }) {
		if err := n.awaitGuardLevel(ctx); err != nil {
			return nil, err
		}
	}
	if slices.ContainsFunc(r.Items, func(i onced.Item) bool { return i.Erased }) {
		if err := n.awaitLevel(ctx, fsm.SecretsLevel, "an import of erased items"); err != nil {
			return nil, err
		}
	}
	result, err := n.submit(ctx, fsm.ImportCommand(r), propose.CallerOwner)
	if err != nil {
		return nil, err
	}
	return fsm.ImportResult(result)
}

// Export implements onced.Transfer.
func (n *Node) Export(ctx context.Context, cursor string) (onced.ExportResult, error) {
	from, err := base64.RawURLEncoding.DecodeString(cursor)
	if err != nil {
		return onced.ExportResult{}, invalidCursor(cursor)
	}
	ctx, cancel := n.withRequestTimeout(ctx)
	defer cancel()
	if _, err := n.waitForLeaderIndex(ctx); err != nil {
		return onced.ExportResult{}, unavailable(fmt.Errorf("exporting: %w", err))
	}
	items, next, err := n.table.Export(from)
	if err != nil {
		n.fail(err)
		return onced.ExportResult{}, unavailable(err)
	}
	return onced.ExportResult{Items: slices.DeleteFunc(items, isGatewayLock), NextCursor: base64.RawURLEncoding.EncodeToString(next)}, nil
}

// isGatewayLock reports whether the item is a lock for a lookup. After an import, it would never expire.
func isGatewayLock(item onced.Item) bool {
	return item.Scope == protect.InternalScope && item.State == onced.StateUnknown
}
