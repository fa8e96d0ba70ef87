package metrics

import (
	"net/http"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/onced/onced/internal/reports"
)

// reportCollector exports counts of observed and unmatched requests. A gateway and the node that receives its reports
// count the same requests. They use different names, so that no sum contains a request twice.
type reportCollector struct {
	observed, unmatched *prometheus.Desc
	totals              func() reports.Reported
}

// GatewayCounts returns a collector for what the gateway of this process has counted.
func GatewayCounts(totals func() reports.Reported) prometheus.Collector {
	return newReportCollector("onced_gateway_observed_total", "onced_gateway_unmatched_total", "as counted by this gateway", totals)
}

// ReportedCounts returns a collector for what all gateways and middleware have reported to this node.
func ReportedCounts(totals func() reports.Reported) prometheus.Collector {
	return newReportCollector("onced_observed_total", "onced_unmatched_total", "as gateways and middleware have reported them to this node", totals)
}

func newReportCollector(observed, unmatched, where string, totals func() reports.Reported) reportCollector {
	return reportCollector{
		observed: prometheus.NewDesc(observed, "Requests on routes that only observe, "+where+". The result says what would have happened, "+
			"or is 'unrecorded' if the key could not be recorded.", []string{"route", "result"}, nil),
		unmatched: prometheus.NewDesc(unmatched, "Write requests that had an Idempotency-Key but matched no route, "+where+".", []string{"request"}, nil),
		totals:    totals,
	}
}

// Describe implements prometheus.Collector.
func (c reportCollector) Describe(descs chan<- *prometheus.Desc) {
	descs <- c.observed
	descs <- c.unmatched
}

// Collect implements prometheus.Collector.
func (c reportCollector) Collect(metrics chan<- prometheus.Metric) {
	totals := c.totals()
	for _, o := range totals.Observed {
		metrics <- prometheus.MustNewConstMetric(c.observed, prometheus.CounterValue, float64(o.Count), o.Route, string(o.Result))
	}
	for _, u := range totals.Unmatched {
		metrics <- prometheus.MustNewConstMetric(c.unmatched, prometheus.CounterValue, float64(u.Count), u.Request)
	}
}

// HandlerWithoutPaths is like Handler, but shows only the sum of the unmatched requests. Their paths can name customers.
func (m *Metrics) HandlerWithoutPaths() http.Handler {
	return handlerFor(prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := m.registry.Gather()
		for _, f := range families {
			if strings.HasSuffix(f.GetName(), "_unmatched_total") {
				sum := 0.0
				for _, metric := range f.GetMetric() {
					sum += metric.GetCounter().GetValue()
				}
				f.Metric = []*dto.Metric{{Label: []*dto.LabelPair{{Name: new("request"), Value: new("hidden")}}, Counter: &dto.Counter{Value: &sum}}}
			}
		}
		return families, err
	}))
}
