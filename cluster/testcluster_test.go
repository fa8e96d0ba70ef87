package cluster_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cluster/internal/catchup"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/harness"
)

// testCluster runs nodes in this process, which are connected over TCP.
type testCluster struct {
	t      testing.TB
	peers  []cluster.Peer
	dirs   []string
	nodes  []*cluster.Node // nil for a node that is stopped
	adjust func(i int, c *cluster.Config)
}

// startCluster starts a cluster and waits until its nodes are ready. adjust can change each node's
// configuration. A test with several nodes belongs in a file with the tag slow, unless it runs in virtual time.
func startCluster(t testing.TB, nodes int, adjust func(i int, c *cluster.Config)) *testCluster {
	t.Helper()
	c := &testCluster{t: t, nodes: make([]*cluster.Node, nodes)}
	c.adjust = func(i int, cfg *cluster.Config) {
		// A busy machine can pause the process for longer than the default, and the leader would step down.
		if nodes > 1 {
			cfg.ElectionTimeout = 1500 * time.Millisecond
		}
		if adjust != nil {
			adjust(i, cfg)
		}
	}
	root := t.TempDir()
	for i := range nodes {
		c.peers = append(c.peers, cluster.Peer{ID: fmt.Sprintf("n%d", i+1), Address: freeAddr(t)})
		c.dirs = append(c.dirs, filepath.Join(root, c.peers[i].ID))
	}
	for i := range nodes {
		c.start(i)
	}
	t.Cleanup(c.stopAll)
	c.waitReady()
	return c
}

