package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced/internal/admin"
)

// BuildInfo returns the metric that identifies the binary.
func BuildInfo(version, commit string) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "onced_build_info", Help: "Always 1. The labels identify the binary.",
		ConstLabels: prometheus.Labels{"version": version, "commit": commit},
	}, func() float64 { return 1 })
}

// Certificates is a collector that exports the validity periods of the certificates. The function is called for each
// scrape, because certificates can be reloaded.
type Certificates func() []admin.Certificate

var (
	certificateIssue = prometheus.NewDesc("onced_certificate_issue_timestamp_seconds",
		"When a certificate became valid, by the setting that names its file.", []string{"setting"}, nil)
	certificateExpiry = prometheus.NewDesc("onced_certificate_expiry_timestamp_seconds",
		"When a certificate expires, by the setting that names its file.", []string{"setting"}, nil)
)

// Describe implements prometheus.Collector.
func (Certificates) Describe(descs chan<- *prometheus.Desc) {
	descs <- certificateIssue
	descs <- certificateExpiry
}

// Collect implements prometheus.Collector.
func (list Certificates) Collect(metrics chan<- prometheus.Metric) {
	for _, c := range list() {
		metrics <- prometheus.MustNewConstMetric(certificateIssue, prometheus.GaugeValue, float64(c.IssuedAt.Time().Unix()), c.Name)
		metrics <- prometheus.MustNewConstMetric(certificateExpiry, prometheus.GaugeValue, float64(c.ExpiresAt.Time().Unix()), c.Name)
	}
}
