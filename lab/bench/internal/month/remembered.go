package month

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/report"
	"github.com/onced/onced/lab/bench/system"
)

// RememberedSteps lists the steps of MeasureRemembered. Each has its own copy of the table.
var RememberedSteps = []string{"size", "start", "forget", "cost"}

const pollInterval = 100 * time.Millisecond

// rememberedRun is a running measurement of remembered keys.
type rememberedRun struct {
	measurement // large is the copy of the current step
	memory      memory
	original    *node // is never started
}

// MeasureRemembered is like Measure, for a table that remembers o.Keys requests whose records have ended (spec §3.21).
func MeasureRemembered(ctx context.Context, r *report.Report, o Options) (err error) {
	m := &rememberedRun{measurement: measurement{Options: o, report: r}}
	m.memory.keysPerDay = o.Keys / (stored.RememberedDays - 1)
	if m.original, err = o.newNode(ctx, fmt.Sprint("remembered-", o.Keys), m.memory); err != nil {
		return fmt.Errorf("filling the table: %w", err)
	}
	steps := map[string]func(context.Context) error{"size": m.size, "start": m.start, "forget": m.forget, "cost": m.cost}
	for i, name := range o.Steps {
		fmt.Fprintf(o.Progress, "%s: step %d of %d\n", name, i+1, len(o.Steps))
		err := steps[name](ctx)
		if m.large != nil {
			err = errors.Join(err, m.large.remove())
			m.large = nil
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// size measures the files of the filled memos, and those that the sweeper writes for each kind of key.
func (m *rememberedRun) size(ctx context.Context) error {
	files, err := m.original.memoFiles()
	if err != nil {
		return err
	}
	m.add("Disk space per key, filled in order", "bytes", files.bytes()/float64(m.memory.memos()))
	guard := onced.Guard{Label: "order", Name: "POST /orders/{}/ship"}
	acrossAccounts := guard
	acrossAccounts.AcrossAccounts = true
	for _, s := range []swept{
		{name: "without a tag"},
		{name: "with a tag", hasTag: true},
		{name: "with once_per", oncePer: guard},
		{name: "with once_per and across_accounts", oncePer: acrossAccounts},
	} {
		s.keys = min(m.memory.keysPerDay, referenceKeys/5)
		n, err := m.newSmallNode(ctx, s)
		if err != nil {
			return err
		}
		files, err := n.memoFiles()
		if err := errors.Join(err, n.remove()); err != nil {
			return err
		}
		m.add("Disk space per key, swept in a small table, "+s.name, "bytes", files.bytes()/float64(s.keys))
	}
	return nil
}

// start measures a node that builds its filters under load, without the kernel's cache.
func (m *rememberedRun) start(ctx context.Context) (err error) {
	if m.large, err = m.copyAt(m.original, m.memory, sweepStart.Add(-6*time.Hour)); err != nil {
		return err
	}
	if _, err := m.large.start(ctx); err != nil {
		return err
	}
	if err := m.large.awaitWork(ctx, searchOrders); err != nil {
		return err
	}
	if err := m.large.cluster.Stop(); err != nil {
		return err
	}
	if err := m.large.dropPageCache(); err != nil {
		return err
	}
	began := time.Now()
	took, err := m.large.start(ctx)
	if err != nil {
		return err
	}
	m.add("Start, until the first pair", "s", took.Seconds())
	err = m.throughput("Pairs until the filters are built", func() (result harness.LoadResult, err error) {
		building, stop := context.WithCancel(ctx)
		var watchErr error
		var watching sync.WaitGroup
		watching.Go(func() {
			defer stop()
			if watchErr = harness.Sleep(building, pollInterval); watchErr == nil { // Even a small table gets some pairs.
				watchErr = m.large.awaitWork(building, buildMemoFilters, buildKeyFilter)
			}
		})
		result, err = singly.send(building, m.large, harness.LoadOptions{Duration: day})
		watching.Wait()
		return result, errors.Join(err, watchErr)
	})
	if err != nil {
		return err
	}
	m.add("Start, until the filters are built", "s", time.Since(began).Seconds())
	if err := m.pairs(ctx, "Pairs later", m.Duration/3); err != nil {
		return err
	}
	if err := m.addMemory("Highest memory since the start", m.large); err != nil {
		return err
	}
	return m.verifyDays(ctx, oldestDay+1)
}

// forget sends pairs at a fixed rate in two windows. The node forgets its oldest day early in the second one.
func (m *rememberedRun) forget(ctx context.Context) (err error) {
	second := midnight.Add(-m.Duration / 10)
	first := second.Add(-m.Duration)
	if m.large, err = m.copyAt(m.original, m.memory, first.Add(-m.WarmUp)); err != nil {
		return err
	}
	files, err := m.large.memoFiles()
	if err != nil {
		return err
	}
	files = files.days(oldestDay, oldestDay)
	if err := m.warmUp(ctx, first, m.large); err != nil {
		return err
	}
	if err := m.window(ctx, "Before midnight"); err != nil {
		return err
	}
	watched, stop := context.WithCancel(ctx)
	var watching sync.WaitGroup
	var deletedAt time.Time
	watching.Go(func() {
		for len(files.remaining()) > 0 {
			if harness.Sleep(watched, pollInterval) != nil {
				return
			}
		}
		deletedAt, _ = m.large.clock(ctx) // After an error, the row is missing.
	})
	err = m.window(ctx, "Across midnight")
	stop()
	watching.Wait()
	if err != nil {
		return err
	}
	m.add("Files of the forgotten day", "MB", files.bytes()/1e6)
	m.add("Files of the forgotten day, left after the window", "MB", files.remaining().bytes()/1e6)
	if !deletedAt.IsZero() {
		m.add("Files of the forgotten day, deleted after", "s", deletedAt.Sub(midnight).Seconds())
	}
	if err := m.large.awaitClock(ctx, midnight); err != nil {
		return err
	}
	if err := m.large.verify(ctx, m.memory.sample(oldestDay), clients.Keys.Pair); err != nil {
		return fmt.Errorf("repeating the requests of the forgotten day: %w", err)
	}
	return m.verifyDays(ctx, oldestDay+1)
}

func (m *rememberedRun) window(ctx context.Context, name string) error {
	result, err := singly.send(ctx, m.large, harness.LoadOptions{Duration: m.Duration, Rate: m.Rate})
	if err == nil {
		m.addLatency(name+", pairs, p99", result.Latency.Quantile(0.99))
		m.addLatency(name+", slowest pair", result.Latency.Max())
	}
	return err
}

// cost sends a day of new keys to the table and to the baseline, while a day of records expires in each.
// Both nodes run at the same time, because the speed of a machine drifts.
func (m *rememberedRun) cost(ctx context.Context) (err error) {
	nothing := memory{keysPerDay: m.memory.keysPerDay, isBaseline: true}
	original, err := m.newNode(ctx, fmt.Sprint("baseline-", m.Keys), nothing)
	if err != nil {
		return err
	}
	baseline, err := m.copyAt(original, nothing, sweepStart.Add(-m.WarmUp))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, baseline.remove()) }()
	if m.large, err = m.copyAt(m.original, m.memory, sweepStart.Add(-m.WarmUp)); err != nil {
		return err
	}
	old, err := m.large.memoFiles()
	if err != nil {
		return err
	}
	old = old.days(oldestDay+1, sweptDay-1)
	if err := m.warmUp(ctx, sweepStart, baseline, m.large); err != nil {
		return err
	}

	keys := m.memory.keysPerDay
	fmt.Fprintf(m.Progress, "  sending %s keys to each node for %s\n", report.Number(float64(keys)), m.sweepTime().Round(time.Second))
	var used [2]system.Usage
	var errs [2]error
	var sending sync.WaitGroup
	for i, n := range []*node{baseline, m.large} {
		sending.Go(func() { used[i], errs[i] = m.passDay(ctx, n) })
	}
	sending.Wait()
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}
	for i, name := range []string{"Baseline", "Remembering"} {
		m.add(name+", CPU time per new key", "µs", float64(used[i].CPU.Microseconds())/float64(keys))
		m.add(name+", written per new key", "bytes", float64(used[i].Written)/float64(keys))
		m.add(name+", memory at the end", "MiB", float64(used[i].Resident)/(1<<20))
		m.add(name+", highest memory", "MiB", float64(used[i].Peak)/(1<<20))
	}
	m.add("CPU time of the remembering node ÷ the baseline", "", float64(used[1].CPU)/float64(max(used[0].CPU, 1)))
	if err := m.verifySweep(ctx, baseline); err != nil {
		return err
	}

	if err := m.large.cluster.Stop(); err != nil {
		return err
	}
	files, err := m.large.memoFiles()
	if err != nil {
		return err
	}
	m.add("Disk space per key, swept in the large table", "bytes", files.days(sweptDay, sweptDay).bytes()/float64(keys))
	m.add("Files of earlier days", "MB", old.bytes()/1e6)
	m.add("Files of earlier days, rewritten", "MB", (old.bytes()-old.remaining().bytes())/1e6)
	return nil
}

