package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/disks"
	"github.com/onced/onced/lab/bench/frontend/redis"
	"github.com/onced/onced/lab/bench/system"
)

type options struct {
	systems, workloads                  []string
	runs                                int
	duration, short                     time.Duration
	tombstone, syncDelay                time.Duration
	callers, chargeCallers, steadyBytes numbers
	rate, chargeRate                    float64
	fill, keys, missed                  int
	growthKeys, sizeKeys                int
	pipelines                           int
	large                               bool
	baseline                            string
	disks                               disks.Options
	goMaxProcs                          int
	out, dir                            string
}

// numbers is the value of a flag with a list of positive integers.
type numbers []int

// String implements flag.Value.
func (n *numbers) String() string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(*n), "[]"), " ", ",")
}

// Set implements flag.Value.
func (n *numbers) Set(text string) error {
	*n = nil
	for part := range strings.SplitSeq(text, ",") {
		v, err := strconv.Atoi(part)
		if err != nil || v < 1 || slices.Contains(*n, v) {
			return errors.New("expected different positive integers, separated by commas")
		}
		*n = append(*n, v)
	}
	return nil
}

// presets contains the defaults that --quick and --targets select for other flags.
var presets = map[string]map[string]string{
	"quick": {
		"systems": "onced,redis", "workloads": "rate,charge,pairs,replays,batch,failover,catchup", "runs": "1", "duration": "10s",
		"short": "2s", "fill": "50000", "keys": "2000", "missed": "100000",
	},
	"targets": {
		"systems": "onced,redis,nats", "workloads": "rate,charge,pairs,client,stages", "runs": "5", "short": "12s", "callers": "1,16,64",
	},
}

func parse(args []string) (o options, err error) {
	o.callers = numbers{1, 16, mainCallers, 256}
	o.chargeCallers = numbers{defaultChargeCallers}
	o.steadyBytes = numbers{300, 3000}
	usual := slices.DeleteFunc(workloadNames(), func(name string) bool { return name == "growth" || name == "entries" })
	f := flag.NewFlagSet("lab/bench/run", flag.ContinueOnError)
	systems := f.String("systems", strings.Join(system.Names, ","), "systems to compare")
	encrypted := f.Bool("encrypted", false, "also measure onced with encryption at rest, as the system encrypted")
	guarded := f.Bool("guarded", false, "also measure onced with once_per and with pays for each pair, as the systems guarded and paying")
	selected := f.String("workloads", strings.Join(usual, ","), "workloads to measure; there are also entries and growth")
	quick := f.Bool("quick", false, "get a rough comparison of onced and Redis from one short run (two minutes)")
	targets := f.Bool("targets", false, "measure only the targets that need three nodes, Redis, or NATS, in five runs (40 minutes)")
	f.BoolVar(&o.large, "large", false, "also measure the size with 5 million keys in onced (12 minutes, 10 GiB of disk space)")
	f.IntVar(&o.runs, "runs", 3, "number of runs; the report has their medians")
	f.DurationVar(&o.duration, "duration", time.Minute, "duration of each measurement")
	f.DurationVar(&o.short, "short", 0, "duration of the measurements other than pairs with 64 callers and steady; 0 selects --duration")
	f.DurationVar(&o.tombstone, "tombstone", 0, "how long onced keeps a tombstone after the retention; its default is none")
	f.DurationVar(&o.syncDelay, "sync-delay", 0, "delay each disk sync of all systems, such as by 2ms, to imitate a slower disk; needs strace")
	f.Var(&o.callers, "callers", "`numbers` of callers in the pairs and protocol workloads")
	f.Var(&o.chargeCallers, "charge-callers", "`number` of callers that share --charge-rate; of a list, the highest counts")
	f.Float64Var(&o.chargeRate, "charge-rate", defaultChargeRate, "requests per second in the charge workload")
	f.Var(&o.steadyBytes, "steady-bytes", "`sizes` of the responses in the steady workload")
	f.Float64Var(&o.rate, "rate", defaultRate, "operations per second for measurements of latency")
	f.IntVar(&o.fill, "fill", 180_000, "number of keys in the table before the first measurement")
	f.IntVar(&o.keys, "keys", 8000, "number of keys in the charge workload, which also sends half as many repeats")
	f.IntVar(&o.missed, "missed", 1_000_000, "number of keys that a node misses in the catchup workload")
	f.IntVar(&o.sizeKeys, "size-keys", 200_000, "number of keys in the size workload")
	f.IntVar(&o.growthKeys, "growth-keys", 3_000_000, "number of keys at the end of the growth workload")
	f.IntVar(&o.pipelines, "redis-pipelines", redis.DefaultPipelines, "number of pipelines to Redis in flight in the client workload")
	f.StringVar(&o.baseline, "baseline", "", "also measure another build of onced, the command at `path`")
	f.IntVar(&o.goMaxProcs, "gomaxprocs", 0, "GOMAXPROCS of each onced, etcd, NATS, and raft server; 0 selects Go's default")
	f.StringVar(&o.out, "out", "bench-results", "`directory` for results.md and results.json")
	f.StringVar(&o.dir, "dir", os.TempDir(), "`directory` for the data, on the disk to measure")
	o.disks.AddFlags(f)
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q; separate the items of a list by commas", f.Arg(0))
	}
	if *quick && *targets {
		return o, errors.New("use either --quick or --targets")
	}
	var errs []error
	for preset, on := range map[string]bool{"quick": *quick, "targets": *targets} {
		if on {
			for name, value := range presets[preset] {
				errs = append(errs, f.Set(name, value))
			}
		}
	}
	errs = append(errs, f.Parse(args)) // again, so that explicit flags replace those of a preset
	o.systems, o.workloads = strings.Split(*systems, ","), strings.Split(*selected, ",")
	o.short = min(cmp.Or(o.short, o.duration), o.duration)
	errs = append(errs, o.validate())
	if o.baseline != "" {
		o.systems = append([]string{system.Baseline}, o.systems...)
	}
	if *encrypted {
		o.systems = append(o.systems, system.Encrypted)
	}
	if *guarded {
		o.systems = append(o.systems, system.Guarded, system.Paying)
		if o.baseline != "" {
			o.systems = append(o.systems, system.OfBaseline+system.Paying, system.OfBaseline+system.Guarded)
		}
	}
	return o, errors.Join(errs...)
}

