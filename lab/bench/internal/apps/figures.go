package apps

import (
	"fmt"
	"slices"
	"time"

	"github.com/onced/onced/lab/bench/report"
)

// sample is what one run has measured for a variant.
type sample struct {
	app, stores time.Duration // CPU time
	elapsed     time.Duration
	latencies   []time.Duration // of each request
}

func (s *sample) requests() float64  { return float64(len(s.latencies)) }
func (s *sample) appCPU() float64    { return float64(s.app.Microseconds()) / s.requests() }
func (s *sample) storesCPU() float64 { return float64(s.stores.Microseconds()) / s.requests() }
func (s *sample) perSecond() float64 { return s.requests() / s.elapsed.Seconds() }
func (s *sample) p50() float64       { return s.latency(0.5) }
func (s *sample) p99() float64       { return s.latency(0.99) }

// latency returns a quantile in milliseconds.
func (s *sample) latency(quantile float64) float64 {
	slices.Sort(s.latencies)
	return float64(s.latencies[int(quantile*s.requests())].Microseconds()) / 1000
}

// checkSamples returns an error if a variant has no requests to divide by.
func checkSamples(samples map[string]*sample) error {
	for variant, s := range samples {
		if s.requests() == 0 {
			return fmt.Errorf("%s: the run ended before its first request; use a longer --duration", variant)
		}
	}
	return nil
}

// addRun adds the figures of one run to the report. Ratios and differences compare only samples of this run.
func addRun(r *report.Report, title string, samples map[string]*sample) {
	add := func(m report.Metric, figure func(*sample) float64, except ...string) {
		m.Name = title + ", " + m.Name
		for variant, s := range samples {
			if !slices.Contains(except, variant) {
				r.Add(m, variant, figure(s))
			}
		}
	}
	addRatio := func(name string, figure func(*sample) float64, divisor string) {
		if other := samples[divisor]; other != nil {
			ratio := func(s *sample) float64 { return figure(s) / figure(other) }
			add(report.Metric{Name: name + " ÷ " + divisor}, ratio, bare, withRedis, divisor)
		}
	}
	addedLatency := func(s *sample) float64 { return s.p50() - samples[bare].p50() }

	add(report.Metric{Name: "application's CPU time", Unit: "µs per request"}, (*sample).appCPU)
	addRatio("application's CPU time", (*sample).appCPU, withRedis)
	addRatio("application's CPU time", (*sample).appCPU, baseline)
	add(report.Metric{Name: "added latency, p50", Unit: "ms"}, addedLatency, bare)
	add(report.Metric{Name: "latency, p50", Unit: "ms"}, (*sample).p50)
	addRatio("latency, p50", (*sample).p50, withRedis)
	addRatio("latency, p50", (*sample).p50, baseline)
	add(report.Metric{Name: "latency, p99", Unit: "ms"}, (*sample).p99)
	add(report.Metric{Name: "store's CPU time", Unit: "µs per request"}, (*sample).storesCPU, bare)
	addRatio("store's CPU time", (*sample).storesCPU, baseline)
	add(report.Metric{Name: "throughput", Unit: "requests per second", Higher: true}, (*sample).perSecond)
}
