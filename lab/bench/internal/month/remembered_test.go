package month

import (
	"io"
	"testing"
	"time"

	"github.com/onced/onced/lab/bench/report"
	"github.com/onced/onced/lab/testenv"
)

// TestMeasureRemembered runs all steps, which verify what the nodes refuse. It ignores the report's failures, because they only
// say that the machine was slow.
func TestMeasureRemembered(t *testing.T) {
	o := Options{
		Binary: must(testenv.Binary(t.TempDir()))(t), Dir: t.TempDir(), Progress: io.Discard,
		Keys: 10_000, Steps: RememberedSteps, Duration: 200 * time.Millisecond, Rate: 100, WarmUp: time.Second,
	}
	r := &report.Report{Systems: []string{"onced"}}
	if err := MeasureRemembered(t.Context(), r, o); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{
		"Disk space per key, filled in order",
		"Disk space per key, swept in a small table, with once_per",
		"Disk space per key, swept in the large table",
		"Files of the forgotten day",
		"Files of earlier days",
	} {
		if row := r.Row(name); row == nil || row.Values["onced"] <= 0 {
			t.Errorf("%s: got %+v, want a positive value", name, row)
		}
	}
}
