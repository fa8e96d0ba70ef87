package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/cluster/internal/clock"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/legacy"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/wire"
	"github.com/onced/onced/store"
)

// OfflineConfig contains the settings for changing a data directory while no node uses it.
type OfflineConfig struct {
	NodeID  string
	DataDir string
	Address string // of the node's cluster port, host:port; the node corrects it when it becomes the leader
	Logger  *slog.Logger
	FS      vfs.FS // see store.Options

	EncryptionKeys *crypt.Ring // see Config; optional

	Progress store.Progress // of a restore; optional
	Before   *uint64        // a recovery discards this log entry and all later ones; optional
}

func (c OfflineConfig) check() error {
	if err := errors.Join(peer.CheckNodeID(c.NodeID), peer.CheckAddr(c.Address)); err != nil {
		return bootstrap.Refusef("%w", err)
	}
	return nil
}

// checkDataDir refuses a path that no node has used. Opening it would create a data directory there.
func checkDataDir(path string) error {
	switch _, err := os.Stat(filepath.Join(path, "identity.json")); {
	case errors.Is(err, os.ErrNotExist):
		return bootstrap.Refusef("%s is not the data directory of a node: check --data-dir and its mount", path)
	case err != nil:
		return bootstrap.Refusef("%w", disk.ExplainIn(path, err))
	}
	return nil
}

// newCluster returns a new cluster whose only member is the node.
func (c OfflineConfig) newCluster(gap routelist.GapCause) store.NewCluster {
	return store.NewCluster{
		ClusterID: bootstrap.NewClusterID(), NodeID: c.NodeID, ServerID: peer.NewServerID(c.NodeID), Address: c.Address, Gap: gap,
	}
}

// Restore creates the data directory of a new cluster's first node from a backup. Holders of
// reservations in the backup can complete them in the new cluster with the same tokens. After an
// error, the directory is empty.
func Restore(c OfflineConfig, backup io.Reader) (clusterID string, origin store.Origin, err error) {
	if err := c.check(); err != nil {
		return "", origin, err
	}
	cluster := c.newCluster(routelist.GapRestore)
	options := store.RestoreOptions{NewCluster: cluster, Logger: c.Logger, FS: c.FS, Progress: c.Progress, Keys: c.EncryptionKeys}
	options.Naming = successor(cluster.ClusterID)
	origin, err = store.RestoreBackup(c.DataDir, backup, options)
	return options.Naming.ClusterIDAfter(origin.ClusterID), origin, err
}

// successor derives the ID of a restored cluster from a random ID, so that running callers recognize the cluster.
type successor string

// ClusterIDAfter implements store.Naming.
func (s successor) ClusterIDAfter(old string) string { return wire.SuccessorID(old, string(s)) }

// Recovery turns the last remaining node of a cluster into the only member of a new one.
// PlanRecovery creates it.
type Recovery struct {
	Plan RecoveryPlan
	cfg  OfflineConfig
	dir  *store.Dir
}

// RecoveryPlan describes the data directory before the recovery.
type RecoveryPlan struct {
	ClusterID string
	NodeID    string
	Removed   bool           // the node was removed from the cluster
	Members   []admin.Member // the last membership that the node knew
	LastIndex uint64         // of the last log entry
	LastTerm  uint64         // of the last log entry
	LastStamp time.Time      // the cluster's time at the last entry with a time
	Applied   uint64         // the index of the last entry in the table, which was committed
	Undecided uint64         // the number of later entries, which may have been committed
	LastToken uint64         // in the table

	// These fields are set with OfflineConfig.Before.
	Discarded uint64   // the number of undecided entries that do not take effect
	Calls     []string // describes the commands in the first of them
}

