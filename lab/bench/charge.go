package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/report"
)

const (
	defaultChargeRate = 500
	// defaultChargeCallers is several times the number of charges in flight at the default rate.
	defaultChargeCallers = 128
)

var errUnknownOutcome = errors.New("the outcome is unknown")

func chargeName(rate float64) string { return fmt.Sprintf("Charges at %g per second", rate) }

// firstChargeName returns the name of the latency of a key's first request, without the quantile.
func firstChargeName(rate float64) string { return chargeName(rate) + ", first request" }

// chargeCount returns the number of requests: one for each key, and repeats for half of the keys.
func (o options) chargeCount() int { return o.keys + o.keys/2 }

// chargeDue returns how long after the start of the charge workload its request i is due.
func (o options) chargeDue(i int) time.Duration {
	return time.Duration(float64(i) / o.chargeRate * float64(time.Second))
}

// timeToCrash returns roughly how long the crash workload takes.
func (o options) timeToCrash() time.Duration {
	return time.Duration(o.keys)*(chargeTime+10*time.Millisecond)/mainCallers + 30*time.Second
}

// chargeRequest is a request for one of the keys.
type chargeRequest struct {
	key      string
	isRepeat bool
}

// chargeRequests returns the requests in a random order, which is the same for all systems.
func (o options) chargeRequests() (requests []chargeRequest) {
	keys, seen := harness.NewData(), make([]bool, o.keys)
	for _, i := range rand.New(rand.NewPCG(7, 0)).Perm(o.chargeCount()) {
		key := i % o.keys
		requests = append(requests, chargeRequest{keys.Key(key), seen[key]})
		seen[key] = true
	}
	return requests
}

// charge sends requests to a payment provider at a fixed rate. Their latency counts from the time when they were due.
func (r *workloadRun) charge(ctx context.Context) error {
	requests := r.chargeRequests()
	o := harness.LoadOptions{Callers: slices.Max(r.chargeCallers), Count: len(requests), Rate: r.chargeRate}
	group := clients.New(r.system.Gateways, o.Callers, callTimeout)
	defer group.Close()
	var first, repeats harness.Histogram
	var result harness.LoadResult
	err := r.countDoubleCharges(ctx, chargeName(r.chargeRate), func() {
		start := time.Now()
		result = harness.RunLoad(ctx, o, func(_ context.Context, caller, i int) error {
			if !group[caller].Charge(requests[i].key) {
				return errUnknownOutcome
			}
			latency := time.Since(start) - r.chargeDue(i)
			if requests[i].isRepeat {
				repeats.Add(latency)
			} else {
				first.Add(latency)
			}
			return nil
		})
	})
	if err != nil {
		return err
	}
	r.addLatency(firstChargeName(r.chargeRate), &first, 0.5, 0.99)
	// The slowest repeats are those that find their key in progress, so their p99 would show only the delay of a retry.
	r.addLatency(chargeName(r.chargeRate)+", repeat", &repeats, 0.5)
	return result.LastError
}

// crash sends the same requests as fast as possible, and kills the leader after half of them.
func (r *workloadRun) crash(ctx context.Context) error {
	leader, err := r.system.Leader(ctx)
	if err != nil {
		return err
	}
	const name = "Charges while the leader is killed"
	requests := r.chargeRequests()
	o := harness.LoadOptions{Callers: mainCallers, Count: len(requests)}
	group := clients.New(r.system.Gateways, o.Callers, callTimeout)
	defer group.Close()
	var result harness.LoadResult
	err = r.countDoubleCharges(ctx, name, func() {
		result = harness.RunLoad(ctx, o, func(_ context.Context, caller, i int) error {
			if i == len(requests)/2 {
				leader.Kill()
			}
			if !group[caller].Charge(requests[i].key) {
				return errUnknownOutcome
			}
			return nil
		})
	})
	if err == nil {
		r.add(report.Metric{Name: name + ", unknown outcomes"}, float64(result.Failed()))
	}
	return errors.Join(err, r.restart(ctx, leader))
}

// countDoubleCharges calls send, and reports how many double charges it has caused.
func (r *workloadRun) countDoubleCharges(ctx context.Context, name string, send func()) error {
	before, err := r.system.DoubleCharges(ctx)
	if err != nil {
		return err
	}
	send()
	after, err := r.system.DoubleCharges(ctx)
	if err != nil {
		return err
	}
	r.add(report.Metric{Name: name + ", double charges", IsFault: true}, float64(after-before))
	return nil
}
