package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestPlan(t *testing.T) {
	o, err := parse([]string{"--runs", "2", "--targets", "--workloads", "steady,pairs,stages,size", "--steady-bytes", "300"})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, turn := range o.plan() {
		line := fmt.Sprint(turn.run, " ", turn.system)
		for _, w := range turn.workloads {
			line += " " + w.name
		}
		got = append(got, line)
	}
	want := []string{
		"0 onced fill pairs stages expiry", "0 redis fill pairs expiry", "0 nats fill pairs expiry",
		"0 onced size", "0 redis size", "0 nats size", "0 onced steady",
		"1 nats fill pairs expiry", "1 redis fill pairs expiry", "1 onced fill pairs stages expiry", "1 onced steady",
	}
	if !slices.Equal(got, want) || o.durationWith(64) != time.Minute || o.durationWith(16) != 12*time.Second {
		t.Errorf("got %q and %+v, want %q", got, o, want)
	}
}

func TestGuardedBaseline(t *testing.T) {
	o, err := parse(strings.Fields("--systems onced --baseline old --guarded --workloads entries"))
	var got []string
	for _, turn := range o.plan() {
		got = append(got, turn.system)
	}
	if want := strings.Fields("baseline onced guarded paying baseline-paying baseline-guarded"); !slices.Equal(got, want) || err != nil {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}

func TestChargeRequests(t *testing.T) {
	o, err := parse(strings.Fields("--keys 1000 --charge-callers 16,64"))
	if err != nil {
		t.Fatal(err)
	}
	requests, seen := o.chargeRequests(), map[string]bool{}
	for i, request := range requests {
		if request.isRepeat != seen[request.key] {
			t.Fatalf("request %d is %+v", i, request)
		}
		seen[request.key] = true
	}
	if end := o.chargeDue(len(requests)); len(seen) != 1000 || end != 3*time.Second {
		t.Errorf("got %d keys in %s, want 1000 in 3s", len(seen), end)
	}
}

func TestBadFlags(t *testing.T) {
	for args, want := range map[string]string{
		"--short 1ms": "--short is too small", "--growth-keys 10": "at least 3000", "--workloads pair": "unknown workload",
		"--sync-delay -1ms": "--sync-delay is too small", "--quick --targets": "either", "--callers 1 16": `unexpected argument "16"`,
		"--charge-rate 0": "--charge-rate is too small",
		"--fs btrfs":      "use ext4 or xfs", "--fs ext4 --fs-size 2": "--fs-size is too small",
	} {
		if _, err := parse(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}

// TestFillExpires verifies that the keys of the fill expire at the fixed rate during the light workloads, and that the
// others expire in the first half of the main measurement.
func TestFillExpires(t *testing.T) {
	o, start := options{rate: 300, fill: 99_000, duration: time.Minute}, time.Now()
	var all expiries
	for i := range o.fill {
		all = append(all, expiry{1, start.Add(o.fillOffset(i, 30*time.Second)), time.Microsecond})
	}
	for i, want := range []float64{4500, 4500, 45_000, 45_000, 0} {
		if got := all.during(start.Add(time.Duration(i)*15*time.Second), 15*time.Second); math.Abs(got-want) > 2 {
			t.Errorf("%.0f keys expire in period %d, want %.0f", got, i, want)
		}
	}
}
