package store

import (
	"errors"
	"fmt"
	"math"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
)

// TokenGap is added to the table's last token when a new cluster takes over the table. It is larger
// than the number of tokens that the old cluster can have issued since.
const TokenGap = 1 << 32

// NewCluster describes a new cluster and its only member.
type NewCluster struct {
	ClusterID string // must be new
	NodeID    string
	ServerID  string // must be new
	Address   string // of the cluster port, host:port; the node corrects it when it becomes the leader

	Gap routelist.GapCause // why the table may lack keys; "" if it does not
}

// Origin describes the table that a new cluster took over.
type Origin struct {
	ClusterID  string // the ID of the cluster that wrote the table
	Index      uint64 // the last log entry in the table
	LastToken  uint64 // the largest token in the table
	TokensFrom uint64 // the new cluster issues larger tokens than this one
	Clock      int64  // the table's clock, in milliseconds of cluster time

	Routes *routelist.RouteList // with the gaps that they get when the new cluster starts; nil if there are none

	SuspendedTokens int // the API tokens that wait for a confirmation

	// RestoreBackup sets these fields.
	Records   int  // the number of records and values
	Converted bool // the backup has feature level 1
}

// CreateCluster turns the directory into that of the only member of a new cluster, which takes over the table. The
// table must contain all entries of the Raft log. The directory must have been opened with Options.Work, which keeps
// nodes from using it until Finish. After a crash, the steps can be repeated:
//
//  1. The table gets the new cluster's ID and its gap, and its last token is increased by TokenGap. Its API tokens
//     are suspended.
//  2. The Raft term becomes at least that of the table's last entry.
//  3. A snapshot of the table is taken, with a configuration that has one member.
//  4. The Raft log is deleted.
//  5. The directory gets its new identity.
func (d *Dir) CreateCluster(c NewCluster) (Origin, error) {
	index := d.table.Applied()
	if index == 0 {
		return Origin{}, errors.New("creating a cluster from this table: it is empty")
	}
	// The note can be ahead of the table, and the new cluster has other entries.
	if err := d.files.RemoveAll(d.files.path(unconfirmedFile)); err != nil {
		return Origin{}, fmt.Errorf("creating a cluster from this table: %w", err)
	}
	origin, err := d.table.changeCluster(c.ClusterID, c.Gap)
	if err == nil {
		err = d.resetRaft(c, index)
	}
	if err == nil {
		err = d.SetIdentity(Identity{ClusterID: c.ClusterID, NodeID: c.NodeID, ServerID: c.ServerID, Phase: PhaseMember})
	}
	if err != nil {
		return Origin{}, fmt.Errorf("creating a cluster from this table: %w", err)
	}
	return origin, nil
}

// resetRaft replaces Raft's state with a snapshot of the table at index.
func (d *Dir) resetRaft(c NewCluster, index uint64) error {
	term, err := d.stable.GetUint64([]byte(currentTermKey))
	if err != nil && !errors.Is(err, errNotFound) {
		return err
	}
	if err := d.stable.SetUint64([]byte(currentTermKey), max(term, d.table.AppliedTerm(), 1)); err != nil {
		return err
	}
	members := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(c.ServerID), Address: raft.ServerAddress(c.Address)}}}
	sink, err := d.snapshots.Create(1, index, max(d.table.AppliedTerm(), 1), members, index, nil)
	if err != nil {
		return err
	}
	if err := d.table.Snapshot().Persist(sink); err != nil {
		return err
	}
	return d.logs.DeleteRange(0, math.MaxUint64)
}

// changeCluster assigns the table to another cluster. The change is durable when it returns nil.
func (t *Table) changeCluster(clusterID string, gap routelist.GapCause) (Origin, error) {
	t.writes.Lock()
	state := *t.state.Load()
	origin := Origin{
		ClusterID: state.meta.ClusterID, Index: state.applied, LastToken: state.meta.LastToken,
		TokensFrom: state.meta.LastToken + TokenGap, Clock: state.meta.Clock,
	}
	if origin.TokensFrom >= uint64(onced.MaxToken) {
		t.writes.Unlock()
		return origin, fmt.Errorf("the last token, %d, is too close to the limit of %d", origin.LastToken, int64(onced.MaxToken))
	}
	state.meta.ClusterID, state.meta.LastToken = clusterID, origin.TokensFrom
	state.meta.MarkIndex, state.meta.MarkHistory = 0, 0 // they refer to the old log
	state.meta.APITokens = state.meta.APITokens.Suspended()
	origin.SuspendedTokens = state.meta.APITokens.Count(admin.APITokenSuspended, onced.Instant(state.meta.Clock))
	if gap != "" {
		state.meta = state.meta.WithGap(gap)
		origin.Routes = state.meta.RoutesAtStart()
	}
	err := t.use(func(d *db) error {
		return t.write(new(batchWriter), state)
	})
	t.writes.Unlock()
	if err != nil {
		return origin, err
	}
	return origin, t.Flush()
}
