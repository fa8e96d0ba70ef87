// Command bench compares onced with other stores that services use for idempotency keys: etcd,
// Redis, and PostgreSQL. Start it with lab/bench/run. docs/internals/benchmark.md describes the
// method.
//
// The systems run one at a time and take turns, so that other load on the machine affects all of
// them equally.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/frontend"
	"github.com/onced/onced/lab/bench/frontend/postgres"
	"github.com/onced/onced/lab/bench/frontend/raftlog"
	"github.com/onced/onced/lab/bench/frontend/redis"
	"github.com/onced/onced/lab/bench/report"
	"github.com/onced/onced/lab/bench/system"
)

// chargeTime is how long the payment provider takes for a charge.
const chargeTime = 30 * time.Millisecond

type options struct {
	systems, workloads []string
	runs               int
	duration           time.Duration
	rate               float64
	keys, missed       int
	large              bool
	baseline           string
	goMaxProcs         int
	out, dir           string
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	var err error
	switch {
	case len(os.Args) > 1 && os.Args[1] == "frontend":
		err = serveFrontend(ctx, os.Args[2:])
	case len(os.Args) > 1 && os.Args[1] == "raft":
		err = serveRaft(ctx, os.Args[2:])
	default:
		err = run(ctx, os.Args[1:])
	}
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// serveFrontend runs the frontend as a process of its own: KIND ADDR CHARGE-TIME TARGET.
func serveFrontend(ctx context.Context, args []string) error {
	if len(args) != 4 {
		return fmt.Errorf("frontend: unexpected arguments %q", args)
	}
	charge, err := time.ParseDuration(args[2])
	if err != nil {
		return err
	}
	const connections = 64
	var store frontend.Store = frontend.NewMemory()
	switch args[0] {
	case "redis":
		store = redis.Open(args[3], connections)
	case "postgres":
		if store, err = postgres.Open(ctx, args[3], connections); err != nil {
			return err
		}
	}
	return frontend.Serve(ctx, args[1], store, charge)
}

// serveRaft runs a member of the raft system with its frontend: INDEX ADDR PEER-ADDR,... DIR.
func serveRaft(ctx context.Context, args []string) error {
	if len(args) != 4 {
		return fmt.Errorf("raft: unexpected arguments %q", args)
	}
	index, err := strconv.Atoi(args[0])
	if err != nil {
		return err
	}
	store, err := raftlog.Open(index, strings.Split(args[2], ","), args[3])
	if err != nil {
		return err
	}
	return frontend.Serve(ctx, args[1], store, chargeTime)
}

func parse(args []string) (o options, err error) {
	f := flag.NewFlagSet("lab/bench/run", flag.ContinueOnError)
	systems := f.String("systems", strings.Join(system.Names, ","), "systems to compare")
	selected := f.String("workloads", strings.Join(workloadNames(), ","), "workloads to measure")
	quick := f.Bool("quick", false, "compare only onced and Redis, in one run without the slow workloads (two minutes)")
	f.BoolVar(&o.large, "large", false, "also measure the size with 5 million keys in onced (12 minutes, 10 GiB of disk space)")
	f.IntVar(&o.runs, "runs", 3, "number of runs; the report has their medians")
	f.DurationVar(&o.duration, "duration", 2500*time.Millisecond, "duration of each measurement of throughput")
	f.Float64Var(&o.rate, "rate", 300, "operations per second for measurements of latency")
	f.IntVar(&o.keys, "keys", 8000, "number of keys in the charge workload, which also sends half as many repeats")
	f.IntVar(&o.missed, "missed", 1_000_000, "number of keys that a node misses in the catchup workload")
	f.StringVar(&o.baseline, "baseline", "", "also measure another build of onced, the command at `path`")
	f.IntVar(&o.goMaxProcs, "gomaxprocs", 0, "GOMAXPROCS of each onced, etcd, and raft server; 0 selects Go's default")
	f.StringVar(&o.out, "out", "bench-results", "`directory` for results.md and results.json")
	f.StringVar(&o.dir, "dir", os.TempDir(), "`directory` for the data, on the disk to measure")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	explicit := map[string]bool{}
	f.Visit(func(f *flag.Flag) { explicit[f.Name] = true })
	if *quick {
		for name, value := range map[string]string{
			"systems": "onced,redis", "workloads": "rate,pairs,replays,batch,charge,failover,catchup",
			"runs": "1", "missed": "100000",
		} {
			if !explicit[name] {
				f.Set(name, value)
			}
		}
	}
	o.systems, o.workloads = strings.Split(*systems, ","), strings.Split(*selected, ",")
	for _, s := range o.systems {
		if !slices.Contains(system.Names, s) {
			return o, fmt.Errorf("--systems: unknown system %q; use one or more of %s", s, strings.Join(system.Names, ","))
		}
	}
	for _, w := range o.workloads {
		if !slices.Contains(workloadNames(), w) {
			return o, fmt.Errorf("--workloads: unknown workload %q; use one or more of %s", w, strings.Join(workloadNames(), ","))
		}
	}
	if o.baseline != "" {
		o.systems = append([]string{system.Baseline}, o.systems...)
	}
	if o.runs < 1 || o.duration < 100*time.Millisecond || o.rate <= 0 || o.keys < 2 || o.missed < clients.BatchSize || o.goMaxProcs < 0 {
		return o, errors.New("--runs, --duration, --rate, --keys, --missed, or --gomaxprocs is too small")
	}
	return o, nil
}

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
	b := &benchmark{options: o, report: report.Report{Systems: o.systems, Skipped: map[string]string{}}}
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
	if err := b.describe(); err != nil {
		return err
	}
	for i := range o.runs {
		load, _ := os.ReadFile("/proc/loadavg")
		fmt.Fprintf(os.Stderr, "run %d of %d, load average %.4s\n", i+1, o.runs, load)
		for _, name := range o.systems {
			if b.report.Skipped[name] == "" && ctx.Err() == nil {
				b.measure(ctx, name, i == 0)
			}
		}
	}
	if o.large && ctx.Err() == nil {
		b.with(ctx, "onced", func(r *workloadRun) {
			r.do(ctx, "size", func(ctx context.Context) error { return r.size(ctx, 5_000_000) })
		})
	}
	return errors.Join(b.write(), b.report.Err(), ctx.Err())
}

