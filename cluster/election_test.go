package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cluster/internal/catchup"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/lab/memnet"
)

// TestElectionTime cuts off the leader several times and limits the virtual time until another node
// leads. One of the other nodes misses the last entry, so it cannot win.
func TestElectionTime(t *testing.T) {
	const timeout = 400 * time.Millisecond
	inVirtualTime(t, func(c *cluster.Config) { c.ElectionTimeout = timeout }, func(c *virtualCluster) {
		for i := range 20 {
			time.Sleep(5 * time.Second) // until the old leader has caught up
			leader := c.leader()
			c.net.Cut(c.peers[leader].ID, c.peers[(leader+1+i%2)%3].ID)
			write(t, c.nodes[leader], fmt.Sprint(i))
			if took := c.changeLeader(); took > timeout*3/2 {
				t.Errorf("another node leads after %v, want at most %v", took, timeout*3/2)
			}
		}
	})
}

// TestLeaderCutOff cuts the leader off from the other nodes. It must soon refuse calls, because
// callers that prefer the leader would otherwise wait there although another node can decide.
func TestLeaderCutOff(t *testing.T) {
	inVirtualTime(t, func(*cluster.Config) {}, func(c *virtualCluster) {
		ctx, start := context.Background(), time.Now()
		r := onced.ReserveRequest{ID: id("k"), Fingerprint: "f", Owner: "o"}
		old := c.leader()
		c.cutOff(old)
		var calls sync.WaitGroup
		check := func(call string, err error) {
			if took := time.Since(start); codeOf(err) != onced.CodeUnavailable || took > time.Second {
				t.Errorf("%s: got the error %v after %s, want %s within a second", call, err, took, onced.CodeUnavailable)
			}
		}
		calls.Go(func() {
			_, err := c.nodes[old].Reserve(ctx, r)
			check("reserve", err)
		})
		calls.Go(func() {
			_, err := c.nodes[old].Get(ctx, onced.GetRequest{ID: r.ID})
			check("get", err)
		})
		calls.Wait()
		if _, err := c.nodes[(old+1)%3].Reserve(ctx, r); err != nil || time.Since(start) > 1200*time.Millisecond {
			t.Errorf("reserving at another node: %v after %s", err, time.Since(start))
		}
		c.net.Heal()
		c.waitReady()
		c.checkReserve(old, "later", "")
	})
}

// TestDeposedLeaderCommitsNothing pauses the replication of a leader that shares an uncommitted entry with one of four
// followers. The leader then receives its successor's snapshot, which leaves the entry in its log, and a commit index
// beyond the entry. The follower is still in the old term, and must not receive that commit index.
func TestDeposedLeaderCommitsNothing(t *testing.T) {
	for _, pipelines := range []bool{false, true} {
		t.Run(fmt.Sprint("pipelines=", pipelines), func(t *testing.T) {
			links := map[string]*pausableLink{}
			withVirtualNodes(t, 5, func(cfg *cluster.Config) {
				cfg.TrailingBytes = 1
				link, listen := &pausableLink{}, cfg.Listen
				links[cfg.NodeID] = link
				cfg.Listen = func(serverID string) (_ peer.Link, err error) {
					link.Link, err = listen(serverID)
					return link, err
				}
				if pipelines {
					cfg.Listen = withPipelines(cfg.Listen)
				}
			}, func(c *virtualCluster) { deposeDuringReplication(c, links) })
		})
	}
}

func deposeDuringReplication(c *virtualCluster, links map[string]*pausableLink) {
	t, old, lagging := c.t, c.leader(), c.follower()
	write(t, c.nodes[old], "before")
	c.waitEqualTables()

	var reachOld atomic.Bool
	oldName := c.peers[old].ID
	inMinority := func(name string) bool { return name == oldName || name == c.peers[lagging].ID }
	c.net.SetHook(func(m memnet.Message) memnet.Fault {
		// The old leader's heartbeats must not find the later term, because that would end all of its messages.
		passes := reachOld.Load() && (m.To == oldName || m.From == oldName && m.Path != memnet.Raft)
		return memnet.Fault{Refuse: inMinority(m.From) != inMinority(m.To) && !passes}
	})
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err := c.nodes[old].Reserve(ctx, onced.ReserveRequest{ID: id("uncommitted"), Fingerprint: "f", Owner: "o"})
	committed := c.nodes[old].CommitIndex()
	if last := c.nodes[lagging].LastLogIndex(); err == nil || last <= committed {
		t.Fatalf("got the error %v and a log up to entry %d, want an uncommitted entry after %d", err, last, committed)
	}
	resume := links[oldName].pauseReplication()
	defer resume()

	time.Sleep(time.Second) // until the leader has stepped down
	successor := c.nodes[c.leader()]
	for i := range 40 { // more entries than minTrailingLogs
		write(t, successor, fmt.Sprint("after-", i))
	}
	if err := successor.TakeSnapshot(); err != nil {
		t.Fatal(err)
	}
	for _, link := range links {
		link.noEntries.Store(&oldName) // The first entry after the snapshot would replace the whole log.
	}
	reachOld.Store(true)
	waitFor(t, "the successor's commit index", func() error {
		if index := c.nodes[old].CommitIndex(); index <= committed {
			return fmt.Errorf("got %d", index)
		}
		return nil
	})
	if _, err := c.nodes[old].LogEntry(committed + 1); err != nil {
		t.Fatalf("the old leader no longer has the uncommitted entry: %v", err)
	}

	resume()
	time.Sleep(100 * time.Millisecond)
	if applied, _ := c.nodes[lagging].TableMeta(); applied > committed {
		t.Fatalf("the follower has applied entry %d and has %d keys, want entry %d and 1 key", applied, c.nodes[lagging].Rows(), committed)
	}
}

