package month

import (
	"context"
	"errors"

	"github.com/onced/onced/internal/harness"
)

// size measures the disk space of a key: in the large table, and in small ones that show the effect of filling a table directly,
// and of tombstones.
func (m *measurement) size(ctx context.Context) error {
	if err := m.addSize(ctx, "Large table", m.large, m.Keys); err != nil {
		return err
	}
	keys := min(2*referenceKeys, m.Keys)
	return errors.Join(
		m.smallSize(ctx, "Small table, filled", history{keys, month}, 0),
		m.smallSize(ctx, "Small table, sent in batches", history{1, month}, keys),
		m.smallSize(ctx, "Small table, retention of 1 day and tombstones of 29", history{keys, day}, 0),
	)
}

// smallSize measures a table that has a history, and then receives more keys.
func (m *measurement) smallSize(ctx context.Context, name string, h history, more int) (err error) {
	n, err := m.newSmallNode(ctx, h)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.remove()) }()
	if _, err := n.start(ctx); err != nil {
		return err
	}
	if _, err := inBatches.send(ctx, n, harness.LoadOptions{Count: more / inBatches.keysPerCall}); err != nil {
		return err
	}
	if err := m.erase(ctx, n); err != nil { // A node purges a table of this size every hour.
		return err
	}
	return m.addSize(ctx, name, n, h.keys+more)
}

func (m *measurement) addSize(ctx context.Context, name string, n *node, keys int) error {
	metrics, err := n.Metrics(ctx)
	if err == nil {
		m.add(name+", disk space per key", "bytes", metrics["onced_table_disk_bytes"]/float64(keys))
	}
	return err
}
