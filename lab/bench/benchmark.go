package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"github.com/onced/onced/lab/bench/disks"
	"github.com/onced/onced/lab/bench/report"
	"github.com/onced/onced/lab/bench/system"
)

// benchmark is a running benchmark.
type benchmark struct {
	options
	report   report.Report
	programs system.Options
	scratch  string
}

func run(ctx context.Context, args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	if err := disks.Isolate(o.disks); err != nil {
		return err
	}
	if err := delaySyncs(o.syncDelay); err != nil {
		return err
	}
	b := &benchmark{options: o, report: report.Report{Systems: o.systems, Skipped: map[string]string{}}}
	fmt.Fprintf(os.Stderr, "expected time: about %s\n", total(b.plan()).Round(10*time.Second))
	if b.scratch, err = os.MkdirTemp(o.dir, "onced-bench-"); err != nil {
		return err
	}
	defer os.RemoveAll(b.scratch)
	if err := os.Chmod(b.scratch, 0o755); err != nil { // PostgreSQL runs as another user
		return err
	}
	if err := b.build(ctx); err != nil {
		return err
	}
	if b.programs.Disks, err = disks.NewPool(o.disks, b.scratch); err != nil {
		return err
	}
	defer b.programs.Disks.Close()
	if err := b.describe(); err != nil {
		return err
	}
	plan, start := b.plan(), time.Now()
	for i, t := range plan {
		if b.report.Skipped[t.system] != "" || ctx.Err() != nil {
			continue
		}
		load, _ := os.ReadFile("/proc/loadavg")
		fmt.Fprintf(os.Stderr, "%s, run %d of %d: %s elapsed, about %s left, load average %.4s\n",
			t.system, t.run+1, o.runs, time.Since(start).Round(time.Second), total(plan[i:]).Round(time.Second), load)
		b.report.Run = t.run
		b.measure(ctx, t)
	}
	err = b.save()
	fmt.Print(b.report.Markdown())
	return errors.Join(err, b.report.Err(), ctx.Err())
}

// build builds onced and, if they are compared, etcd and NATS.
func (b *benchmark) build(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	_, file, _, _ := runtime.Caller(0)
	module := filepath.Dir(file)
	b.programs = system.Options{
		Frontend: self, Onced: filepath.Join(b.scratch, "onced"), Etcd: filepath.Join(b.scratch, "etcd"), Charge: chargeTime,
		NATS: filepath.Join(b.scratch, "nats"), Baseline: b.baseline, GoMaxProcs: b.goMaxProcs,
	}
	builds := [][]string{{"-C", filepath.Join(module, "../.."), "-o", b.programs.Onced, "./cmd/onced"}}
	if slices.Contains(b.systems, "etcd") {
		builds = append(builds, []string{"-C", module, "-o", b.programs.Etcd, "./etcd"})
	}
	if slices.Contains(b.systems, "nats") {
		builds = append(builds, []string{"-C", module, "-o", b.programs.NATS, "./nats"})
	}
	for _, args := range builds {
		fmt.Fprintln(os.Stderr, "building", args[4])
		cmd := exec.CommandContext(ctx, "go", append([]string{"build"}, args...)...)
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // as in releases
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("building %s: %w\n%s", args[4], err, out)
		}
	}
	return nil
}

// measure starts a system on an empty directory, runs the workloads of the turn, and stops the system.
func (b *benchmark) measure(ctx context.Context, t turn) {
	programs := b.programs
	programs.Dir, programs.OneNode = filepath.Join(b.scratch, "data"), t.workloads[0].table == oneNode
	defer os.RemoveAll(programs.Dir)
	err := os.Mkdir(programs.Dir, 0o755)
	var s *system.System
	if err == nil {
		s, err = system.Start(ctx, t.system, programs)
	}
	r := &workloadRun{benchmark: b, name: t.system, system: s}
	switch {
	case errors.Is(err, system.ErrUnavailable):
		b.report.Skipped[t.system] = err.Error()
		fmt.Fprintln(os.Stderr, "  skipped:", err)
	case err != nil:
		r.fail(ctx, "starting", err)
	default:
		for _, w := range t.workloads {
			r.do(ctx, w)
		}
	}
	if s != nil {
		if err := s.Close(); err != nil {
			r.fail(ctx, "stopping", err)
		}
	}
	if err := programs.Disks.UnmountAll(); err != nil {
		r.fail(ctx, "stopping", err)
	}
}

// save writes the results so far to files.
func (b *benchmark) save() error {
	b.report.Assess(b.targets())
	raw, err := b.report.JSON()
	if err != nil {
		return err
	}
	files := map[string][]byte{"results.md": []byte(b.report.Markdown()), "results.json": append(raw, '\n')}
	if chart := b.report.GrowthChart(); chart != nil {
		files["growth.svg"] = chart
	}
	return writeFiles(b.out, files)
}

// writeFiles creates dir if it is missing, and writes the files to it.
func writeFiles(dir string, files map[string][]byte) error {
	err := os.MkdirAll(dir, 0o755)
	for name, content := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), content, 0o644))
	}
	return err
}
