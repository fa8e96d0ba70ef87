package overload

import (
	"fmt"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/report"
)

// figures adds the results of one measurement to a report.
type figures struct {
	report         *report.Report
	title, version string
}

func (f figures) add(m report.Metric, value float64) {
	m.Name = f.title + ", " + m.Name
	f.report.Add(m, f.version, value)
}

func (f figures) addContext(name, unit string, value float64) {
	f.add(report.Metric{Name: name, Unit: unit, IsContext: true}, value)
}

func (f figures) note(format string, args ...any) {
	f.report.Info = append(f.report.Info, f.title+", "+f.version+": "+fmt.Sprintf(format, args...))
}

func (f figures) addOutcomes(l *openLoop, rate, peak, seconds float64) {
	successes := float64(l.inTime.Load()) / seconds
	f.addContext("arrivals", "per second", rate)
	f.add(report.Metric{Name: "successes", Unit: "per second", Higher: true}, successes)
	f.add(report.Metric{Name: "share of the peak", Unit: "percent", Higher: true}, 100*successes/peak)
	f.addContext("refusals", "per second", float64(l.refusals.Count())/seconds)
	f.addContext("unsent", "per second", float64(l.unsent.Load())/seconds)
	f.addContext("successes after the end", "", float64(l.successes.Count())-float64(l.inTime.Load()))
	f.addContext("other failures", "", float64(l.failures.Count()))
	f.addContext("most open requests", "", float64(l.callers))
	f.addLatency("refusals", &l.refusals)
	f.addLatency("successes", &l.successes)
	f.addLatency("generator's lag", &l.lag)
}

func (f figures) addLatency(name string, h *harness.Histogram) {
	if h.Count() > 0 {
		f.add(report.Metric{Name: name + ", p50", Unit: "ms"}, milliseconds(h, 0.5))
		f.add(report.Metric{Name: name + ", p99", Unit: "ms"}, milliseconds(h, 0.99))
	}
}

func (f figures) addUsage(groups []*group) {
	for _, g := range groups {
		f.addContext("CPU of the "+g.name, "percent of a core", 100*g.cores)
	}
	for _, g := range groups {
		if g.name != "leader" && g.name != "gateway" {
			continue
		}
		for i, half := range []string{"first half", "second half"} {
			f.add(report.Metric{Name: g.name + "'s memory, " + half, Unit: "MiB"}, float64(g.resident[i]>>20))
		}
	}
}