// pausableLink can pause a leader's replication in virtual time, and withhold its entries from a member.
type pausableLink struct {
	peer.Link
	pause     atomic.Pointer[context.Context]
	noEntries atomic.Pointer[string] // the name of a member that receives no entries
}

// pauseReplication blocks the goroutines that replicate to healthy followers. Other callers of EncodePeer are not
// affected, because only those goroutines call it while the node leads.
func (l *pausableLink) pauseReplication() (resume func()) {
	ctx, resume := context.WithCancel(context.Background())
	l.pause.Store(&ctx)
	time.Sleep(50 * time.Millisecond) // more than twice the CommitTimeout
	l.pause.Store(nil)
	return resume
}

func (l *pausableLink) RaftTransport(timeout time.Duration) raft.Transport {
	return pausableTransport{l.Link.RaftTransport(timeout).(catchup.Transport), l}
}

type pausableTransport struct {
	catchup.Transport
	link *pausableLink
}

// EncodePeer is called after Raft has set the term of a message, and before it reads the commit index and the log.
func (t pausableTransport) EncodePeer(id raft.ServerID, addr raft.ServerAddress) []byte {
	if pause := t.link.pause.Load(); pause != nil {
		<-(*pause).Done()
	}
	return t.Transport.EncodePeer(id, addr)
}

func (t pausableTransport) AppendEntries(id raft.ServerID, addr raft.ServerAddress, request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) error {
	if name := t.link.noEntries.Load(); name == nil || *name != peer.NodeName(id) || len(request.Entries) == 0 {
		return t.Transport.AppendEntries(id, addr, request, response)
	}
	idle := *request // what the leader would send if it had no new entries
	idle.Entries, idle.LeaderCommitIndex = nil, min(request.LeaderCommitIndex, request.PrevLogEntry)
	return errors.Join(t.Transport.AppendEntries(id, addr, &idle, response), errors.New("the entries were withheld"))
}

// TestNotices verifies that every node knows the elections and warnings of all nodes, also of those that are down, and
// that each event appears once.
func TestNotices(t *testing.T) {
	notices := map[string]*logs.Notices{}
	adjust := func(cfg *cluster.Config) {
		cfg.Notices = logs.NewNotices()
		notices[cfg.NodeID] = cfg.Notices
	}
	inVirtualTime(t, adjust, func(c *virtualCluster) {
		want := []string{"info " + c.peers[c.leader()].ID + " is the leader now"}
		check := func(event string) {
			t.Helper()
			for i, n := range c.nodes {
				if n == nil {
					continue
				}
				var got []string
				for _, notice := range n.Status(context.Background()).Notices {
					got = append(got, notice.Level+" "+notice.Text)
				}
				if !slices.Equal(got, want) {
					t.Errorf("after %s, %s has the notices %q, want %q", event, c.peers[i].ID, got, want)
				}
			}
		}
		time.Sleep(time.Second) // until all nodes know the members
		check("the first election")
		old := c.peers[c.leader()].ID
		c.changeLeader()
		leader := c.leader()
		want = slices.Insert(want, 0, fmt.Sprintf("info %s is the leader now, instead of %s", c.peers[leader].ID, old))
		check("a change of the leader")

		other := (leader + 1) % 3
		notices[c.peers[other].ID].Add(admin.Notice{At: onced.InstantOf(time.Now()), Level: "warn", Text: "a warning"})
		want = slices.Insert(want, 0, "warn a warning")
		check("a warning")
		time.Sleep(time.Second)
		c.stop(other)
		time.Sleep(time.Minute)
		want = slices.Insert(want, 0, "warn "+c.peers[other].ID+" does not respond")
		check("a node is down")

		c.cutOff(leader)
		time.Sleep(time.Minute)
		want = slices.Insert(want, 0, "warn there is no leader")
		c.net.Heal()
		c.waitReady()
		next := "info " + c.peers[c.leader()].ID + " is the leader now"
		if c.leader() != leader {
			next += ", instead of " + c.peers[leader].ID
		}
		want = slices.Insert(want, 0, next)
		check("a minute without a leader")
		time.Sleep(time.Minute)
		c.start(other)
		c.waitReady()
		time.Sleep(time.Second)
		got := c.nodes[other].Status(context.Background()).Notices // without those from before its restart
		if name := c.peers[other].ID; got[0].Text != name+" responds again" || got[2].Text != name+" does not respond" {
			t.Errorf("after a node is back, it has the notices %v", got)
		}
	})
}
