// Package report collects the results of the benchmark and writes them as Markdown and JSON.
package report

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced/internal/terminal"
)

// Metric is something that the benchmark measures.
type Metric struct {
	Name      string `json:"name"`
	Unit      string `json:"unit,omitempty"`
	Higher    bool   `json:"higher_is_better,omitempty"`
	IsFault   bool   `json:"is_fault,omitempty"`   // counts events that must not happen; runs are added up
	IsContext bool   `json:"is_context,omitempty"` // describes the load, and is neither better nor worse
}

// Row contains the samples of one metric, one per run, by system.
type Row struct {
	Metric
	Samples map[string][]float64 `json:"samples"`
	Runs    map[string][]int     `json:"runs"`   // the run of each sample
	Values  map[string]float64   `json:"values"` // the median of the samples, or their sum if the metric is a fault
}

// Report contains the results of a benchmark.
type Report struct {
	Info     []string          `json:"info"` // machine, settings, and versions
	Systems  []string          `json:"systems"`
	Skipped  map[string]string `json:"skipped,omitempty"` // reason by system
	Failures []string          `json:"failures,omitempty"`
	Rows     []*Row            `json:"metrics"`          // in the order in which they were first measured
	Growth   map[string][]Step `json:"growth,omitempty"` // by system
	Targets  []Outcome         `json:"targets,omitempty"`

	Run int `json:"-"` // the run to which Add adds
}

// Add adds a sample.
func (r *Report) Add(m Metric, system string, value float64) {
	row := r.Row(m.Name)
	if row == nil {
		row = &Row{Metric: m, Samples: map[string][]float64{}, Runs: map[string][]int{}, Values: map[string]float64{}}
		r.Rows = append(r.Rows, row)
	}
	row.Samples[system], row.Runs[system] = append(row.Samples[system], value), append(row.Runs[system], r.Run)
	if row.Values[system] = Median(row.Samples[system]); m.IsFault {
		row.Values[system] = 0
		for _, v := range row.Samples[system] {
			row.Values[system] += v
		}
	}
}

// Row returns the row of a metric, or nil if it has no samples.
func (r *Report) Row(name string) *Row {
	if i := slices.IndexFunc(r.Rows, func(row *Row) bool { return row.Name == name }); i >= 0 {
		return r.Rows[i]
	}
	return nil
}

// ratios divides the samples of one system by those of another, for each run that measured both.
func (row *Row) ratios(system, other string) (ratios []float64) {
	for j, run := range row.Runs[other] {
		if i := slices.Index(row.Runs[system], run); i >= 0 && row.Samples[system][i] > 0 && row.Samples[other][j] > 0 {
			ratios = append(ratios, row.Samples[system][i]/row.Samples[other][j])
		}
	}
	return ratios
}

// Median returns the median of at least one sample.
func Median(samples []float64) float64 {
	sorted := slices.Sorted(slices.Values(samples))
	middle := len(sorted) / 2
	if len(sorted)%2 == 1 {
		return sorted[middle]
	}
	return (sorted[middle-1] + sorted[middle]) / 2
}

// Err returns an error if a measurement failed or if onced made a mistake.
func (r *Report) Err() error {
	for _, row := range r.Rows {
		if row.IsFault && row.Values["onced"] > 0 {
			return fmt.Errorf("onced: %s: %g", row.Name, row.Values["onced"])
		}
	}
	if len(r.Failures) > 0 {
		return fmt.Errorf("%d measurements failed", len(r.Failures))
	}
	return nil
}

// JSON returns the report as JSON.
func (r *Report) JSON() ([]byte, error) { return json.MarshalIndent(r, "", "  ") }

// Markdown returns the report as Markdown. Its table has a column for each system, and a column for
// each comparison, which shows how many times better onced is.
func (r *Report) Markdown() string {
	var b strings.Builder
	for _, line := range r.Info {
		fmt.Fprintf(&b, "- %s\n", line)
	}
	for _, s := range r.Systems {
		if reason, ok := r.Skipped[s]; ok {
			fmt.Fprintf(&b, "- Skipped %s: %s\n", s, reason)
		}
	}
	var others []string
	for _, s := range r.Systems {
		if s != "onced" && s != "memory" && slices.Contains(r.Systems, "onced") {
			others = append(others, s)
		}
	}
	if len(others) > 0 {
		b.WriteString("- A ratio above 1 × means that onced is better\n")
	}
	header := append([]string{"Measurement"}, r.Systems...)
	for _, s := range others {
		header = append(header, "onced vs. "+s)
	}
	fmt.Fprintf(&b, "\n| %s |\n|---|%s\n", strings.Join(header, " | "), strings.Repeat("---:|", len(header)-1))
	for _, row := range r.Rows {
		cells := []string{strings.TrimSuffix(row.Name+", "+row.Unit, ", ")}
		for _, s := range r.Systems {
			cells = append(cells, row.cell(s))
		}
		for _, s := range others {
			cells = append(cells, row.ratio(s))
		}
		fmt.Fprintf(&b, "| %s |\n", strings.Join(cells, " | "))
	}
	r.writeGrowth(&b)
	r.writeTargets(&b)
	for _, f := range r.Failures {
		fmt.Fprintf(&b, "\n**Failed:** %s\n", strings.Join(strings.Fields(f), " "))
	}
	return b.String()
}

// cell returns the value of a system.
func (row *Row) cell(system string) string {
	value, ok := row.Values[system]
	if !ok {
		return "–"
	}
	if row.IsFault {
		return Number(value)
	}
	return Spread(row.Samples[system])
}

// Spread returns the median of the samples, or a dash without any. If they differ, their range follows in parentheses.
func Spread(samples []float64) string {
	if len(samples) == 0 {
		return "–"
	}
	lowest, highest := Number(slices.Min(samples)), Number(slices.Max(samples))
	if lowest == highest {
		return lowest
	}
	return fmt.Sprintf("%s (%s–%s)", Number(Median(samples)), lowest, highest)
}

// ratio returns how many times better onced is than another system: the median of the runs' ratios.
func (row *Row) ratio(other string) string {
	ratios := row.ratios(other, "onced")
	if row.Higher {
		ratios = row.ratios("onced", other)
	}
	if len(ratios) == 0 || row.IsFault || row.IsContext {
		return ""
	}
	return fmt.Sprintf("%.2f ×", Median(ratios))
}

// Number formats a value with about three significant digits.
func Number(v float64) string {
	switch {
	case v >= 1000:
		return terminal.Thousands(int(v + 0.5))
	case v >= 100 || v == float64(int(v)):
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	case v >= 1:
		return fmt.Sprintf("%.2f", v)
	}
	return fmt.Sprintf("%.3f", v)
}
