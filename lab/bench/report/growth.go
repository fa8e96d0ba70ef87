package report

import (
	"fmt"
	"math"
	"strings"
)

// Step is what pairs cost on one node while its table grew from the size of the previous step to Keys.
type Step struct {
	Keys      int     `json:"keys"`
	PerSecond float64 `json:"pairs_per_second"`
	CPU       float64 `json:"cpu_us_per_pair"`
	Written   float64 `json:"written_kb_per_pair"`
	Disk      float64 `json:"disk_mib"` // with the log
	Memory    float64 `json:"resident_mib"`
}

func (r *Report) writeGrowth(b *strings.Builder) {
	for _, s := range r.Systems {
		if len(r.Growth[s]) > 0 {
			fmt.Fprintf(b, "\n| Keys in %s | Pairs per second | CPU time per pair, µs | Written per pair, KB | Disk space, MiB | Memory, MiB |\n|%s\n",
				s, strings.Repeat("---:|", 6))
		}
		for _, step := range r.Growth[s] {
			for _, v := range []float64{float64(step.Keys), step.PerSecond, step.CPU, step.Written, step.Disk, step.Memory} {
				fmt.Fprintf(b, "| %s ", Number(v))
			}
			b.WriteString("|\n")
		}
	}
}

// The layout of the chart, in pixels.
const (
	chartWidth, chartHeight = 840, 270
	panelWidth, plotWidth   = 280, 210
	plotLeft                = 50 // within a panel
	plotTop, plotBottom     = 60, 220
)

// The colors have a contrast of at least 3.5 to 1 on white and on nearly black.
const textColor = "#777c85"

var lineStyles = map[bool]string{true: `stroke="#2f81f7"`, false: `stroke="#cf6a0a" stroke-dasharray="6 3"`} // by whether it is onced

// panel is one part of the chart.
type panel struct {
	title string
	value func(Step) float64
}

// GrowthChart returns an SVG image of the cost of a pair as the table grows, or nil if that was not measured.
func (r *Report) GrowthChart() []byte {
	if len(r.Growth) == 0 {
		return nil
	}
	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d" role="img" font-family="sans-serif" font-size="13" fill="%s">`+"\n",
		chartWidth, chartHeight, textColor)
	b.WriteString("<title>CPU time, disk writes, and memory of one node as its table grows</title>\n")
	x := plotLeft
	for _, s := range r.Systems {
		if len(r.Growth) > 1 && len(r.Growth[s]) > 0 {
			fmt.Fprintf(&b, `<path d="M%d 14h24" stroke-width="2" %s/><text x="%d" y="18">%s</text>`+"\n", x, lineStyles[s == "onced"], x+30, s)
			x += 110
		}
	}
	for i, p := range []panel{
		{"CPU time per pair, µs", func(s Step) float64 { return s.CPU }},
		{"Written per pair, KB", func(s Step) float64 { return s.Written }},
		{"Memory, MiB", func(s Step) float64 { return s.Memory }},
	} {
		fmt.Fprintf(&b, `<g transform="translate(%d)">`+"\n", i*panelWidth+plotLeft)
		r.drawPanel(&b, p)
		b.WriteString("</g>\n")
	}
	return []byte(b.String() + "</svg>\n")
}

func (r *Report) drawPanel(b *strings.Builder, p panel) {
	var millions, highest float64
	for _, steps := range r.Growth {
		for _, s := range steps {
			millions, highest = max(millions, float64(s.Keys)/1e6), max(highest, p.value(s))
		}
	}
	xTicks, yTicks := ticks(millions), ticks(highest)
	x := func(v float64) float64 { return plotWidth * v / xTicks[len(xTicks)-1] }
	y := func(v float64) float64 { return plotBottom - (plotBottom-plotTop)*v/yTicks[len(yTicks)-1] }
	fmt.Fprintf(b, `<text y="%d" font-weight="bold">%s</text>`+"\n", plotTop-16, p.title)
	fmt.Fprintf(b, `<text x="%d" y="%d" text-anchor="middle">Million keys</text>`+"\n", plotWidth/2, plotBottom+40)
	for _, v := range xTicks {
		fmt.Fprintf(b, `<text x="%.1f" y="%d" text-anchor="middle">%.5g</text>`+"\n", x(v), plotBottom+20, v)
	}
	for _, v := range yTicks {
		fmt.Fprintf(b, `<path d="M0 %.1fh%d" stroke="%s" opacity=".35"/><text x="-8" y="%.1f" text-anchor="end">%.5g</text>`+"\n", y(v), plotWidth, textColor, y(v)+4, v)
	}
	for _, name := range r.Systems {
		var points []string
		for _, s := range r.Growth[name] {
			points = append(points, fmt.Sprintf("%.1f,%.1f", x(float64(s.Keys)/1e6), y(p.value(s))))
		}
		if points != nil {
			fmt.Fprintf(b, `<polyline points="%s" fill="none" stroke-width="2" stroke-linejoin="round" %s/>`+"\n", strings.Join(points, " "), lineStyles[name == "onced"])
		}
	}
}

// ticks returns round numbers from 0 up to at least highest, in at most five intervals.
func ticks(highest float64) (values []float64) {
	if highest <= 0 {
		return []float64{0, 1}
	}
	power := math.Pow(10, math.Floor(math.Log10(highest/5)))
	interval := power
	for _, factor := range []float64{2, 5, 10} {
		if 5*interval < highest {
			interval = factor * power
		}
	}
	for i := range int(math.Ceil(highest/interval-1e-9)) + 1 {
		values = append(values, float64(i)*interval)
	}
	return values
}
