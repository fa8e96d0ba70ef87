package logs

import (
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced/internal/admin"
)

// This file keeps the lasting problems of a process. Whoever notices one sets it in [Findings]. From there it
// reaches the log, the metrics, and for a node also onced status and the console.

// Findings contains at most one finding of each kind from Set, and one of each subject from Repeat. It is safe for
// concurrent use, and is a prometheus.Collector.
type Findings struct {
	log *slog.Logger

	mu      sync.Mutex
	list    []admin.Finding    // oldest first
	streaks map[string]*streak // by subject
}

// NewFindings returns empty Findings.
func NewFindings(log *slog.Logger) *Findings {
	return &Findings{log: log, streaks: map[string]*streak{}}
}

// Set adds a finding, or replaces its text. An empty text removes it. Only the beginning and the end are logged.
func (b *Findings) Set(kind admin.FindingKind, text string) {
	switch was := b.replace(kind, text); {
	case !was && text != "":
		b.log.Warn(text, "finding", string(kind))
	case was && text == "":
		b.logEnd(kind)
	}
}

func (b *Findings) logEnd(kind admin.FindingKind) {
	b.log.Info("a problem has ended", "finding", string(kind))
}

func (b *Findings) replace(kind admin.FindingKind, text string) (was bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.IndexFunc(b.list, func(f admin.Finding) bool { return f.Kind == kind })
	switch {
	case i >= 0 && text == "":
		b.list = slices.Delete(b.list, i, i+1)
	case i >= 0:
		b.list[i].Text = text
	case text != "":
		b.list = append(b.list, admin.Finding{Kind: kind, Text: text})
	}
	return i >= 0
}

// List returns the findings from Set, oldest first, and then those from Repeat.
func (b *Findings) List() []admin.Finding {
	b.mu.Lock()
	defer b.mu.Unlock()
	list := slices.Clone(b.list)
	for _, subject := range slices.Sorted(maps.Keys(b.streaks)) {
		if s := b.streaks[subject]; s.isLasting() {
			list = append(list, s.Finding)
		}
	}
	return list
}

var gauge = prometheus.NewDesc("onced_finding", "1 while this process reports a problem of this kind. Each kind has an alert.", []string{"kind"}, nil)

// Describe implements prometheus.Collector.
func (b *Findings) Describe(descs chan<- *prometheus.Desc) { descs <- gauge }

// Collect implements prometheus.Collector.
func (b *Findings) Collect(metrics chan<- prometheus.Metric) {
	reported := admin.MemberInfo{Findings: b.List()}
	for _, kind := range admin.FindingKinds {
		value := 0.0
		if reported.Reports(kind) {
			value = 1
		}
		metrics <- prometheus.MustNewConstMetric(gauge, prometheus.GaugeValue, value, string(kind))
	}
}
