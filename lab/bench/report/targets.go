package report

import (
	"cmp"
	"fmt"
	"strings"
)

// Target is a goal for one of onced's metrics.
type Target struct {
	Name    string  `json:"name"`
	Metric  string  `json:"metric"`
	System  string  `json:"system,omitempty"`  // "" = onced
	Against string  `json:"against,omitempty"` // the system by whose samples those of System are divided; "" = none
	Limit   float64 `json:"limit"`             // the minimum if higher is better, and otherwise the maximum
}

// Outcome is a target with its measurements.
type Outcome struct {
	Target
	Samples []float64 `json:"samples"` // one for each run
	Median  float64   `json:"median"`
	Higher  bool      `json:"higher_is_better,omitempty"`
	Reached bool      `json:"reached"`
}

// Assess sets the outcomes of the targets. It leaves out those that were not measured.
func (r *Report) Assess(targets []Target) {
	r.Targets = nil
	for _, t := range targets {
		row := r.Row(t.Metric)
		if row == nil {
			continue
		}
		system := cmp.Or(t.System, "onced")
		samples := row.Samples[system]
		if t.Against != "" {
			samples = row.ratios(system, t.Against)
		}
		if len(samples) > 0 {
			m := Median(samples)
			r.Targets = append(r.Targets, Outcome{t, samples, m, row.Higher, m == t.Limit || m > t.Limit == row.Higher})
		}
	}
}

func (r *Report) writeTargets(b *strings.Builder) {
	if len(r.Targets) > 0 {
		b.WriteString("\n| Target | Measured | Runs | Goal | Reached |\n|---|---:|---:|---:|---|\n")
	}
	for _, t := range r.Targets {
		sign, reached := "≤", "no"
		if t.Higher {
			sign = "≥"
		}
		if t.Reached {
			reached = "yes"
		}
		fmt.Fprintf(b, "| %s | %s | %d | %s %g | %s |\n", t.Name, Spread(t.Samples), len(t.Samples), sign, t.Limit, reached)
	}
}
