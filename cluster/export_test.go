package cluster

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

// LocalStatus calls localStatus.
func (n *Node) LocalStatus() admin.ClusterStatus { return n.localStatus() }

// Fail calls fail.
func (n *Node) Fail(err error) { n.fail(err) }

// TakeSnapshot calls takeSnapshot.
func (n *Node) TakeSnapshot() error { return n.takeSnapshot(n.raft.Load()) }

// TableMeta returns the index and the metadata of the table.
func (n *Node) TableMeta() (uint64, fsm.Meta) { return n.applier.index.load(), n.table.Meta() }

// CheckDiskSpace calls checkDiskSpace.
func (n *Node) CheckDiskSpace() { n.checkDiskSpace() }

// LogLength returns the number of entries in the log.
func (n *Node) LogLength() uint64 {
	first, _ := n.dir.Logs().FirstIndex()
	last, _ := n.dir.Logs().LastIndex()
	return last - first + 1
}

// LogEntry returns an entry of the log.
func (n *Node) LogEntry(index uint64) (entry raft.Log, err error) {
	err = n.dir.Logs().GetLog(index, &entry)
	return entry, err
}

// TransferLeadership calls transferLeadership.
func (n *Node) TransferLeadership() error { return n.transferLeadership(n.raft.Load(), nil) }

// IndexConfirmedBy reports whether a read by a caller in the given term needs no other node.
func (n *Node) IndexConfirmedBy(caller *Node, term uint64) bool {
	_, ok := n.indexConfirmedBy(append(appendVarints(nil, term), caller.serverID...))
	return ok
}

// SetMaxLevel makes the node report the feature level of an older release.
func (c *Config) SetMaxLevel(level uint32) { c.maxLevel = level }

// AgreeOnLevel makes the leader write entries of the given version.
func (n *Node) AgreeOnLevel(level uint32) { n.agreedLevel.Store(level) }

// Memberships returns the names of the members after each change in the log. Learners are in parentheses.
func (n *Node) Memberships() (all []string) {
	var entry raft.Log
	for i := uint64(1); n.dir.Logs().GetLog(i, &entry) == nil; i++ {
		if entry.Type != raft.LogConfiguration {
			continue
		}
		var names []string
		for _, m := range raft.DecodeConfiguration(entry.Data).Servers {
			name := peer.NodeName(m.ID)
			if m.Suffrage != raft.Voter {
				name = "(" + name + ")"
			}
			names = append(names, name)
		}
		all = append(all, strings.Join(names, " "))
	}
	return all
}

// Expire calls expire.
func (n *Node) Expire(overdue time.Duration) bool { return n.expire(context.Background(), overdue) }

// Rows returns the number of rows in the node's table, including those that have expired.
func (n *Node) Rows() (rows int) {
	_ = n.table.ListAll(store.ListQuery{}, func(store.ListRow) error {
		rows++
		return nil
	})
	return rows
}

// LastLogIndex returns the index of the last entry that is written to the log.
func (n *Node) LastLogIndex() uint64 {
	last, _ := n.dir.Logs().LastIndex()
	return last
}

// CloseFiles closes what Shutdown leaves open if Raft does not stop in time.
func (n *Node) CloseFiles() error { return errors.Join(n.applier.closeMark(), n.dir.Close()) }

// CommitIndex returns Raft's commit index.
func (n *Node) CommitIndex() uint64 { return n.raft.Load().CommitIndex() }

// Findings returns the node's own findings.
func (n *Node) Findings() []admin.Finding { return n.findings.List() }

// DelayTable makes the node apply entries that much later than the others. It works only in virtual time.
func (n *Node) DelayTable(d time.Duration) {
	synctest.Wait() // until the applier is idle
	n.applier.caughtUp = func() bool {
		sleep(n.ctx, time.Until(time.UnixMilli(n.table.Meta().Clock).Add(d)))
		return true
	}
}

// CountChecksumCalls counts the calls for the node's checksum from now on.
func (n *Node) CountChecksumCalls() *atomic.Int64 {
	calls := new(atomic.Int64)
	n.link.Handle(pathChecksum, func(ctx context.Context, request []byte) ([]byte, error) {
		calls.Add(1)
		return n.checksums.handle(ctx, request)
	})
	return calls
}
