package main

import (
	"time"

	"github.com/onced/onced/lab/bench/report"
	"github.com/onced/onced/lab/bench/system"
)

// slowSyncDelay is the --sync-delay that has targets of its own.
const slowSyncDelay = 2 * time.Millisecond

// chargeTarget begins the names of the targets for the charge workload.
const chargeTarget = "First request through the gateway, 500 per second"

// targets returns the goals for the speed of onced. The report shows those that were measured.
func (o options) targets() []report.Target { return append(o.targetsForDisk(), natsTargets()...) }

// natsTargets returns the goals that onced is not behind NATS, which makes the same promise. They apply to every disk.
func natsTargets() (targets []report.Target) {
	add := func(name, metric string) {
		targets = append(targets, report.Target{Name: name + " ÷ NATS", Metric: metric, Against: "nats", Limit: 1})
	}
	add("Pairs per second, 1 caller", pairsName(1))
	add("Pairs per second, 16 callers", pairsName(16))
	add("Pairs per second, 64 callers", pairsName(mainCallers))
	add("p50 latency, 300 pairs per second", rateName(defaultRate)+", p50")
	add("p99 latency, 300 pairs per second", rateName(defaultRate)+", p99")
	add(chargeTarget+", p50", firstChargeName(defaultChargeRate)+", p50")
	add(chargeTarget+", p99", firstChargeName(defaultChargeRate)+", p99")
	return targets
}

// targetsForDisk returns the goals that depend on the speed of the disk.
func (o options) targetsForDisk() []report.Target {
	charge := firstChargeName(defaultChargeRate)
	if o.syncDelay == slowSyncDelay {
		return []report.Target{
			{Name: "Pairs per second, 1 caller ÷ Redis", Metric: pairsName(1), Against: "redis", Limit: 1.5},
			{Name: "Pairs per second, 16 callers ÷ Redis", Metric: pairsName(16), Against: "redis", Limit: 2},
			{Name: "Pairs per second, 64 callers ÷ Redis", Metric: pairsName(mainCallers), Against: "redis", Limit: 2},
			{Name: chargeTarget + ", p50 ÷ Redis", Metric: charge + ", p50", Against: "redis", Limit: 0.95},
		}
	}
	if o.syncDelay != 0 {
		return nil
	}
	keys := report.Number(float64(o.growthKeys)) + " keys"
	pairsCPU := pairsName(mainCallers) + ", CPU time per 1,000"
	return []report.Target{
		{Name: "CPU time per pair with expiry ÷ baseline", Metric: steadyName(300) + ", CPU time per pair", Against: system.Baseline, Limit: 0.33},
		{Name: "Written per pair with 300 bytes, KB", Metric: steadyName(300) + ", written per pair", Limit: 2.5},
		{Name: "Written per pair with 3 KB, KB", Metric: steadyName(3000) + ", written per pair", Limit: 9},
		{Name: "CPU time per pair at " + keys + " ÷ at a tenth", Metric: growthRatioName, Limit: 1.25},
		{Name: "Memory with " + keys + ", MiB", Metric: growthMemoryName, Limit: 1024},
		{Name: "Pairs per second, 64 callers ÷ Redis", Metric: pairsName(mainCallers), Against: "redis", Limit: 1.2},
		{Name: "Pairs per second, 256 callers of one Go client ÷ pipelined Redis", Metric: sharedName, Against: "redis", Limit: 0.45},
		{Name: "p99 latency, 64 callers ÷ Redis", Metric: pairsName(mainCallers) + ", p99", Against: "redis", Limit: 1},
		{Name: "p99 latency, 300 pairs per second ÷ Redis", Metric: rateName(defaultRate) + ", p99", Against: "redis", Limit: 1.2},
		{Name: chargeTarget + ", p50 ÷ Redis", Metric: charge + ", p50", Against: "redis", Limit: 1.1},
		{Name: "Busiest serial stage of the leader per pair, µs", Metric: busiestStageName, Limit: 15},
		{Name: "CPU time with pays ÷ with once_per", Metric: pairsCPU, System: system.Paying, Against: system.Guarded, Limit: 1.5},
		{Name: "CPU time with pays ÷ with once_per, baseline", Metric: pairsCPU, System: system.OfBaseline + system.Paying, Against: system.OfBaseline + system.Guarded, Limit: 1.5},
	}
}
