package store

import (
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2"
	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
)

// Restore replaces the table with the one in a stream, which comes from SnapshotStore.Open or Table.OpenBackup. It
// must be called on the state machine's goroutine. Readers see the old table until the new one is complete, and so
// does a node that crashes:
//
//  1. The files are written to table-<n+1>.tmp, and verified. Those of a received snapshot are linked instead.
//  2. The directory is renamed to table-<n+1>.
//  3. The new table is opened. Its applied index must not be below that of the stream.
//  4. CURRENT is replaced, so that it names the new table.
//  5. Readers switch to the new table. The old table and the received bytes are removed.
//
// After an error, the old table remains in use, unless the error has ended the process. A snapshot of this node's own
// log has no effect if the table already contains its entries.
func (d *Dir) Restore(r io.Reader) error {
	if err := d.snapshots.restore(r); err != nil {
		return fmt.Errorf("restoring the table: %w", err)
	}
	return nil
}

func (s *SnapshotStore) restore(r io.Reader) error {
	l, err := readLabel(r)
	if err != nil {
		return err
	}
	if l.kind == labelSnapshot && s.table.Applied() >= l.index {
		// A leader that is behind may send an old snapshot. Restoring it would put the table behind this node's newest
		// snapshot.
		err = s.table.Flush()
	} else if received := s.receivedFiles(l); received != "" {
		err = s.table.replace(l, func(dir string) error { return s.files.linkTable(received, dir) })
	} else {
		err = s.table.replace(l, func(dir string) error { return s.files.unpack(r, dir) })
	}
	if err != nil {
		return err
	}
	s.removeReceived(s.table.Applied())
	return nil
}

// replace replaces the table with the one of a stream. create must durably write its files to a new directory.
func (t *Table) replace(l label, create func(dir string) error) error {
	next, state, err := t.prepare(l, create)
	if err != nil {
		return err
	}
	// After an error here, only the next Open can tell which table is current. So it is fatal.
	err = t.files.guard.do("switching to the restored table", func() error { return t.files.setCurrent(next.name) })
	if err != nil {
		return errors.Join(err, next.Close())
	}
	old := t.swap(next, state)
	if old == nil {
		return errors.Join(ErrClosed, next.Close())
	}
	if err := old.Close(); err != nil {
		return fmt.Errorf("closing the old table: %w", err)
	}
	if err := t.files.RemoveAll(t.files.path(old.name)); err != nil {
		t.opts.log.Warn("could not remove the old table; the next start tries again", "name", old.name, "error", err)
	}
	return nil
}

// prepare creates a table next to the current one.
func (t *Table) prepare(l label, create func(dir string) error) (*db, tableState, error) {
	f := t.files
	n, _ := tableNumber(t.db.name) // only the state machine's goroutine changes it
	name := tableName(n + 1)
	path := f.path(name)
	if err := create(path + tmpSuffix); err != nil {
		return nil, tableState{}, errors.Join(err, f.RemoveAll(path+tmpSuffix))
	}
	if err := f.RemoveAll(path); err != nil { // from an earlier attempt
		return nil, tableState{}, fmt.Errorf("removing %s: %w", path, err)
	}
	if err := f.publish(path); err != nil {
		return nil, tableState{}, err
	}
	next, state, err := openDB(f, t.opts, name)
	if err != nil {
		return nil, tableState{}, errors.Join(err, f.RemoveAll(path))
	}
	if err := next.setIndex(l, &state); err != nil {
		return nil, tableState{}, errors.Join(err, next.Close(), f.RemoveAll(path))
	}
	return next, state, nil
}

// setIndex makes the applied index that of the stream, unless the table comes from this node's log.
func (d *db) setIndex(l label, state *tableState) error {
	if l.kind == labelSnapshot {
		if state.applied < l.index {
			return fmt.Errorf("%w: the snapshot has index %d, but its table has %d", ErrDamaged, l.index, state.applied)
		}
		return nil
	}
	state.applied, state.term = l.index, l.term
	if err := d.Set(metaKey, state.append(nil), pebble.NoSync); err != nil {
		return fmt.Errorf("writing the applied index: %w", err)
	}
	return d.flush()
}

// swap makes next the current table for readers, and returns the old one, or nil if the table is closed.
func (t *Table) swap(next *db, state tableState) *db {
	t.writes.Lock()
	defer t.writes.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil
	}
	old := t.db
	t.db = next
	t.state.Store(&state)
	return old
}

// catchUp restores the newest snapshot if the table is behind it. This happens after a crash between the end of a
// transfer and the call to Restore. Without the snapshot's data, catchUp returns ErrBehind.
func (s *SnapshotStore) catchUp() error {
	newest, ok := s.newest()
	if applied := s.table.Applied(); ok && applied < newest.Index {
		if newest.received == "" {
			return fmt.Errorf("%w: it ends at entry %d and snapshot %s at entry %d", ErrBehind, applied, newest.ID, newest.Index)
		}
		s.log.Info("restoring the table from a snapshot that was received before the last shutdown",
			"id", newest.ID, "applied", applied, "index", newest.Index)
		if err := s.restoreFrom(newest); err != nil {
			return fmt.Errorf("restoring the table from snapshot %s: %w", newest.ID, err)
		}
	}
	s.removeReceived(s.table.Applied())
	return nil
}

