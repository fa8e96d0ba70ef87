package catchup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
)

// minRestoreRate is the speed at which the slowest member restores a copy, in bytes per second. Older releases write the
// whole table again, and do not say how far they are.
const minRestoreRate = 8 << 20

var (
	errGivenUp = errors.New("the copy was given up")
	errRemoved = errors.New("the member was removed")
)

// InstallSnapshot implements raft.Transport. After it returns, Raft closes data, which removes the table's checkpoint.
func (t transport) InstallSnapshot(id raft.ServerID, addr raft.ServerAddress, request *raft.InstallSnapshotRequest,
	response *raft.InstallSnapshotResponse, data io.Reader) error {
	if err := t.tracker.checkTerm(request.Term); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(t.tracker.ctx)
	defer cancel(nil)
	now := time.Now()
	c := &transfer{data: data, size: request.Size, cancel: cancel, began: now, readAt: now}
	if err := t.tracker.begin(raft.Server{ID: id, Address: addr}, request.LastLogIndex, c); err != nil {
		return err
	}
	err := t.Transport.InstallSnapshot(id, addr, request, response, peer.Transfer{Reader: c, Context: ctx})
	if err != nil {
		err = cmp.Or(context.Cause(ctx), err)
	}
	t.tracker.end(id, c, err == nil && response.Success, err)
	return err
}

// begin keeps the log from index on for a copy, or returns why the copy must not begin.
func (t *Tracker) begin(to raft.Server, index uint64, c *transfer) error {
	info, stuck := t.cfg.Describe(to), t.cfg.Stuck()
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.member(to.ID)
	if info.StartedAt != 0 && info.StartedAt != m.startedAt {
		if m.startedAt != 0 { // The operator may have removed the cause.
			m.pausedUntil = time.Time{}
		}
		m.startedAt = info.StartedAt
	}
	switch {
	case m.copy != nil:
		return errors.New("a copy from an earlier term is still running")
	case m.isPaused() && !stuck:
		return fmt.Errorf("the last copy has failed, and the next one begins after %s", m.pausedUntil.UTC().Format(time.RFC3339))
	case lacksSpace(info, c.size): // Raft would send the whole table before it reads the refusal.
		m.problem = fmt.Sprintf("%s cannot catch up, because it has not enough free disk space for a copy of the key table: "+
			"it needs %d MiB, and has %d MiB; enlarge its disk",
			peer.NodeName(to.ID), (uint64(c.size)+info.DiskMinBytes)>>20+1, info.DiskFreeBytes>>20)
		return errors.New(m.problem)
	}
	m.release()
	m.keep(index)
	m.copy, m.stored, m.problem = c, 0, ""
	return nil
}

func lacksSpace(info admin.MemberInfo, size int64) bool {
	return info.DiskMinBytes > 0 && info.DiskFreeBytes < info.DiskMinBytes+uint64(size)
}

// end records the result of a copy.
func (t *Tracker) end(id raft.ServerID, c *transfer, installed bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.members[id]
	if m == nil || m.copy != c { // Check has ended it.
		return
	}
	m.copy = nil
	switch {
	case installed:
		m.keep(m.index)
		m.copied, m.pausedUntil = true, time.Time{}
		t.cfg.Log.Info("a member has restored a copy of the table", "member", id, "bytes", c.size,
			"duration", time.Since(c.began).Round(time.Millisecond))
	case err == nil || c.left() == c.size || t.ctx.Err() != nil: // The term has ended, the member is down, or this node stops.
		m.release()
	case m.failures == 0: // A broken connection needs no pause, unless it happens again.
		m.failures++
		m.release()
	default:
		t.giveUp(id, m, max(time.Second, time.Since(c.began)), fmt.Sprintf("the copy has failed again (%.200q): check its log and its network", err))
	}
}

// transfer is a copy of the table that is being sent.
type transfer struct {
	data   io.Reader
	size   int64
	cancel context.CancelCauseFunc
	began  time.Time

	mu     sync.Mutex
	read   int64
	readAt time.Time
}

func (c *transfer) Read(p []byte) (int, error) {
	n, err := c.data.Read(p)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.read, c.readAt = c.read+int64(n), time.Now()
	return n, err
}

// left returns the number of bytes that have not been sent. c can be nil.
func (c *transfer) left() int64 {
	if c == nil {
		return 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.size - c.read
}

// isStalled reports whether the copy makes no progress. After the last byte, the member needs time to receive what is in
// the network's buffers, and to restore the table.
func (c *transfer) isStalled() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	limit := stallLimit
	if c.read >= c.size {
		limit += min(c.readAt.Sub(c.began), stallLimit) + time.Duration(c.size/minRestoreRate)*time.Second
	}
	return time.Since(c.readAt) > limit
}