// build builds onced and, if it is compared, etcd.
func (b *benchmark) build(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	_, file, _, _ := runtime.Caller(0)
	module := filepath.Dir(file)
	b.programs = system.Options{
		Frontend: self, Onced: filepath.Join(b.scratch, "onced"), Etcd: filepath.Join(b.scratch, "etcd"), Charge: chargeTime,
		Baseline: b.baseline, GoMaxProcs: b.goMaxProcs,
	}
	builds := [][]string{{"-C", filepath.Join(module, "../.."), "-o", b.programs.Onced, "./cmd/onced"}}
	if slices.Contains(b.systems, "etcd") {
		builds = append(builds, []string{"-C", module, "-o", b.programs.Etcd, "./etcd"})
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

// selected reports whether a workload runs with a system. The raft system cannot replay responses.
func (b *benchmark) selected(w workload, system string, first bool) bool {
	return slices.Contains(b.workloads, w.name) && (first || !w.once) && (w.onlyWrites || system != "raft")
}

// measure runs the workloads with a new instance of the system.
func (b *benchmark) measure(ctx context.Context, name string, first bool) {
	b.with(ctx, name, func(r *workloadRun) {
		for _, w := range workloads {
			if w.run != nil && b.selected(w, name, first) {
				r.do(ctx, w.name, func(ctx context.Context) error { return w.run(r, ctx) })
			}
		}
	})
	if b.selected(size, name, first) && ctx.Err() == nil {
		b.with(ctx, name, func(r *workloadRun) {
			r.do(ctx, "size", func(ctx context.Context) error { return r.size(ctx, 200_000) })
		})
	}
}

// with starts a system on an empty directory, calls use, and stops the system.
func (b *benchmark) with(ctx context.Context, name string, use func(*workloadRun)) {
	fmt.Fprintln(os.Stderr, name)
	programs := b.programs
	programs.Dir = filepath.Join(b.scratch, "data")
	defer os.RemoveAll(programs.Dir)
	err := os.Mkdir(programs.Dir, 0o755)
	var s *system.System
	if err == nil {
		s, err = system.Start(ctx, name, programs)
	}
	r := &workloadRun{benchmark: b, name: name, system: s}
	switch {
	case errors.Is(err, system.ErrUnavailable):
		b.report.Skipped[name] = err.Error()
		fmt.Fprintln(os.Stderr, "  skipped:", err)
	case err != nil:
		r.fail(ctx, "starting", err)
	default:
		use(r)
	}
	if s != nil {
		if err := s.Close(); err != nil {
			r.fail(ctx, "stopping", err)
		}
	}
}

// write prints the report and writes it to files.
func (b *benchmark) write() error {
	raw, err := b.report.JSON()
	if err != nil {
		return err
	}
	markdown := b.report.Markdown()
	fmt.Print(markdown)
	return errors.Join(os.MkdirAll(b.out, 0o755),
		os.WriteFile(filepath.Join(b.out, "results.md"), []byte(markdown), 0o644),
		os.WriteFile(filepath.Join(b.out, "results.json"), append(raw, '\n'), 0o644))
}