func freeAddr(t testing.TB) string {
	t.Helper()
	addr, err := harness.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

func (c *testCluster) config(i int) cluster.Config {
	cfg := cluster.Config{NodeID: c.peers[i].ID, DataDir: c.dirs[i], ClusterAddr: c.peers[i].Address, Peers: c.peers, Logger: testLogger(c.t)}
	if len(c.peers) == 1 {
		cfg.Peers = nil
	}
	if c.adjust != nil {
		c.adjust(i, &cfg)
	}
	return cfg
}

// alsoAdjust adds a function to adjust.
func (c *testCluster) alsoAdjust(f func(i int, c *cluster.Config)) {
	previous := c.adjust
	c.adjust = func(i int, cfg *cluster.Config) {
		if previous != nil {
			previous(i, cfg)
		}
		f(i, cfg)
	}
}

// testLogger discards the log unless ONCED_TEST_LOG is set.
func testLogger(t testing.TB) *slog.Logger {
	if os.Getenv("ONCED_TEST_LOG") == "" {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("test", t.Name())
}

// captureLog makes a node write its log to a buffer from its next start.
func (c *testCluster) captureLog(i int) *logBuffer {
	log := &logBuffer{}
	c.alsoAdjust(func(j int, cfg *cluster.Config) {
		if i == j {
			cfg.Logger = slog.New(slog.NewTextHandler(log, nil))
		}
	})
	return log
}

type logBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

func (c *testCluster) start(i int) {
	c.t.Helper()
	node, err := cluster.Open(context.Background(), c.config(i))
	if err != nil {
		c.t.Fatalf("starting %s: %v", c.peers[i].ID, err)
	}
	c.nodes[i] = node
}

// stop shuts down a node, unless it is stopped already.
func (c *testCluster) stop(i int) {
	c.t.Helper()
	if c.nodes[i] == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := c.nodes[i].Shutdown(ctx); err != nil {
		c.t.Errorf("stopping %s: %v", c.peers[i].ID, err)
	}
	c.nodes[i] = nil
}

func (c *testCluster) stopAll() {
	var wg sync.WaitGroup
	for i := range c.nodes {
		wg.Go(func() { c.stop(i) })
	}
	wg.Wait()
}

// waitReady waits until all running nodes are ready.
func (c *testCluster) waitReady() {
	c.t.Helper()
	for i, n := range c.nodes {
		if n != nil {
			waitFor(c.t, c.peers[i].ID+" to be ready", n.Ready)
		}
	}
}

// waitFor polls until check returns nil.
func waitFor(t testing.TB, what string, check func() error) {
	t.Helper()
	var err error
	for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		if err = check(); err == nil {
			return
		}
	}
	t.Fatalf("waited 20 s for %s: %v", what, err)
}

// waitStopped waits until a node has stopped by itself, and returns the reason.
func (c *testCluster) waitStopped(i int) error {
	c.t.Helper()
	select {
	case <-c.nodes[i].Done():
	case <-time.After(20 * time.Second):
		c.t.Fatalf("%s is still running after 20 s", c.peers[i].ID)
	}
	return c.nodes[i].Err()
}

// leader returns the index of the leader. It waits until there is one.
func (c *testCluster) leader() int {
	c.t.Helper()
	leader := -1
	waitFor(c.t, "a leader", func() error {
		for i, n := range c.nodes {
			if n != nil && n.LocalStatus().Role == "leader" && n.Ready() == nil {
				leader = i
				return nil
			}
		}
		return fmt.Errorf("no node is the leader")
	})
	return leader
}

// follower returns the index of the node after the leader.
func (c *testCluster) follower() int {
	c.t.Helper()
	return (c.leader() + 1) % len(c.nodes)
}

// waitEqualTables waits until all running nodes have applied the same entries, and compares their
// tables.
func (c *testCluster) waitEqualTables() {
	c.t.Helper()
	waitFor(c.t, "equal tables", func() error {
		var index uint64
		var meta fsm.Meta
		for i, n := range c.nodes {
			if n == nil {
				continue
			}
			otherIndex, other := n.TableMeta()
			if index == 0 {
				index, meta = otherIndex, other
			}
			if otherIndex != index || !reflect.DeepEqual(other, meta) {
				return fmt.Errorf("%s has %+v at entry %d, but the first node %+v at entry %d", c.peers[i].ID, other, otherIndex, meta, index)
			}
		}
		return nil
	})
}

func id(key string) onced.ID { return onced.ID{Tenant: "t", Key: onced.Key(key)} }

func response(body string) *onced.Response {
	return &onced.Response{Status: 201, Headers: []onced.Header{{Name: "Content-Type", Value: "text/plain"}}, Body: []byte(body)}
}

// codeOf returns the problem code of an error, or "" if err is nil.
func codeOf(err error) onced.Code {
	if err == nil {
		return ""
	}
	return onced.CodeOf(err)
}

// write reserves and completes a key through a node.
func write(t testing.TB, n *cluster.Node, key string) {
	t.Helper()
	ctx := context.Background()
	reserved, err := n.Reserve(ctx, onced.ReserveRequest{ID: id(key), Fingerprint: "f"})
	if err != nil {
		t.Fatalf("reserving %s: %v", key, err)
	}
	if _, err := n.Complete(ctx, onced.CompleteRequest{ID: id(key), Token: reserved.Record.Token, Response: response(key)}); err != nil {
		t.Fatalf("completing %s: %v", key, err)
	}
}

// writers write through several nodes until they are stopped, and remember what was acknowledged.
type writers struct {
	c       *testCluster
	done    chan struct{}
	running sync.WaitGroup

	mu       sync.Mutex
	nodes    []*cluster.Node
	tokens   map[string]onced.Token // by key
	maxToken onced.Token
}

func (c *testCluster) startWriters(count int) *writers {
	w := &writers{c: c, done: make(chan struct{}), tokens: map[string]onced.Token{}}
	w.use(c.nodes...)
	for i := range count {
		w.running.Go(func() {
			for j := 0; ; j++ {
				select {
				case <-w.done:
					return
				default:
					w.write(fmt.Sprintf("writer-%d-%d", i, j), j)
				}
			}
		})
	}
	return w
}

// use sets the nodes that the writers use. It ignores nil.
func (w *writers) use(nodes ...*cluster.Node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.nodes = nil
	for _, n := range nodes {
		if n != nil {
			w.nodes = append(w.nodes, n)
		}
	}
}

// write reserves and completes a key. If a node is unavailable, it tries the next one.
func (w *writers) write(key string, first int) {
	var token onced.Token
	ok := w.try(first, "reserving "+key, func(n *cluster.Node) error {
		reserved, err := n.Reserve(context.Background(), onced.ReserveRequest{ID: id(key), Fingerprint: "f", Owner: key})
		token = reserved.Record.Token
		return err
	}) && w.try(first, "completing "+key, func(n *cluster.Node) error {
		_, err := n.Complete(context.Background(), onced.CompleteRequest{ID: id(key), Token: token, Response: response(key)})
		return err
	})
	if !ok {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tokens[key] = token
	w.maxToken = max(w.maxToken, token)
}

// try calls f with one node after the other until it succeeds. It returns false after any error
// except unavailable.
func (w *writers) try(first int, what string, f func(*cluster.Node) error) bool {
	for i := first; ; i++ {
		w.mu.Lock()
		n := w.nodes[i%len(w.nodes)]
		w.mu.Unlock()
		err := f(n)
		if err == nil {
			return true
		}
		if onced.CodeOf(err) != onced.CodeUnavailable {
			w.c.t.Errorf("%s: %v", what, err)
			return false
		}
	}
}

func (w *writers) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.tokens)
}

