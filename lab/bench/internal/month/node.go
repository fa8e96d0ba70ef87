package month

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/system"
)

// node is a cluster of one node, whose table has a history.
type node struct {
	*harness.Node
	cluster *harness.Cluster
}

// configureNode returns a stopped node in a directory below o.Dir. It creates no files.
func (o Options) configureNode(name string, c content) (*node, error) {
	dir := filepath.Join(o.Dir, name)
	cluster, err := harness.NewCluster(harness.ClusterOptions{Binary: o.Binary, Dir: dir, Count: 1, Configure: func(n *harness.Node) {
		n.Settings["cache_size"] = fmt.Sprintf("%dMiB", c.cacheBytes()>>20)
	}})
	if err != nil {
		return nil, err
	}
	return &node{cluster.Nodes[0], cluster}, nil
}

// newNode is like configureNode, but fills the table, unless an earlier run has done so.
func (o Options) newNode(ctx context.Context, name string, c content) (*node, error) {
	n, err := o.configureNode(name, c)
	if err != nil {
		return nil, err
	}
	dir := filepath.Dir(n.Data)
	if _, err := os.Stat(n.Data); !errors.Is(err, fs.ErrNotExist) {
		fmt.Fprintf(o.Progress, "using the table in %s; remove it if its fill was killed\n", dir)
		return n, err
	}
	fmt.Fprintf(o.Progress, "  filling %s with %s\n", dir, c)
	if err := fill(ctx, n.Node, c, o.Progress); err != nil {
		return nil, errors.Join(err, n.remove())
	}
	return n, nil
}

// newSmallNode is like newNode, but always fills a new table.
func (o Options) newSmallNode(ctx context.Context, c content) (*node, error) {
	const name = "small"
	if err := os.RemoveAll(filepath.Join(o.Dir, name)); err != nil {
		return nil, err
	}
	return o.newNode(ctx, name, c)
}

// start starts the node, and returns the time until it has served a pair.
func (n *node) start(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	if err := n.Start(); err != nil {
		return 0, err
	}
	if err := n.cluster.WaitReady(ctx, n.Node); err != nil {
		return 0, err
	}
	_, err := n.run(ctx, harness.LoadOptions{Callers: 1, Count: 1}, newKeys().Pair)
	return time.Since(began), err
}

// remove kills all nodes of the cluster, and removes their files.
func (n *node) remove() error {
	n.cluster.Kill()
	return os.RemoveAll(filepath.Dir(n.Data))
}

// dropPageCache removes the node's files from the kernel's memory, as a restart of the machine would.
func (n *node) dropPageCache() error {
	return filepath.WalkDir(n.Data, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		file, err := os.Open(path)
		if err != nil {
			return err
		}
		return errors.Join(file.Sync(), unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED), file.Close())
	})
}

// settle waits until the node has finished its work in the background, and returns its usage.
func (n *node) settle(ctx context.Context) (system.Usage, error) {
	const interval = 500 * time.Millisecond
	before, err := system.UsageOf(n.PID())
	for err == nil && harness.Sleep(ctx, interval) == nil {
		var now system.Usage
		now, err = system.UsageOf(n.PID())
		if now.CPU-before.CPU <= interval/20 && now.Read-before.Read < 1<<20 {
			return now, err
		}
		before = now
	}
	return before, errors.Join(err, ctx.Err())
}

func newKeys() clients.Keys { return clients.NewKeys(responseBytes).Keep(month) }

// run runs an operation at the node. It returns an error if any call fails.
func (n *node) run(ctx context.Context, o harness.LoadOptions, operate func(*clients.Client, int) error) (harness.LoadResult, error) {
	group := clients.New([]string{"http://" + n.API}, o.Callers, callTimeout)
	defer group.Close()
	result := harness.RunLoad(ctx, o, func(_ context.Context, caller, i int) error { return operate(group[caller], i) })
	if result.Failed() > 0 {
		return result, fmt.Errorf("%d operations succeeded, %d failed: %w", result.Latency.Count(), result.Failed(), result.LastError)
	}
	return result, nil
}