// sweepTime returns how long it takes until all records have expired.
func (m *rememberedRun) sweepTime() time.Duration {
	return time.Duration(m.memory.keysPerDay) * time.Second / sweepRate
}

// passDay sends a new key for each record that expires, and waits for the work that follows.
// The CPU time and the bytes written in its result count from the call.
func (m *rememberedRun) passDay(ctx context.Context, n *node) (system.Usage, error) {
	before, err := system.UsageOf(n.PID())
	if err != nil {
		return before, err
	}
	load := harness.LoadOptions{Count: m.memory.keysPerDay / clients.BatchSize, Rate: sweepRate / clients.BatchSize}
	if _, err := inBatches.send(ctx, n, load); err != nil {
		return before, err
	}
	const sweepDelay = time.Second
	if err := n.awaitClock(ctx, sweepStart.Add(m.sweepTime()+sweepDelay)); err != nil {
		return before, err
	}
	used, err := n.settle(ctx)
	used.CPU -= before.CPU
	used.Written -= before.Written
	return used, err
}

// verifySweep verifies that each record has left a memo in the large table, and none in the baseline.
func (m *rememberedRun) verifySweep(ctx context.Context, baseline *node) error {
	for n, want := range map[*node]int{baseline: 0, m.large: m.memory.memos()} {
		metrics, err := n.Metrics(ctx)
		if err != nil {
			return err
		}
		if got := int(metrics["onced_remembered_keys"]); got != want {
			return fmt.Errorf("%s remembers %d keys, expected %d", n.Data, got, want)
		}
	}
	if err := baseline.verify(ctx, 0, clients.Keys.Pair); err != nil {
		return fmt.Errorf("repeating expired requests at the baseline: %w", err)
	}
	if err := m.large.verify(ctx, 0, clients.Keys.Remembered); err != nil {
		return fmt.Errorf("repeating expired requests: %w", err)
	}
	return m.verifyDays(ctx, oldestDay+1)
}

