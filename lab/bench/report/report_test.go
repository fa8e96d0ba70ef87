package report

import (
	"encoding/json"
	"encoding/xml"
	"strings"
	"testing"
)

func example() *Report {
	r := &Report{Systems: []string{"onced", "etcd", "redis", "postgres"}, Skipped: map[string]string{"postgres": "not installed"}}
	for _, v := range []float64{6000, 7000, 100} {
		r.Add(Metric{Name: "Pairs per second", Higher: true}, "onced", v)
	}
	r.Add(Metric{Name: "Pairs per second", Higher: true}, "etcd", 1000)
	r.Add(Metric{Name: "Latency", Unit: "ms"}, "onced", 3)
	r.Add(Metric{Name: "Latency", Unit: "ms"}, "redis", 1.5)
	return r
}

func TestMarkdown(t *testing.T) {
	r := example()
	r.Failures = []string{"redis: replays:\nrefused"}
	got := r.Markdown()
	for _, want := range []string{
		"| Pairs per second | 6,000 (100–7,000) | 1,000 | – | – | 6.00 × |  |  |\n",
		"| Latency, ms | 3 | – | 1.50 | – |  | 0.50 × |  |\n",
		"- Skipped postgres: not installed\n", "**Failed:** redis: replays: refused\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("missing %q in\n%s", want, got)
		}
	}
}

func TestJSON(t *testing.T) {
	raw, err := example().JSON()
	if err != nil {
		t.Fatal(err)
	}
	var decoded Report
	if err := json.Unmarshal(raw, &decoded); err != nil {
		t.Fatal(err)
	}
	if row := decoded.Rows[0]; row.Values["onced"] != 6000 || len(row.Samples["onced"]) != 3 {
		t.Errorf("%+v", row)
	}
}

// TestFaults verifies that a fault in one of several runs is an error, although the median is 0.
func TestFaults(t *testing.T) {
	r := example()
	for _, double := range []float64{0, 1, 0} {
		if r.Add(Metric{Name: "Double charges", IsFault: true}, "onced", double); (r.Err() == nil) != (r.Rows[2].Values["onced"] == 0) {
			t.Error(r.Err())
		}
	}
	if r.Err() == nil {
		t.Error("a double charge is not an error")
	}
}

func TestNumber(t *testing.T) {
	for v, want := range map[float64]string{0: "0", 12: "12", 1234.5: "1,235", 123.45: "123", 12.345: "12.3", 1.234: "1.23", 0.25: "0.250"} {
		if got := Number(v); got != want {
			t.Errorf("Number(%v) = %q, want %q", v, got, want)
		}
	}
}

// TestTargets verifies that a ratio compares the samples of the same run, even if a system has missed one.
func TestTargets(t *testing.T) {
	r, pairs, latency := &Report{}, Metric{Name: "Pairs", Higher: true}, Metric{Name: "Latency"}
	for run, samples := range []map[string]float64{{"onced": 900}, {"onced": 30, "redis": 10}, {"onced": 20, "redis": 20}, {"onced": 80, "redis": 40}} {
		r.Run = run
		for system, v := range samples {
			r.Add(pairs, system, v)
			r.Add(latency, system, v)
		}
	}
	r.Assess([]Target{
		{"Fast", "Pairs", "", "redis", 1.2}, {"Prompt", "Latency", "", "redis", 1}, {"Low", "Latency", "", "", 55},
		{"Absent", "Pairs", "", "etcd", 1}, {"Other", "Pairs", "redis", "onced", 1},
	})
	want := "| Fast | 2 (1–3) | 3 | ≥ 1.2 | yes |\n| Prompt | 2 (1–3) | 3 | ≤ 1 | no |\n| Low | 55 (20–900) | 4 | ≤ 55 | yes |\n" +
		"| Other | 0.500 (0.333–1) | 3 | ≥ 1 | no |\n"
	if got := r.Markdown(); !strings.HasSuffix(got, want) {
		t.Errorf("got\n%swant at the end\n%s", got, want)
	}
}

func TestGrowthChart(t *testing.T) {
	r := &Report{Systems: []string{"onced"}, Growth: map[string][]Step{"onced": {{Keys: 15e6, CPU: 40}, {Keys: 30e6, CPU: 80}}}}
	chart := r.GrowthChart()
	if err := xml.Unmarshal(chart, new(struct{})); err != nil || !strings.Contains(string(chart), `points="105.0,140.0 210.0,60.0"`) || strings.Contains(string(chart), "NaN") {
		t.Errorf("%v in\n%s", err, chart)
	}
}