// PlanRecovery opens the data directory and describes it. It does not change anything. The caller
// must close the Recovery.
func PlanRecovery(c OfflineConfig) (*Recovery, error) {
	if err := c.check(); err != nil {
		return nil, err
	}
	if err := checkDataDir(c.DataDir); err != nil {
		return nil, err
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	dir, err := store.Open(c.DataDir, store.Options{
		Fatal:      func(error) {}, // each write also returns its error
		StallLimit: time.Minute, Logger: c.Logger, FS: c.FS, Keys: crypt.Optional(c.EncryptionKeys), Work: store.WorkRecover,
	})
	if err != nil {
		return nil, bootstrap.Refusef("%w", err)
	}
	r := &Recovery{cfg: c, dir: dir}
	if err := r.plan(); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return r, nil
}

func (r *Recovery) plan() error {
	id, ok := r.dir.Identity()
	table := r.dir.Table()
	last, err := r.dir.Logs().LastIndex()
	switch {
	case err != nil:
		return fmt.Errorf("reading the Raft log: %w", err)
	case !ok || last == 0 && table.Applied() == 0:
		return bootstrap.Refusef("%s contains no data of a cluster, so there is nothing to recover", r.cfg.DataDir)
	case id.NodeID != r.cfg.NodeID:
		return bootstrap.Refusef("the data directory %s belongs to node %s of cluster %s, not to %s",
			r.cfg.DataDir, id.NodeID, id.ClusterID, r.cfg.NodeID)
	}
	meta := table.Meta()
	r.Plan = RecoveryPlan{
		ClusterID: id.ClusterID, NodeID: id.NodeID, Removed: id.Phase == store.PhaseRemoved,
		LastIndex: table.Applied(), LastTerm: table.AppliedTerm(), Applied: table.Applied(),
		LastStamp: time.UnixMilli(meta.Clock).UTC(), LastToken: meta.LastToken,
	}
	if err := r.readLog(last); err != nil || r.cfg.Before == nil {
		return err
	}
	return r.planDiscard(*r.cfg.Before)
}

// readLog finds the last membership, and the entries that are not in the table.
func (r *Recovery) readLog(last uint64) error {
	var members []raft.Server
	snapshots, err := r.dir.Snapshots().List()
	if err != nil {
		return fmt.Errorf("reading the snapshots: %w", err)
	}
	first, err := r.dir.Logs().FirstIndex()
	if err != nil {
		return fmt.Errorf("reading the Raft log: %w", err)
	}
	if len(snapshots) > 0 {
		members, first = snapshots[0].Configuration.Servers, max(first, snapshots[0].Index+1)
	}
	for i := max(first, 1); i <= last; i++ {
		var entry raft.Log
		if err := r.dir.Logs().GetLog(i, &entry); err != nil {
			return fmt.Errorf("reading entry %d of the Raft log: %w", i, err)
		}
		switch {
		case entry.Type == raft.LogConfiguration:
			members = raft.DecodeConfiguration(entry.Data).Servers
		case entry.Type == raft.LogCommand && i > r.Plan.Applied:
			if err := r.readCommands(entry); err != nil {
				return err
			}
		}
		if i == last && last > r.Plan.Applied {
			r.Plan.LastIndex, r.Plan.LastTerm, r.Plan.Undecided = last, entry.Term, last-r.Plan.Applied
		}
	}
	for _, m := range members {
		r.Plan.Members = append(r.Plan.Members, describeMember(m, ""))
	}
	return nil
}

// readCommands adds an entry that is not in the table to the plan.
func (r *Recovery) readCommands(entry raft.Log) error {
	discarded := r.cfg.Before != nil && entry.Index >= *r.cfg.Before
	e, _, err := legacy.DecodeEntry(entry.Data)
	if err != nil {
		if discarded && !Refused(err) {
			return nil
		}
		return badEntry(entry.Index, err)
	}
	r.Plan.LastStamp = time.UnixMilli(e.StampMs).UTC()
	if discarded && entry.Index == *r.cfg.Before {
		for _, c := range e.Commands {
			r.Plan.Calls = append(r.Plan.Calls, describeCall(c))
		}
	}
	return nil
}

// Run applies all entries that it does not discard, whether or not they were committed, and creates the new
// cluster. Its tokens are larger than any that the old cluster can have issued. The new cluster ID
// keeps out the members of the old cluster. After an interruption, Run must be repeated, and the
// node refuses to start before that.
func (r *Recovery) Run() (clusterID string, origin store.Origin, err error) {
	if err := r.dir.Begin(); err != nil {
		return "", origin, err
	}
	if err := r.applyLog(); err != nil {
		return "", origin, err
	}
	cluster := r.cfg.newCluster(routelist.GapRecover)
	// After an interruption, the table can already have an ID that no caller has seen. The identity changes last.
	cluster.ClusterID = wire.SuccessorID(r.Plan.ClusterID, cluster.ClusterID)
	origin, err = r.dir.CreateCluster(cluster)
	if err != nil {
		return "", origin, err
	}
	return cluster.ClusterID, origin, r.dir.Finish()
}

// applyLog applies the entries that are not in the table yet.
func (r *Recovery) applyLog() error {
	a := newOfflineApplier(r.dir, r.cfg.Logger)
	return a.replay(context.Background(), r.Plan.LastIndex-r.Plan.Discarded)
}

// newOfflineApplier returns an applier for replay, which returns its errors instead of calling fatal.
func newOfflineApplier(dir *store.Dir, log *slog.Logger) *applier {
	return newApplier(dir, clock.New(clock.Config{Wall: time.Now}), watch.New(1), log, nil, func() bool { return false })
}

// Close closes the data directory. It is unchanged unless Run was called.
func (r *Recovery) Close() error { return r.dir.Close() }

// planDiscard plans a recovery without the entries from an index on.
func (r *Recovery) planDiscard(index uint64) error {
	mark, err := r.dir.OpenCommitMark()
	if err != nil {
		return err
	}
	defer mark.Close()
	applied, _ := mark.Get() // The table has lost its latest entries when the node stopped.
	applied = max(applied, r.Plan.Applied)
	last := r.Plan.LastIndex
	if routes := r.dir.Table().Meta().Routes; routes != nil && routes.Gap == (routelist.Gap{Cause: routelist.GapRecover}) {
		last = max(last, applied+1) // An interrupted recovery may have deleted the log.
	}
	if index <= max(applied, 1) || index > last {
		return bootstrap.Refusef("--before is %d, but this node has applied all entries up to %d, and its log ends at %d; "+
			"pass the entry that its error names", index, applied, r.Plan.LastIndex)
	}
	r.Plan.Discarded = r.Plan.LastIndex + 1 - index
	return nil
}

// describeCall returns the kind of a command and its key, if it has one.
func describeCall(c *command.Command) string {
	message := c.ProtoReflect()
	kind := message.WhichOneof(message.Descriptor().Oneofs().ByName("kind"))
	call, ok := message.Get(kind).Message().Interface().(interface{ GetId() *command.ID })
	if !ok {
		return kind.TextName()
	}
	id := call.GetId()
	return fmt.Sprintf("%s: tenant %q, scope %q, key %q", kind.Name(), id.GetTenant(), id.GetScope(), id.GetKey())
}

// StoredKeys reads the keys in the data directory of a stopped node.
type StoredKeys struct{ dir *store.Dir }

// OpenEncryptedKeys opens a data directory, which can be encrypted, and updates its table from its log as the node would at
// its next start. It stops before an entry that cannot be applied, and logs what it leaves out. The caller must close the result.
func OpenEncryptedKeys(ctx context.Context, dataDir string, encryption crypt.Ring, log *slog.Logger) (*StoredKeys, error) {
	if err := checkDataDir(dataDir); err != nil {
		return nil, err
	}
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	options := store.Options{
		Fatal:      func(error) {}, // each write also returns its error
		StallLimit: time.Minute, Logger: log, Keys: encryption,
	}
	dir, err := store.Open(dataDir, options)
	recovering := errors.Is(err, store.ErrUnfinished)
	if recovering { // Unlike other work, a recovery has a whole table at each step.
		options.Work = store.WorkRecover
		dir, err = store.Open(dataDir, options)
	}
	if err != nil {
		return nil, bootstrap.Refusef("%w", err)
	}
	err = updateTable(ctx, dir, log, recovering)
	if err != nil && !errors.Is(err, errBadEntry) {
		return nil, errors.Join(err, dir.Close())
	}
	last, _ := dir.Logs().LastIndex() // It cannot fail.
	if applied := dir.Table().Applied(); applied < last {
		reason := cmp.Or(err, errors.New("this node has not applied them"))
		log.Warn("the export leaves out the last log entries", "from", applied+1, "to", last, "reason", reason)
	}
	return &StoredKeys{dir}, nil
}

func updateTable(ctx context.Context, dir *store.Dir, log *slog.Logger, recovering bool) error {
	a := newOfflineApplier(dir, log)
	if lost, err := readLostNote(dir); err != nil {
		return err
	} else if lost != nil || recovering {
		return a.replayAll(ctx)
	}
	mark, err := dir.OpenCommitMark()
	if err != nil {
		return err
	}
	return errors.Join(a.replayCommitted(ctx, mark), mark.Close())
}

// Export is like the method of admin.Transfer.
func (s *StoredKeys) Export(ctx context.Context, cursor string) (admin.ExportResult, error) {
	from, err := keys.ParseExportCursor(cursor)
	if err != nil {
		return admin.ExportResult{}, err
	}
	items, next, err := s.dir.Table().Export(from)
	if err = errors.Join(err, ctx.Err()); err != nil {
		return admin.ExportResult{}, fmt.Errorf("reading the data directory: %w", err)
	}
	return keys.ExportPage(items, next, s.dir.Table().Meta()), nil
}

// Close closes the data directory.
func (s *StoredKeys) Close() error { return s.dir.Close() }

// HasLostEntries reports whether the node has left its cluster, because the cluster lacks entries of this node.
func (r *Recovery) HasLostEntries() (bool, error) {
	lost, err := readLostNote(r.dir)
	return lost != nil, err
}
