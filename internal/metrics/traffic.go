package metrics

import (
	"math"

	dto "github.com/prometheus/client_model/go"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// Traffic returns the counters for the status of the cluster. They include all tenants.
func (m *Metrics) Traffic() *admin.Traffic {
	t := &admin.Traffic{Executed: m.executed.total.Load(), Replayed: m.replayed.total.Load()}
	for code, counter := range m.reserves {
		if code == onced.CodeOutcomeUnknown {
			t.Unknown = counter.total.Load()
		} else {
			t.Refused += counter.total.Load()
		}
	}
	var value dto.Metric
	_ = m.writes.Write(&value) // It fails only for metrics that were created with an error.
	writes := value.GetHistogram()
	for _, b := range writes.GetBucket() {
		ms := math.Round(b.GetUpperBound()*1e5) / 100 // without the rounding errors of the conversion
		t.WriteLatency = append(t.WriteLatency, admin.LatencyBucket{LeMs: ms, Count: b.GetCumulativeCount()})
	}
	t.WriteLatency[len(t.WriteLatency)-1].Count = writes.GetSampleCount()
	return t
}
