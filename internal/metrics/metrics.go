// Package metrics provides the Prometheus metrics of the HTTP API, the gateway, and the Redis port.
package metrics

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/tracehook"
)

// Options configure New.
type Options struct {
	Registry *prometheus.Registry
	ByTenant bool // adds the label tenant to counters, one time series for each tenant
}

// Metrics are the metrics of a process. They are safe for concurrent use.
type Metrics struct {
	registry *prometheus.Registry
	byTenant bool

	reserves   map[onced.Code]*tenantCounter // by the problem's code
	executed   *tenantCounter
	replayed   *tenantCounter
	failed     prometheus.Counter
	writes     prometheus.Histogram
	requests   *prometheus.HistogramVec
	operations *prometheus.CounterVec

	gateway    *prometheus.HistogramVec
	probes     *prometheus.CounterVec
	differing  *prometheus.CounterVec
	inFlight   *prometheus.GaugeVec
	overloaded *prometheus.CounterVec
	bodyBytes  prometheus.Gauge
	suspected  *tenantCounter
	blobs      *prometheus.CounterVec

	redisCommands    *prometheus.CounterVec
	redisConnections prometheus.Gauge
}

// buckets range from a replay to the longest wait, in seconds.
var buckets = []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60}

// writeBuckets are fine enough to compute percentiles, in seconds.
var writeBuckets = []float64{.00028, .0004, .00055, .00075, .001, .0014, .002, .0028, .004, .0055, .0075, .01, .014, .02, .028, .04,
	.055, .075, .1, .14, .2, .28, .4, .55, .75, 1, 1.4, 2, 2.8, 4, 5.5, 7.5, 10}

// New registers the metrics. It panics if they are already registered.
func New(o Options) *Metrics {
	register := promauto.With(o.Registry)
	byTenant := func(name, help string) *tenantCounter {
		var labels []string
		if o.ByTenant {
			labels = []string{"tenant"}
		}
		c := register.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
		if !o.ByTenant {
			c.WithLabelValues() // exports 0 before the first event
		}
		return &tenantCounter{CounterVec: c}
	}
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return register.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	histogram := func(name, help string, labels ...string) *prometheus.HistogramVec {
		return register.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets}, labels)
	}
	return &Metrics{
		registry: o.Registry,
		byTenant: o.ByTenant,
		executed: byTenant("onced_executed_total", "Reserves that were granted. Each allows one execution of an operation."),
		replayed: byTenant("onced_replayed_total", "Reserves that returned a stored response."),
		reserves: map[onced.Code]*tenantCounter{
			onced.CodeRequestInProgress: byTenant("onced_in_progress_total", "Reserves that were refused because the first request was still running."),
			onced.CodeConflict:          byTenant("onced_conflicts_total", "Reserves that were refused because the key was used for a different request."),
			onced.CodeOutcomeUnknown:    byTenant("onced_unknown_total", "Reserves that were refused because the operation may have happened."),
			onced.CodeRateLimited:       byTenant("onced_rate_limited_total", "Reserves that were refused because the tenant exceeded its rate."),
			onced.CodeQuotaExceeded:     byTenant("onced_quota_exceeded_total", "Reserves that were refused because the tenant has its maximum number of records."),
			onced.CodeGuardInProgress:   byTenant("onced_guard_in_progress_total", "Reserves that a guard refused because another key was running."),
			onced.CodeGuardUnknown:      byTenant("onced_guard_unknown_total", "Reserves that a guard refused because the outcome of another key was unknown."),
			onced.CodeGuardDone:         byTenant("onced_guard_already_done_total", "Reserves that a guard refused because another key had succeeded."),
			onced.CodePending:           byTenant("onced_pending_total", "Reserves that were refused because their named operation had not ended."),
			onced.CodePaymentCanceled:   byTenant("onced_payment_canceled_total", "Reserves of a payment step that were refused because its resumed operation must no longer pay."),
		},
		failed: register.NewCounter(prometheus.CounterOpts{
			Name: "onced_unavailable_total", Help: "Reserves that failed because the cluster was unreachable or overloaded, or did not decide in time.",
		}),
		writes: register.NewHistogram(prometheus.HistogramOpts{
			Name: "onced_write_duration_seconds", Help: "Time to store the outcome of an operation on a majority of the nodes.", Buckets: writeBuckets,
		}),
		requests:   histogram("onced_request_duration_seconds", "Duration of HTTP API calls, including waits.", "call", "outcome"),
		operations: counter("onced_batch_operations_total", "Operations in batches. onced_request_duration_seconds counts the batch as one call.", "call", "outcome"),
		gateway:    histogram("onced_gateway_request_duration_seconds", "Time until the gateway had a response, including the service's time. The outcome is passed, executed, replayed, in_progress, conflict, released, unknown, accepted, late, guarded, or refused.", "route", "outcome"),
		probes:     counter("onced_gateway_probes_total", "Lookups at the service. The result is found, not_found, too_early, ambiguous, or failed.", "route", "result"),
		differing:  counter("onced_gateway_differing_replays_total", "Requests that were replayed although they differ from the first one outside only_fields.", "route"),
		inFlight: register.NewGaugeVec(prometheus.GaugeOpts{
			Name: "onced_gateway_under_way", Help: "Requests in flight to the service.",
		}, []string{"route"}),
		overloaded: counter("onced_gateway_overloaded_total", "Requests that the gateway refused because of a limit, before anything ran. The reason is max_concurrent, max_body_memory, memory, slow_body, breaker, or cluster.", "route", "reason"),
		bodyBytes: register.NewGauge(prometheus.GaugeOpts{
			Name: "onced_gateway_body_bytes", Help: "Memory that the gateway uses for the bodies of requests and responses.",
		}),
		suspected: byTenant("onced_suspected_key_regeneration_total", "Operations whose payload was recently sent with another key of the same account. The client may be creating a new key for every retry."),
		blobs:     counter("onced_gateway_blobs_total", "Large responses, which are stored outside their records. The event is kept, not_kept, replayed, missing, damaged, unreadable, or swept.", "event"),

		redisCommands: counter("onced_redis_commands_total", "Commands of Redis clients. The outcome is 'ok', 'unknown', or the code of the error.", "command", "outcome"),
		redisConnections: register.NewGauge(prometheus.GaugeOpts{
			Name: "onced_redis_connections", Help: "Connections of Redis clients.",
		}),
	}
}

