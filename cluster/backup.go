package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/internal/admin"
)

// Backup opens a copy of the table that contains every write acknowledged before the call. With
// stale, it is a copy of this node's table as it is, and no leader is needed. Only one backup can
// be open at a time, because the files in it use disk space.
//
// The error is the problem unavailable.
func (n *Node) Backup(ctx context.Context, stale bool) (*admin.Backup, error) {
	if !n.backingUp.CompareAndSwap(false, true) {
		return nil, keys.Unavailable(errors.New("another backup of this node is running"))
	}
	finish := sync.OnceFunc(func() { n.backingUp.Store(false) })
	b, err := n.openBackup(ctx, stale)
	if err != nil {
		finish()
		return nil, keys.Unavailable(fmt.Errorf("backing up: %w", err))
	}
	b.ReadCloser = &backupReader{b.ReadCloser, finish}
	return b, nil
}

func (n *Node) openBackup(ctx context.Context, stale bool) (*admin.Backup, error) {
	if !stale {
		ctx, cancel := n.withRequestTimeout(ctx)
		defer cancel()
		if _, err := n.waitForLeaderIndex(ctx); err != nil {
			return nil, err
		}
	}
	if err := n.upkeep.useClusterKey(); err != nil { // The cluster may have changed it a moment ago.
		return nil, err
	}
	if !n.upkeep.hasPurged(n.table.Meta().AtRest.Erasures) { // A backup is a copy of the table's files.
		if err := n.table.Purge(ctx, func(string) {}); err != nil {
			return nil, err
		}
	}
	clusterID := n.table.Meta().ClusterID
	if clusterID == "" {
		return nil, errors.New("the table is empty")
	}
	b, err := n.table.OpenBackup()
	if err != nil {
		return nil, err
	}
	return &admin.Backup{ReadCloser: b.ReadCloser, Size: b.Size, Index: b.Index, ClusterID: clusterID}, nil
}

// backupReader calls finish when it is closed.
type backupReader struct {
	io.ReadCloser
	finish func()
}

func (r *backupReader) Close() error {
	defer r.finish()
	return r.ReadCloser.Close()
}