func (o options) validate() error {
	for _, s := range o.systems {
		if !slices.Contains(system.Names, s) {
			return fmt.Errorf("--systems: unknown system %q; use one or more of %s", s, strings.Join(system.Names, ","))
		}
	}
	for _, w := range o.workloads {
		if !slices.Contains(workloadNames(), w) {
			return fmt.Errorf("--workloads: unknown workload %q; use one or more of %s", w, strings.Join(workloadNames(), ","))
		}
	}
	const shortest = 100 * time.Millisecond
	for _, c := range []struct {
		flag  string
		ok    bool
		least any
	}{
		{"runs", o.runs >= 1, 1}, {"duration", o.duration >= shortest, shortest}, {"short", o.short >= shortest, shortest},
		{"tombstone", o.tombstone >= 0, 0}, {"rate", o.rate > 0, "a fraction above 0"}, {"fill", o.fill >= 0, 0}, {"keys", o.keys >= 2, 2},
		{"missed", o.missed >= clients.BatchSize, clients.BatchSize}, {"redis-pipelines", o.pipelines >= 1, 1}, {"gomaxprocs", o.goMaxProcs >= 0, 0},
		{"sync-delay", o.syncDelay >= 0, 0}, {"size-keys", o.sizeKeys >= sizeUnit, sizeUnit},
		{"charge-rate", o.chargeRate > 0, "a fraction above 0"},
		{"growth-keys", o.growthKeys >= growthSteps*clients.BatchSize, growthSteps * clients.BatchSize},
	} {
		if !c.ok {
			return fmt.Errorf("--%s is too small; use at least %v", c.flag, c.least)
		}
	}
	return o.disks.Validate()
}

// durationWith returns how long a measurement of pairs lasts.
func (o options) durationWith(callers int) time.Duration {
	if callers == mainCallers {
		return o.duration
	}
	return o.short
}

// rateDuration returns how long the rate workload lasts. It needs more time than the others for its few samples.
func (o options) rateDuration() time.Duration { return min(2*o.short, o.duration) }
