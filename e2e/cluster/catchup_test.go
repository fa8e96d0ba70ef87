//go:build e2e && linux

package cluster

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/faults"
	"github.com/onced/onced/lab/testenv"
)

// slowLink is a TCP proxy whose connections share a limited rate toward their target.
type slowLink struct {
	rate int // in bytes per second

	mu   sync.Mutex
	free time.Time // when the link has sent what it has accepted
}

// addSlowNode adds a node that the others reach through a slowLink. It does not start the node.
func addSlowNode(c *rig.Cluster, rate int) *harness.Node {
	c.T.Helper()
	n, err := c.Add(c.Nodes[0])
	c.Must(err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	c.Must(err)
	c.T.Cleanup(func() { l.Close() })
	n.Settings["cluster_advertise"] = l.Addr().String()
	link := &slowLink{rate: rate}
	go func() {
		for from, err := l.Accept(); err == nil; from, err = l.Accept() {
			go link.serve(from, n.Peer)
		}
	}()
	return n
}

func (l *slowLink) serve(from net.Conn, target string) {
	defer from.Close()
	to, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer to.Close()
	go func() {
		_, _ = io.Copy(from, to)
		from.Close()
	}()
	for buffer := make([]byte, l.rate/100); ; {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		time.Sleep(l.delay(n))
		if _, err := to.Write(buffer[:n]); err != nil {
			return
		}
	}
}

// delay returns how long it takes until the link has sent n more bytes. It makes up for short pauses of the proxy.
func (l *slowLink) delay(n int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if earliest := time.Now().Add(-100 * time.Millisecond); l.free.Before(earliest) {
		l.free = earliest
	}
	l.free = l.free.Add(time.Duration(n) * time.Second / time.Duration(l.rate))
	return time.Until(l.free)
}

const largeBody = 256 << 10

// bulk writes large responses, and remembers the keys but not their bodies.
type bulk struct {
	keeper onced.Keeper
	prefix uint64 // of the keys
	small  int    // the number of small entries before each response
	random bool   // whether the bodies take as much space in the table as in the log

	mu   sync.Mutex
	keys []int
}

func (b *bulk) id(i int) onced.ID { return rig.ID(fmt.Sprintf("%x-%d", b.prefix, i)) }

func (b *bulk) response(i int) *onced.Response {
	body := make([]byte, largeBody)
	varying := body[:16]
	if b.random {
		varying = body
	}
	rand.NewChaCha8([32]byte{byte(i), byte(i >> 8), byte(i >> 16)}).Read(varying)
	return &onced.Response{Status: 201, Body: body}
}

func (b *bulk) write(_ context.Context, _, i int) error {
	ctx := context.Background() // a pair finishes after the end of the run
	for j := range b.small {
		if _, err := b.keeper.Reserve(ctx, rig.Reservation(fmt.Sprint(b.id(i).Key, "-", j), "writer")); err != nil {
			return err
		}
	}
	r, err := b.keeper.Reserve(ctx, rig.Reservation(string(b.id(i).Key), "writer"))
	if err != nil {
		return err
	}
	if _, err := b.keeper.Complete(ctx, onced.CompleteRequest{ID: b.id(i), Token: r.Record.Token, Response: b.response(i)}); err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.keys = append(b.keys, i)
	return nil
}

// fillTable writes responses of the given total size.
func fillTable(c *rig.Cluster, random bool, bytes int) *bulk {
	c.T.Helper()
	b := &bulk{keeper: c.Keeper, prefix: rand.Uint64(), random: random}
	if r := harness.RunLoad(c.T.Context(), harness.LoadOptions{Callers: 4, Count: bytes / largeBody}, b.write); r.Failed() > 0 {
		c.T.Fatalf("%d writes failed, for example: %v", r.Failed(), r.LastError)
	}
	return b
}

// startLoad writes the given bytes per second, until the caller calls stop.
func startLoad(c *rig.Cluster, rate int, form rig.Form) (b *bulk, stop func()) {
	b = &bulk{keeper: c.Keeper, prefix: rand.Uint64(), small: form.Pick(50, 0)} // A node always keeps its last 64 entries.
	ctx, cancel := context.WithCancel(c.T.Context())
	done := make(chan harness.LoadResult)
	go func() {
		done <- harness.RunLoad(ctx, harness.LoadOptions{Callers: 8, Duration: time.Hour, Rate: float64(rate) / largeBody}, b.write)
	}()
	stop = sync.OnceFunc(func() {
		cancel()
		r := <-done
		c.T.Logf("the load was %.1f MiB/s for %s", r.PerSecond()*largeBody/(1<<20), r.Elapsed.Round(time.Second))
		if r.Failed() > 0 {
			c.T.Errorf("%d writes failed, for example: %v", r.Failed(), r.LastError)
		}
	})
	c.T.Cleanup(stop)
	return b, stop
}

// verifyOn reads all acknowledged responses from the table of one node.
func (b *bulk) verifyOn(c *rig.Cluster, n *harness.Node) {
	c.T.Helper()
	k := c.Only(n)
	r := harness.RunLoad(c.T.Context(), harness.LoadOptions{Callers: 4, Count: len(b.keys)}, func(ctx context.Context, _, i int) error {
		got, err := k.Get(ctx, onced.GetRequest{ID: b.id(b.keys[i]), Stale: true})
		if err == nil && !got.Response.Equal(b.response(b.keys[i])) {
			err = fmt.Errorf("%s has another response", b.id(b.keys[i]).Key)
		}
		return err
	})
	if r.Failed() > 0 {
		c.T.Errorf("%s: %d of %d records are wrong, for example: %v", n.Name, r.Failed(), len(b.keys), r.LastError)
	}
}

func countInLog(n *harness.Node, text string) int {
	log, _ := os.ReadFile(n.Log) // A missing log counts as empty.
	return strings.Count(string(log), text)
}

// TestJoinThroughSlowLink joins a node under load. Far more log is written during the copy than the leader usually keeps.
func TestJoinThroughSlowLink(t *testing.T) {
	t.Parallel()
	testJoinThroughSlowLink(t, rig.Short)
}

func testJoinThroughSlowLink(t *testing.T, form rig.Form) {
	table, link, rate, limit, env := 4<<20, 768<<10, 256<<10, rig.Timeout, []string{faults.LogBytes(16 << 10)}
	if form == rig.Long {
		table, link, rate, limit, env = 2200<<20, 20<<20, 12<<20, 8*time.Minute, nil
	}
	c := rig.NewCluster(t, 1, func(n *harness.Node) { n.Env = env })
	c.StartNodes()
	before := fillTable(c, true, table)
	if form == rig.Short {
		passSmallEntries(c, c.Nodes...)
	}
	during, stop := startLoad(c, rate, form)
	added := addSlowNode(c, link)
	c.Must(added.Start())
	wantOneCopy(c, added, limit)
	stop()
	c.Verify(nil)
	before.verifyOn(c, added)
	during.verifyOn(c, added)
}

// TestNewLeaderDuringCopy suspends the leader during a copy. It must finish the copy after another node has taken over.
func TestNewLeaderDuringCopy(t *testing.T) {
	t.Parallel()
	c := rig.StartCluster(t, func(n *harness.Node) { n.Env = []string{faults.LogBytes(16 << 10)} })
	before := fillTable(c, true, 4<<20)
	passSmallEntries(c, c.Nodes...)
	voters, added := c.Except(), addSlowNode(c, 512<<10)
	c.Must(added.Start())
	rig.Eventually(t, func() error { return statusHas(t, voters[0], "MiB of the key table") })
	leader := c.AwaitLeader()
	c.Must(leader.Signal(unix.SIGSTOP))
	c.AwaitLeader(leader)
	c.Must(leader.Signal(unix.SIGCONT))
	passSmallEntries(c, voters...)
	wantOneCopy(c, added, rig.Timeout)
	c.Verify(nil)
	before.verifyOn(c, added)
}

// wantOneCopy waits until a new node is ready, and verifies that it has needed only one copy.
func wantOneCopy(c *rig.Cluster, n *harness.Node, limit time.Duration) {
	c.T.Helper()
	start := time.Now()
	ctx, cancel := context.WithTimeout(c.T.Context(), limit)
	defer cancel()
	err := c.WaitReady(ctx, n)
	copies := countInLog(n, "restored the table from a snapshot")
	c.T.Logf("after %s, %s has restored %d copies", time.Since(start).Round(time.Second), n.Name, copies)
	c.Must(err)
	if copies != 1 {
		c.T.Errorf("%s has restored %d copies, want 1", n.Name, copies)
	}
}

// passSmallEntries writes more entries than a node always keeps, and waits until the nodes have a snapshot of them.
func passSmallEntries(c *rig.Cluster, list ...*harness.Node) {
	c.T.Helper()
	for range 70 {
		_, err := c.Reserve(c.T.Context(), rig.Reservation(fmt.Sprint("small-", rand.Uint64()), "writer"))
		c.Must(err)
	}
	s, err := c.AwaitLeader().Status(c.T.Context())
	c.Must(err)
	fillTable(c, false, largeBody) // so that a snapshot is due
	for _, n := range list {
		rig.Eventually(c.T, func() error {
			m, err := n.Metrics(c.T.Context())
			if err == nil && m["onced_last_snapshot_index"] < float64(s.CommitIndex) {
				err = fmt.Errorf("%s has no snapshot of entry %d", n.Name, s.CommitIndex)
			}
			return err
		})
	}
}

// TestCopyOnFullDisk fills most of the leader's disk during a copy. The leader must give up the copy and free its space
// while it is still ready.
func TestCopyOnFullDisk(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, 1, func(n *harness.Node) { n.Env = []string{faults.LogBytes(1)} })
	leader := c.Nodes[0]
	c.Must(os.Mkdir(leader.Data, 0o700))
	testenv.Root(t, "mounting a small file system", unix.Mount("tmpfs", leader.Data, "tmpfs", 0, "size=256m,mode=700"))
	t.Cleanup(func() {
		leader.Kill()
		if err := unix.Unmount(leader.Data, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	c.StartNodes()
	fillTable(c, true, 16<<20)
	passSmallEntries(c, leader)
	c.Must(addSlowNode(c, 128<<10).Start())
	rig.Eventually(t, func() error { return statusHas(t, leader, "MiB of the key table") })
	fillTable(c, false, 40<<20)
	kept := func() (segments, checkpoints int) {
		logs, _ := filepath.Glob(filepath.Join(leader.Data, "raft", "log", "*.log")) // The patterns are valid.
		dirs, _ := filepath.Glob(filepath.Join(leader.Data, "snapshots", "checkpoint-*"))
		return len(logs), len(dirs)
	}
	passSmallEntries(c, leader)
	if segments, checkpoints := kept(); segments < 5 || checkpoints != 1 {
		t.Fatalf("during the copy, the leader has %d segments and %d checkpoints", segments, checkpoints)
	}

	var disk unix.Statfs_t
	c.Must(unix.Statfs(leader.Data, &disk))
	ballast := int(disk.Bavail)*int(disk.Bsize) - 40<<20 // The minimum is 13 MiB.
	c.Must(os.WriteFile(filepath.Join(leader.Data, "ballast"), make([]byte, ballast), 0o600))
	rig.Eventually(t, func() error { return statusHas(t, leader, "enlarge the disks") })
	rig.Eventually(t, func() error {
		if segments, checkpoints := kept(); segments > 2 || checkpoints > 0 {
			return fmt.Errorf("the leader still has %d segments and %d checkpoints", segments, checkpoints)
		}
		return nil
	})
	m, err := leader.Metrics(t.Context())
	c.Must(err)
	for name, want := range map[string]float64{
		"onced_ready": 1, "onced_catch_up_abandoned_total": 1, "onced_catch_up_remaining_bytes": 0, `onced_finding{kind="catch_up"}`: 1,
	} {
		if got, ok := m[name]; !ok || got != want {
			t.Errorf("%s is %v, want %v", name, got, want)
		}
	}
}

// statusHas returns nil if one of the cluster's problems contains the text.
func statusHas(t *testing.T, n *harness.Node, text string) error {
	s, err := n.Status(t.Context())
	if err == nil && !strings.Contains(strings.Join(s.Problems, "\n"), text) {
		err = fmt.Errorf("the problems %q do not contain %q", s.Problems, text)
	}
	return err
}
