package month

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/harness"
)

// underLoad measures work that reads or writes much of the table, and the pairs that arrive meanwhile at a fixed rate.
func (m *measurement) underLoad(ctx context.Context, name string, work func() error) error {
	const longest = 24 * time.Hour
	running, stop := context.WithCancel(ctx)
	var result harness.LoadResult
	var loadErr error
	var sending sync.WaitGroup
	sending.Go(func() {
		result, loadErr = singly.send(running, m.large, harness.LoadOptions{Duration: longest, Rate: m.Rate})
	})
	start := time.Now()
	err := work()
	took := time.Since(start)
	stop()
	sending.Wait()
	if err := errors.Join(err, loadErr); err != nil {
		return err
	}
	m.add(name, "s", took.Seconds())
	m.addLatency(name+", pairs meanwhile, p50", result.Latency.Quantile(0.5))
	m.addLatency(name+", pairs meanwhile, p99", result.Latency.Quantile(0.99))
	m.addLatency(name+", longest pause", result.Stall)
	return m.addMemory(name+", highest memory so far", m.large)
}

// command runs a command of onced against a node.
func (m *measurement) command(ctx context.Context, n *node, args ...string) error {
	cmd := exec.CommandContext(ctx, m.Binary, append(args, "--nodes", "http://"+n.API)...)
	cmd.Stdout, cmd.Stderr = m.Progress, m.Progress
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("onced %s: %w", args[0], err)
	}
	return nil
}

// backup writes a backup to the node's own disk.
func (m *measurement) backup(ctx context.Context) error {
	file := filepath.Join(filepath.Dir(m.large.Data), "backup")
	defer os.Remove(file)
	return m.underLoad(ctx, "Backup", func() error { return m.command(ctx, m.large, "backup", file) })
}

func (m *measurement) purge(ctx context.Context) error {
	return m.underLoad(ctx, "Erasure of one key", func() error { return m.erase(ctx, m.large) })
}

// erase stores a key and erases it, which purges the whole table.
func (m *measurement) erase(ctx context.Context, n *node) error {
	keys := newKeys()
	if _, err := n.run(ctx, harness.LoadOptions{Callers: 1, Count: 1}, keys.Pair); err != nil {
		return err
	}
	return m.command(ctx, n, "keys", "erase", keys.Key(0), "--reason", "benchmark")
}

// copy adds a node, and measures the time until it votes. It then removes that node again.
func (m *measurement) copy(ctx context.Context) (err error) {
	cluster := m.large.cluster
	added, err := cluster.Add(m.large.Node)
	if err != nil {
		return err
	}
	if err := m.Disks.Mount(added.Data); err != nil {
		return err
	}
	defer func() {
		removed := m.large.Delete(context.WithoutCancel(ctx), "/v1/cluster/members/"+added.Name+"?reason=benchmark&force=true")
		added.Kill()
		err = errors.Join(err, removed, m.Disks.Unmount(added.Data), os.RemoveAll(added.Data))
	}()
	err = m.underLoad(ctx, "Copy to a new node", func() error {
		if err := added.Start(); err != nil {
			return err
		}
		return m.awaitVoter(ctx, added)
	})
	if err != nil {
		return err
	}
	return m.addMemory("Copy to a new node, its highest memory", &node{added, cluster})
}

func (m *measurement) awaitVoter(ctx context.Context, n *harness.Node) error {
	nextReport := time.Now().Add(progressInterval)
	for harness.Sleep(ctx, 250*time.Millisecond) == nil {
		if !n.Running() {
			return fmt.Errorf("the new node ended: %w\n%s", n.Err(), n.LogTail(5))
		}
		status, _ := m.large.Status(ctx) // A busy node can miss the timeout.
		if slices.ContainsFunc(status.Members, func(member admin.Member) bool { return member.ID == n.Name && member.Voter }) {
			return nil
		}
		if time.Now().Before(nextReport) {
			continue
		}
		nextReport = time.Now().Add(progressInterval)
		fmt.Fprintln(m.Progress, " ", strings.Join(status.Problems, "; "))
		if metrics, _ := m.large.Metrics(ctx); metrics["onced_catch_up_abandoned_total"] > 0 {
			return errors.New("the leader has given up; if the nodes share a disk that is too small, use --fs")
		}
	}
	return ctx.Err()
}
