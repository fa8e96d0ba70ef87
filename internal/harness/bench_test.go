package harness

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/lab/testenv"
)

// slow is a Keeper whose calls take a millisecond of virtual time.
type slow struct {
	onced.Keeper
	fault func(key onced.Key) (onced.ReserveResult, error, bool)
}

func (s slow) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	time.Sleep(time.Millisecond)
	if s.fault != nil {
		if result, err, ok := s.fault(r.Key); ok {
			return result, err
		}
	}
	return s.Keeper.Reserve(ctx, r)
}

func (s slow) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	time.Sleep(time.Millisecond)
	return s.Keeper.Complete(ctx, r)
}

func keeper() *fsmtest.Keeper {
	return fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) })
}

func bench(mode string, keeper onced.Keeper) *Bench {
	return &Bench{Keeper: keeper, Nodes: 3, Tenant: "acme", Mode: mode, Duration: time.Second, Callers: 4, BodyBytes: 300, Retention: time.Hour}
}

// wantNoReservations verifies that the run left no reservation behind.
func wantNoReservations(t *testing.T, table onced.Keeper) {
	t.Helper()
	page, err := table.List(t.Context(), onced.ListRequest{Tenant: "acme", State: onced.StateInProgress})
	if err != nil || len(page.Records) > 0 {
		t.Errorf("%d reservations are left, %v", len(page.Records), err)
	}
}

func TestModes(t *testing.T) {
	for _, c := range []struct {
		mode           string
		pairs, replays uint64
	}{{Pairs, 2000, 0}, {Replays, 0, 4000}, {Mixed, 1333, 1333}} {
		t.Run(c.mode, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				table := keeper()
				r, err := bench(c.mode, slow{Keeper: table}).Run(t.Context(), terminal.NewBar(io.Discard))
				if err != nil || r.Err() != nil || len(r.Errors) > 0 {
					t.Fatal(err, r.Err(), r.Errors)
				}
				near := func(f *Figures, want uint64) bool {
					if want == 0 {
						return f == nil
					}
					return f != nil && f.Count >= want-10 && f.Count <= want+10
				}
				if !near(r.Pairs, c.pairs) || !near(r.Replays, c.replays) || r.Nodes != 3 || r.Seconds < 0.99 || r.Seconds > 1.01 {
					t.Errorf("%+v %+v %+v", r, r.Pairs, r.Replays)
				}
				wantNoReservations(t, table)
			})
		})
	}
}

func TestFailuresAreReported(t *testing.T) {
	for _, c := range []struct {
		name   string
		result onced.ReserveResult
		err    error
		run    onced.Code // of the error of Run
		code   string     // counted
		want   string     // in the error of the report
	}{
		{"unauthenticated", onced.ReserveResult{}, onced.Problemf(onced.CodeUnauthenticated, "no"), onced.CodeUnauthenticated, "unauthenticated", "no call succeeded"},
		{"unavailable", onced.ReserveResult{}, &onced.Problem{Code: onced.CodeUnavailable, RetryAfter: time.Second}, "", "unavailable", "no call succeeded"},
		{"new key replayed", onced.ReserveResult{Replayed: true}, nil, "", "", "wrong responses"},
		{"second attempt", onced.ReserveResult{Record: onced.Record{Token: 1, Attempt: 2}}, nil, "", "", "wrong responses"},
	} {
		t.Run(c.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				k := slow{Keeper: keeper(), fault: func(onced.Key) (onced.ReserveResult, error, bool) { return c.result, c.err, true }}
				r, err := bench(Pairs, k).Run(t.Context(), terminal.NewBar(io.Discard))
				if onced.CodeOf(err) != c.run || c.code != "" && r.Errors[c.code] == 0 || r.Err() == nil || !strings.Contains(r.Err().Error(), c.want) {
					t.Errorf("%v, %+v, %v", err, r, r.Err())
				}
			})
		})
	}
}

func TestWrongReplayIsReported(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		seen := map[onced.Key]bool{}
		k := slow{Keeper: keeper(), fault: func(key onced.Key) (onced.ReserveResult, error, bool) {
			again := seen[key]
			seen[key] = true
			return onced.ReserveResult{Replayed: true, Record: onced.Record{Response: &onced.Response{Status: 500}}}, nil, again
		}}
		b := bench(Mixed, k)
		b.Callers = 1
		r, err := b.Run(t.Context(), terminal.NewBar(io.Discard))
		if err != nil || r.Err() == nil || !strings.Contains(r.Err().Error(), "not replayed") {
			t.Errorf("%v, %v", err, r.Err())
		}
	})
}

func TestInterruptedBenchCompletesItsPairs(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(300*time.Millisecond, cancel)
		table := keeper()
		r, err := bench(Pairs, slow{Keeper: table}).Run(ctx, terminal.NewBar(io.Discard))
		if !errors.Is(err, context.Canceled) || r.Pairs == nil || r.Seconds > 0.4 || len(r.Errors) > 0 {
			t.Errorf("%v, %+v", err, r)
		}
		wantNoReservations(t, table)
	})
}

func TestTable(t *testing.T) {
	r := &BenchReport{Mode: Pairs, Prefix: "bench-x", Seconds: 2, Concurrency: 64, Nodes: 1, BodyBytes: 300,
		Pairs: &Figures{Count: 12345, PerSecond: 6172.5, P50: 1.234, P90: 12.34, P99: 123.4, P999: 1234, Max: 12345}, Errors: map[string]int{"unavailable": 1000, "rate_limited": 1}}
	var table strings.Builder
	if err := r.WriteTable(&table); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"Callers: 64. Nodes: 1. Time: 2.0 s.", "pair   12,345        6,173   1.2 ms   12 ms   123 ms   1,234 ms   12,345 ms", "1 rate_limited, 1,000 unavailable"} {
		if !strings.Contains(table.String(), want) {
			t.Errorf("no %q in\n%s", want, table.String())
		}
	}
}

func TestValidate(t *testing.T) {
	for want, change := range map[string]func(*Bench){
		"--duration":    func(b *Bench) { b.Duration = 0 },
		"--concurrency": func(b *Bench) { b.Callers = 0 },
		"--body-bytes":  func(b *Bench) { b.BodyBytes = -1 },
		"--retention":   func(b *Bench) { b.Retention = time.Second },
	} {
		b := bench(Pairs, nil)
		if err := b.Validate(); err != nil {
			t.Fatal(err)
		}
		change(b)
		if err := b.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// TestStoredData verifies that the cluster gets random keys, and responses that differ.
func TestStoredData(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		table := keeper()
		r, _ := bench(Pairs, slow{Keeper: table}).Run(t.Context(), terminal.NewBar(io.Discard))
		page, err := table.List(t.Context(), onced.ListRequest{Tenant: "acme", Prefix: r.Prefix + "-", Limit: 20})
		bodies := map[string]bool{}
		for _, listed := range page.Records {
			record, err := table.Get(t.Context(), onced.GetRequest{ID: listed.ID})
			if err != nil || len(record.Key) != len(r.Prefix)+37 {
				t.Fatalf("%s is not the prefix and a UUID, %v", listed.Key, err)
			}
			bodies[string(record.Response.Body)] = true
		}
		if err != nil || len(bodies) != 20 {
			t.Errorf("20 keys have %d different responses, %v", len(bodies), err)
		}
	})
}