// restoreFrom restores received data. It first verifies the files, which may have been on the disk for a long time.
func (s *SnapshotStore) restoreFrom(snap snapshot) error {
	for _, read := range []func(io.Reader) error{verifyStream, s.restore} {
		r, err := s.openReceived(snap)
		if err != nil {
			return err
		}
		if err := errors.Join(read(r), r.Close()); err != nil {
			return err
		}
	}
	return nil
}

func verifyStream(r io.Reader) error {
	if _, err := readLabel(r); err != nil {
		return err
	}
	return verifyBody(r)
}

// Progress receives reports while a restore or a migration reads all records.
type Progress interface {
	// Begin starts a step, which counts the given unit.
	Begin(step, unit string)
	// Advance reports how many units are done. An error ends the work.
	Advance(done, total int) error
}

// noProgress is the Progress of callers that set none.
type noProgress struct{}

func (noProgress) Begin(string, string)   {}
func (noProgress) Advance(int, int) error { return nil }

// verify decodes everything in the table, and returns the number of its records and values. A node decodes a record only
// when a request needs it, and stops if it cannot.
func (t *Table) verify(p Progress) (records int, err error) {
	err = t.use(func(d *db) error {
		total, err := d.countKeys()
		if err != nil {
			return err
		}
		total += int(t.Meta().Memory.Total())
		p.Begin("verify", "records")
		var links linkSum
		var memos int
		err = each(d, nil, func(key, value []byte) error {
			if err := d.decodeAny(key, value); err != nil {
				return fmt.Errorf("%w: %.200q: %w", ErrDamaged, key, err)
			}
			links.add(key, value)
			switch {
			case key[0] == spaceMemo:
				memos++
			case isStoredItem(key, value):
				records++
			default:
				return nil
			}
			return p.Advance(records+memos, total)
		})
		if err == nil && links != 0 {
			err = fmt.Errorf("%w: its pointers do not match its records", ErrDamaged)
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("verifying the table: %w", err)
	}
	return records, nil
}

// decodeAny returns an error unless this release can decode a key of the table and its value.
func (d *db) decodeAny(key, value []byte) (err error) {
	if len(key) == 0 {
		return errors.New("the key is empty")
	}
	switch key[0] {
	case spaceRow, spaceValue:
		if isPointer(value) {
			_, err = decodePointer(value)
		} else {
			err = decodeStored(d, fsm.DueItem{Value: key[0] == spaceValue}, value)
		}
	case spaceResponse: // It is verified with its row.
	case spaceKeepsAll:
	case spaceSession:
		_, err = fsm.DecodeSession(value)
	case spaceDecision, spaceDecisionByID:
		_, err = fsm.DecodeDecision(value)
	case spaceCancel:
		_, err = decodeUntil(value)
	case spaceDue:
		var item fsm.DueItem
		if item, err = decodeDue(key); err == nil && len(value) > 0 {
			err = decodeStored(d, item, value)
		}
	case spaceOpen, spaceKept:
		_, _, err = decodeID(key[1:])
	case spaceLabel:
		if isGuardKey(key) {
			_, err = fsm.DecodeRow(value)
		} else {
			_, _, err = decodeID(key[min(len(key), labelPrefixBytes):])
		}
	case spaceMarker:
		_, err = decodeValueID(key[1:])
	case spaceMemo:
		_, err = decodeMemo(key, value)
	case spaceMeta, spaceRoutes, spaceAPITokens, spaceAtRest, spaceMemory, spaceCounts: // They were decoded before.
	default:
		err = errors.New("this release does not know such keys")
	}
	return err
}

// isStoredItem reports whether a key of the table has a row or a value.
func isStoredItem(key, value []byte) bool {
	return isItemKey(key) && !isPointer(value) || key[0] == spaceDue && len(value) > 0
}

// decodeStored returns an error unless b is a complete row or value.
func decodeStored(from source, item fsm.DueItem, b []byte) error {
	if item.Value {
		_, err := fsm.DecodeValue(b)
		return err
	}
	row, err := fsm.DecodeRow(b)
	if err == nil && row.Detached {
		err = attachResponse(from, item.ID, row)
	}
	if err == nil && row.Phase == fsm.PhaseCompleted {
		_, err = fsm.DecodeResponse(row.Response)
	}
	return err
}

// linkSum is 0 after it has seen all pointers and all that they point to. Following each one would read the table in
// random order.
type linkSum uint64

func (s *linkSum) add(key, value []byte) {
	switch space := key[0]; {
	case space == spaceDue && len(value) > 0:
		*s -= linkSum(xxhash.Sum64(key))
	case (space == spaceRow || space == spaceValue) && isPointer(value):
		item := fsm.DueItem{Value: space == spaceValue}
		item.ID, _ = decodeValueID(key[1:]) // After an error, the sum does not match.
		item.At, _ = decodePointer(value)
		*s += linkSum(xxhash.Sum64(dueKey(nil, item)))
	}
}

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
