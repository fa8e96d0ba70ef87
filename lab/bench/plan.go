package main

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/lab/bench/system"
)

// table is the kind of table that a workload needs.
type table int

const (
	filled  table = iota // shared with the other workloads of this kind, and filled before them
	shared               // the same, but it need not be filled
	empty                // of a new instance of the system
	oneNode              // of a new single node of onced
)

// workload is a kind of load.
type workload struct {
	name     string
	run      func(*workloadRun, context.Context) error
	expected time.Duration // roughly, on two cores
	table    table
	once     bool     // only in the first run
	systems  []string // those that support it; nil = all
}

var (
	onlyOnced    = []string{"onced", system.Baseline, system.Encrypted}
	withRedis    = append([]string{"redis"}, onlyOnced...)
	withReplays  = append([]string{"etcd", "nats", "postgres", "memory"}, withRedis...)
	withFailover = append([]string{"etcd", "nats"}, onlyOnced...)

	// guardedWorkloads are those whose callers can send the guard of a system.
	guardedWorkloads = map[string][]string{
		system.Guarded: {"rate", "pairs", "batch", "entries", "size", "steady"},
		system.Paying:  {"rate", "pairs", "entries"},
	}
)

// timeToFill returns roughly how long it takes to write keys in batches.
func timeToFill(keys int) time.Duration { return time.Duration(keys) * 70 * time.Microsecond }

// allWorkloads returns the workloads in the order in which they run. The light ones are first, because after the
// others, the system is still busy with their data. Those that stop nodes are last.
func (o options) allWorkloads() []workload {
	var pairsTime time.Duration
	for _, callers := range o.callers {
		pairsTime += o.durationWith(callers)
	}
	all := []workload{
		{name: "rate", run: (*workloadRun).fixedRate, expected: o.rateDuration()},
		{name: "charge", run: (*workloadRun).charge, expected: o.chargeDue(o.chargeCount()), systems: withReplays},
		{name: "pairs", run: (*workloadRun).pairs, expected: pairsTime},
		{name: "client", run: (*workloadRun).sharedClient, expected: o.short, systems: withRedis},
		{name: "stages", run: (*workloadRun).stages, expected: o.profileDuration() + time.Second, systems: onlyOnced},
		{name: "batch", run: (*workloadRun).batch, expected: o.short},
		{name: "replays", run: (*workloadRun).replays, expected: o.short, systems: withReplays},
		{name: "protocol", run: (*workloadRun).protocol, expected: 2 * time.Duration(len(o.callers)) * o.short, systems: withRedis},
		{name: "crash", run: (*workloadRun).crash, expected: o.timeToCrash(), table: shared, systems: onlyOnced},
		{name: "failover", run: (*workloadRun).failover, expected: 6 * time.Second, table: shared, systems: withFailover},
		{name: "cutoff", run: (*workloadRun).cutOff, expected: 7 * time.Second, table: shared, systems: onlyOnced},
		{name: "snapshot", run: (*workloadRun).snapshot, expected: snapshotDuration, table: shared, systems: onlyOnced},
		{name: "catchup", run: (*workloadRun).catchUp, expected: timeToFill(o.missed) + o.short, table: shared, once: true, systems: onlyOnced},
		{name: "entries", run: (*workloadRun).entries, expected: o.short, table: empty, once: true, systems: onlyOnced},
		sizeWorkload(o.sizeKeys - o.sizeKeys%sizeUnit),
		{name: "growth", run: (*workloadRun).growth, expected: timeToFill(o.growthKeys), table: oneNode, once: true, systems: onlyOnced},
	}
	for _, bytes := range o.steadyBytes {
		run := func(r *workloadRun, ctx context.Context) error { return r.steady(ctx, bytes) }
		all = append(all, workload{name: "steady", run: run, expected: retentionFor(o.duration) + o.duration, table: oneNode, systems: onlyOnced})
	}
	return all
}

func sizeWorkload(keys int) workload {
	run := func(r *workloadRun, ctx context.Context) error { return r.size(ctx, keys) }
	return workload{name: "size", run: run, expected: 2*timeToFill(keys) + 20*time.Second, table: empty, once: true, systems: withReplays}
}

func workloadNames() (names []string) {
	for _, w := range (options{steadyBytes: numbers{1}}).allWorkloads() {
		names = append(names, w.name)
	}
	return names
}

// turn is one instance of a system, and the workloads that run on it.
type turn struct {
	run       int
	system    string
	workloads []workload
}

// plan returns all turns in their order. Each run reverses the order of the systems, so that none of them always
// follows another one.
func (o options) plan() (turns []turn) {
	systems := slices.Clone(o.systems)
	for run := range o.runs {
		for _, group := range o.groups() {
			for _, s := range systems {
				supported := slices.DeleteFunc(slices.Clone(group), func(w workload) bool {
					if names, ok := guardedWorkloads[strings.TrimPrefix(s, system.OfBaseline)]; ok {
						return !slices.Contains(names, w.name) || w.once && run > 0
					}
					return w.once && run > 0 || w.systems != nil && !slices.Contains(w.systems, s)
				})
				if len(supported) > 0 {
					turns = append(turns, turn{run, s, o.withFill(supported)})
				}
			}
		}
		slices.Reverse(systems)
	}
	if o.large {
		turns = append(turns, turn{o.runs - 1, "onced", []workload{sizeWorkload(5_000_000)}})
	}
	return turns
}

// groups returns the selected workloads, in groups that share an instance of a system.
func (o options) groups() [][]workload {
	groups := [][]workload{nil}
	for _, w := range o.allWorkloads() {
		switch {
		case !slices.Contains(o.workloads, w.name):
		case w.table == filled || w.table == shared:
			groups[0] = append(groups[0], w)
		default:
			groups = append(groups, []workload{w})
		}
	}
	return groups
}

// withFill adds the steps that fill the table and verify its expiry, if the workloads need them.
func (o options) withFill(workloads []workload) []workload {
	if workloads[0].table != filled {
		return workloads
	}
	var light time.Duration
	for _, w := range workloads {
		if w.name == "rate" || w.name == "charge" {
			light += w.expected
		}
	}
	fill := func(r *workloadRun, ctx context.Context) error { return r.fillTable(ctx, light) }
	return slices.Concat([]workload{{name: "fill", run: fill, expected: timeToFill(o.fill) + time.Second}}, workloads,
		[]workload{{name: "expiry", run: (*workloadRun).verifyExpiry}})
}

// total returns roughly how long the turns take.
func total(turns []turn) (sum time.Duration) {
	for _, t := range turns {
		sum += 2 * time.Second // to start and stop
		for _, w := range t.workloads {
			sum += w.expected
		}
	}
	return sum
}
