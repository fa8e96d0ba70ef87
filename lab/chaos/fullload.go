//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/lab/chaos/history"
)

// fullLoadCallers is enough to keep a small machine busy while some calls wait for the disk.
const fullLoadCallers = 256

// isFullLoad reports whether the options select full load instead of faults.
func (o options) isFullLoad() bool { return slices.Equal(o.Faults, []string{"none"}) }

// fullLoad writes as fast as the cluster allows, without a fault, and fails if there is an election.
func (c *campaign) fullLoad(ctx context.Context) (err error) {
	var disk unix.Statfs_t
	if err := unix.Statfs(c.dir, &disk); err != nil {
		return err
	}
	if disk.Type == unix.TMPFS_MAGIC {
		return fmt.Errorf("--faults none needs a real disk, but %s is in memory; set TMPDIR to another directory", os.TempDir())
	}
	if c.cluster, err = newCluster(ctx, c.options, c.dir); err != nil {
		return err
	}
	if err := errors.Join(c.cluster.Start(), c.cluster.WaitReady(ctx, startTimeout)); err != nil {
		return fmt.Errorf("starting the cluster: %w", err)
	}
	keeper, err := newKeeper("default", c.cluster.URLs()...)
	if err != nil {
		return err
	}
	defer keeper.Close(ctx)
	firstTerm, err := c.cluster.Term(ctx)
	if err != nil {
		return err
	}
	fmt.Printf("Writing at full load for %s, without faults.\n", c.Duration)
	h := history.New(time.Now())
	watch, endWatch := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { h.WatchStalls(watch) })
	bench := &harness.Bench{
		Keeper: keeper, Nodes: len(c.cluster.Nodes()), Tenant: "default", Mode: harness.Pairs, Duration: c.Duration,
		Callers: fullLoadCallers, BodyBytes: 300, Retention: 5 * time.Minute,
	}
	before, beforeErr := readCPUTime()
	result, runErr := bench.Run(ctx, terminal.NewBar(os.Stderr))
	after, afterErr := readCPUTime()
	endWatch()
	watching.Wait()
	lastTerm, termErr := c.cluster.Term(context.WithoutCancel(ctx))
	if err := errors.Join(result.WriteTable(os.Stdout), runErr, beforeErr, afterErr, termErr); err != nil {
		return err
	}
	var machine stalls
	machine.add(h.Stalls)
	fmt.Printf("Cores: %d, %.0f%% busy\nMachine: %s\nElections: %d\n", runtime.NumCPU(),
		100*(1-float64(after.idle-before.idle)/float64(max(1, after.total-before.total))), machine, lastTerm-firstTerm)
	problems := append(c.cluster.Failures(), c.cluster.FalseAlarms()...)
	if err := result.Err(); err != nil {
		problems = append(problems, err.Error())
	}
	if lastTerm != firstTerm {
		problems = append(problems, "there was an election without a fault")
	}
	for _, text := range problems {
		fmt.Println("Violation:", text)
	}
	if len(problems) > 0 {
		return errViolation
	}
	return nil
}

// cpuTime is the time of all cores since the machine started, in ticks.
type cpuTime struct{ total, idle uint64 }

func readCPUTime() (cpuTime, error) {
	raw, err := os.ReadFile("/proc/stat")
	if err != nil {
		return cpuTime{}, err
	}
	var user, nice, system, idle, ioWait, irq, softIRQ, steal uint64
	if _, err := fmt.Sscanf(string(raw), "cpu %d %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &ioWait, &irq, &softIRQ, &steal); err != nil {
		return cpuTime{}, fmt.Errorf("reading /proc/stat: %w", err)
	}
	return cpuTime{total: user + nice + system + idle + ioWait + irq + softIRQ + steal, idle: idle + ioWait}, nil
}
