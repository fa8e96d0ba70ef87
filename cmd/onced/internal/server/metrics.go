package server

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/internal/metrics"
)

// measuredDeps returns the dependencies of a gateway that uses the keeper and reports to m.
func measuredDeps(m *metrics.Metrics, keeper onced.Keeper, log *slog.Logger) gateway.Deps {
	return gateway.Deps{
		Keeper:   m.Keeper(keeper),
		Internal: keeper,
		Logger:   log,
		Meter:    m,
		Observe: func(e gateway.Event) {
			if e.Outcome != "" {
				m.Gateway(e.Request.Context(), e.Route, string(e.Outcome), e.Duration)
			}
			if e.Differs {
				m.DifferingReplay(e.Route)
			}
			if e.Probe != "" {
				m.Probe(e.Route, string(e.Probe))
			}
		},
	}
}

func (c *lifeCycle) newRegistry(certificates metrics.Certificates) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	r.MustRegister(metrics.BuildInfo(c.process.Version, c.process.Commit), certificates)
	return r
}
