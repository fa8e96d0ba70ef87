package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/onced/onced/internal/histogram"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/report"
	"github.com/onced/onced/lab/load"
	"github.com/onced/onced/lab/nodes"
)

func chargeName(callers int) string { return fmt.Sprintf("Charges, concurrency %d", callers) }

// timeToCharge returns roughly how long the charges take with each number of callers.
func (o options) timeToCharge(callers ...int) (sum time.Duration) {
	for _, n := range callers {
		sum += time.Duration(o.keys) * (chargeTime + 10*time.Millisecond) / time.Duration(n)
	}
	return sum
}

// charge sends requests to a payment provider: one for each key, and repeats for half of the keys,
// in random order.
func (r *workloadRun) charge(ctx context.Context) error {
	for _, callers := range r.chargeCallers {
		if err := r.chargeWith(ctx, chargeName(callers), callers, nil); err != nil {
			return err
		}
	}
	return nil
}

// crash sends the same requests and kills the leader.
func (r *workloadRun) crash(ctx context.Context) error {
	leader, err := r.system.Leader(ctx)
	if err != nil {
		return err
	}
	return errors.Join(r.chargeWith(ctx, "Charges while the leader is killed", mainCallers, leader), r.restart(ctx, leader))
}

// chargeWith sends the charges. It kills a process after half of them, if there is one.
func (r *workloadRun) chargeWith(ctx context.Context, name string, callers int, kill *nodes.Process) error {
	before, err := r.system.DoubleCharges(ctx)
	if err != nil {
		return err
	}
	order := make([]int, 0, r.keys+r.keys/2)
	for i := range cap(order) {
		order = append(order, i%r.keys)
	}
	rand.New(rand.NewPCG(7, 0)).Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	isRepeat, seen := make([]bool, len(order)), make([]bool, r.keys)
	for i, key := range order {
		isRepeat[i], seen[key] = seen[key], true
	}
	group := clients.New(r.system.Gateways, callers, callTimeout)
	defer group.Close()
	var first, repeats histogram.Histogram
	keys := load.NewData()
	result := load.Run(ctx, load.Options{Callers: callers, Count: len(order)}, func(_ context.Context, caller, i int) error {
		if kill != nil && i == len(order)/2 {
			kill.Kill()
		}
		start := time.Now()
		if !group[caller].Charge(keys.Key(order[i])) {
			return errors.New("the outcome is unknown")
		}
		if isRepeat[i] {
			repeats.Add(time.Since(start))
		} else {
			first.Add(time.Since(start))
		}
		return nil
	})
	after, err := r.system.DoubleCharges(ctx)
	if err != nil {
		return err
	}
	r.add(report.Metric{Name: name + ", double charges", IsFault: true}, float64(after-before))
	if kill != nil {
		r.add(report.Metric{Name: name + ", unknown outcomes"}, float64(result.Failed()))
		return nil
	}
	r.addLatency(name+", first request", &first, 0.5)
	r.addLatency(name+", repeat", &repeats, 0.5)
	return result.LastError
}