// ByTenant reports whether the metrics contain the names of tenants.
func (m *Metrics) ByTenant() bool { return m.byTenant }

// Handler returns the handler of /metrics.
func (m *Metrics) Handler() http.Handler { return handlerFor(m.registry) }

func handlerFor(g prometheus.Gatherer) http.Handler {
	return promhttp.HandlerFor(g, promhttp.HandlerOpts{EnableOpenMetrics: true}) // The older text format has no exemplars.
}

// observe adds a duration to a histogram. If ctx contains a sampled trace, it becomes the exemplar of the bucket.
func observe(ctx context.Context, histogram prometheus.Observer, took time.Duration) {
	if trace := tracehook.From(ctx); trace != nil {
		if id := trace.TraceID(); id != "" {
			histogram.(prometheus.ExemplarObserver).ObserveWithExemplar(took.Seconds(), prometheus.Labels{"trace_id": id})
			return
		}
	}
	histogram.Observe(took.Seconds())
}

// Request counts a call of the HTTP API. Both labels must come from fixed sets.
func (m *Metrics) Request(ctx context.Context, call, outcome string, took time.Duration) {
	observe(ctx, m.requests.WithLabelValues(call, outcome), took)
}

// Operation counts an operation in a batch. Both labels must come from fixed sets.
func (m *Metrics) Operation(call, outcome string) { m.operations.WithLabelValues(call, outcome).Inc() }

// Gateway counts a request at the gateway. A *Metrics also implements gateway.Meter.
func (m *Metrics) Gateway(ctx context.Context, route, outcome string, took time.Duration) {
	observe(ctx, m.gateway.WithLabelValues(route, outcome), took)
}

// Probe counts a lookup at the upstream.
func (m *Metrics) Probe(route, result string) { m.probes.WithLabelValues(route, result).Inc() }

// DifferingReplay counts a replayed request that differs from the first one.
func (m *Metrics) DifferingReplay(route string) { m.differing.WithLabelValues(route).Inc() }

// InFlight changes the number of a route's requests at the upstream.
func (m *Metrics) InFlight(route string, change int) {
	m.inFlight.WithLabelValues(route).Add(float64(change))
}

// Overloaded counts a request that was refused because of a limit.
func (m *Metrics) Overloaded(route, reason string) { m.overloaded.WithLabelValues(route, reason).Inc() }

// BodyBytes changes the memory that bodies use.
func (m *Metrics) BodyBytes(change int64) { m.bodyBytes.Add(float64(change)) }

// SuspectedRetry counts an operation that is probably a retry with a new key.
func (m *Metrics) SuspectedRetry(tenant string) { m.increment(m.suspected, tenant) }

// Blob counts n large responses.
func (m *Metrics) Blob(event string, n int) { m.blobs.WithLabelValues(event).Add(float64(n)) }

// RedisCommand counts a command of a Redis client. Both labels must come from fixed sets.
func (m *Metrics) RedisCommand(command, outcome string) {
	m.redisCommands.WithLabelValues(command, outcome).Inc()
}

// RedisConnections changes the number of connections of Redis clients.
func (m *Metrics) RedisConnections(change int) { m.redisConnections.Add(float64(change)) }

// tenantCounter is a counter that can have the label tenant.
type tenantCounter struct {
	*prometheus.CounterVec
	total atomic.Uint64 // of all tenants, because there can be thousands of them
}

func (m *Metrics) increment(c *tenantCounter, tenant string) {
	c.total.Add(1)
	if m.byTenant {
		c.WithLabelValues(tenant).Inc()
	} else {
		c.WithLabelValues().Inc()
	}
}

// Keeper returns a keeper that counts the reserves of k, and measures its completes. Call it once for the API and once for
// the gateway.
func (m *Metrics) Keeper(k onced.Keeper) onced.Keeper { return &countingKeeper{k, m} }

type countingKeeper struct {
	onced.Keeper
	metrics *Metrics
}

// Reserve implements onced.Keeper. A reserve adds to at most one counter.
func (k *countingKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	result, err := k.Keeper.Reserve(ctx, r)
	counter := k.metrics.reserves[onced.CodeOf(err)]
	switch {
	case onced.CodeOf(err) == onced.CodeUnavailable && ctx.Err() != context.Canceled:
		k.metrics.failed.Inc()
	case err != nil:
	case result.Question != nil: // The caller reserves the key again.
		counter = nil
	case result.Replayed:
		counter = k.metrics.replayed
	case !result.Repeated: // the first reserve was already counted
		counter = k.metrics.executed
	}
	if counter != nil {
		k.metrics.increment(counter, r.Tenant)
	}
	return result, err
}

// Complete implements onced.Keeper. Unlike a reserve, a complete never waits for another request, and it always writes
// unless it is invalid.
func (k *countingKeeper) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	start := time.Now()
	record, err := k.Keeper.Complete(ctx, r)
	if onced.CodeOf(err) != onced.CodeInvalidRequest {
		observe(ctx, k.metrics.writes, time.Since(start))
	}
	return record, err
}