// waitForMore waits until another 20 keys were written.
func (w *writers) waitForMore() {
	w.c.t.Helper()
	before := w.count()
	waitFor(w.c.t, "more writes", func() error {
		if now := w.count(); now < before+20 {
			return fmt.Errorf("got %d", now-before)
		}
		return nil
	})
}

func (w *writers) stop() {
	close(w.done)
	w.running.Wait()
}

// check reads everything that was acknowledged through a node.
func (w *writers) check(n *cluster.Node) {
	w.c.t.Helper()
	for key, token := range w.tokens {
		rec, err := n.Get(context.Background(), onced.GetRequest{ID: id(key)})
		if err != nil || rec.Token != token || !rec.Response.Equal(response(key)) {
			w.c.t.Fatalf("%s: got %+v, %v; want the response with token %d", key, rec, err, token)
		}
	}
}

// withPipelines makes Raft replicate through pipelines, as it does over TCP. Package memnet has none.
func withPipelines(listen func(string) (peer.Link, error)) func(string) (peer.Link, error) {
	return func(serverID string) (peer.Link, error) {
		link, err := listen(serverID)
		return pipelinedLink{link}, err
	}
}

type pipelinedLink struct{ peer.Link }

func (l pipelinedLink) RaftTransport(timeout time.Duration) raft.Transport {
	return pipelinedTransport{l.Link.RaftTransport(timeout).(catchup.Transport)}
}

type pipelinedTransport struct{ catchup.Transport }

func (t pipelinedTransport) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	p := &serialPipeline{transport: t.Transport, id: id, addr: addr, responses: make(chan raft.AppendFuture)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p, nil
}

// serialPipeline sends one message at a time, and passes its response to the consumer.
type serialPipeline struct {
	transport raft.Transport
	id        raft.ServerID
	addr      raft.ServerAddress
	responses chan raft.AppendFuture
	ctx       context.Context
	cancel    context.CancelFunc
}

func (p *serialPipeline) AppendEntries(request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	sent := exchanged{request, response, time.Now()}
	if err := p.transport.AppendEntries(p.id, p.addr, request, response); err != nil {
		return nil, err
	}
	select {
	case p.responses <- sent:
		return sent, nil
	case <-p.ctx.Done():
	case <-time.After(4 * time.Second): // as in package peer
	}
	return nil, raft.ErrPipelineShutdown
}

func (p *serialPipeline) Consumer() <-chan raft.AppendFuture { return p.responses }
func (p *serialPipeline) Close() error                       { p.cancel(); return nil }

type exchanged struct {
	request  *raft.AppendEntriesRequest
	response *raft.AppendEntriesResponse
	start    time.Time
}

func (exchanged) Error() error                            { return nil }
func (e exchanged) Start() time.Time                      { return e.start }
func (e exchanged) Request() *raft.AppendEntriesRequest   { return e.request }
func (e exchanged) Response() *raft.AppendEntriesResponse { return e.response }