// verifyDays verifies that the node refuses the known requests of the filled days, beginning with first.
func (m *rememberedRun) verifyDays(ctx context.Context, first stored.Day) error {
	for d := first; d < sweptDay; d++ {
		if err := m.large.verify(ctx, m.memory.sample(d), clients.Keys.Remembered); err != nil {
			return fmt.Errorf("repeating the requests of %s: %w", d, err)
		}
	}
	return nil
}

// verify runs an operation for samplesPerDay keys of filled, beginning with first.
func (n *node) verify(ctx context.Context, first int, operation func(clients.Keys, *clients.Client, int) error) error {
	keys := newKeys().From(filled).Keep(day)
	_, err := n.run(ctx, harness.LoadOptions{Callers: 16, Count: samplesPerDay}, func(c *clients.Client, i int) error {
		return operation(keys, c, first+i)
	})
	return err
}

// warmUp starts nodes, and waits until their clocks show the given time.
// If their filters are built later, it adds a failure to the report, and the step continues.
func (m *rememberedRun) warmUp(ctx context.Context, until time.Time, nodes ...*node) error {
	fmt.Fprintf(m.Progress, "  warming up for %s\n", m.WarmUp)
	for _, n := range nodes {
		if _, err := n.start(ctx); err != nil {
			return err
		}
	}
	for _, n := range nodes {
		if err := n.awaitWork(ctx, buildMemoFilters, buildKeyFilter, searchOrders); err != nil {
			return err
		}
		now, err := n.clock(ctx)
		if err != nil {
			return err
		}
		if now.After(until) {
			failure := fmt.Sprintf("a node was ready %s too late; raise --warm-up", now.Sub(until).Round(time.Millisecond))
			fmt.Fprintln(m.Progress, " ", failure)
			m.report.Failures = append(m.report.Failures, failure)
		}
	}
	return nodes[0].awaitClock(ctx, until)
}

// The functions of package store that run in the background after a start. No metric shows them.
const (
	buildMemoFilters = "buildMemoFilters"
	buildKeyFilter   = "rebuildFilter"
	searchOrders     = "scanUnconfirmed" // reads all rows, but only until the table has an index for them
)

// awaitWork waits until no goroutine of the node is in one of the functions. The node must have had a write.
func (n *node) awaitWork(ctx context.Context, functions ...string) error {
	if _, err := n.Metrics(ctx); err != nil { // That begins searchOrders.
		return err
	}
	for {
		var stacks strings.Builder
		err := n.Do(ctx, http.DefaultClient, http.MethodGet, "/debug/pprof/goroutine", http.StatusOK, func(body io.Reader) error {
			profile, err := gzip.NewReader(body) // It has the names of the functions as plain text.
			if err == nil {
				_, err = io.Copy(&stacks, profile)
			}
			return err
		})
		if err != nil {
			return err
		}
		isRunning := func(function string) bool { return strings.Contains(stacks.String(), function) }
		if !slices.ContainsFunc(functions, isRunning) {
			return nil
		}
		if err := harness.Sleep(ctx, 5*pollInterval); err != nil {
			return err
		}
	}
}

// clock returns the time of the node's last log entry. An idle node writes one each second.
func (n *node) clock(ctx context.Context) (time.Time, error) {
	metrics, err := n.Metrics(ctx)
	if err != nil {
		return time.Time{}, err
	}
	return time.UnixMilli(int64(1000 * metrics["onced_cluster_time_seconds"])), nil
}

// awaitClock waits until the node's clock shows at least the given time.
func (n *node) awaitClock(ctx context.Context, at time.Time) error {
	for {
		now, err := n.clock(ctx)
		if err != nil || !now.Before(at) {
			return err
		}
		if err := harness.Sleep(ctx, max(at.Sub(now)/2, pollInterval)); err != nil {
			return err
		}
	}
}
