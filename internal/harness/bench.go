package harness

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/terminal"
)

// The modes of Bench.
const (
	Pairs   = "pairs"   // reserve a new key and complete it
	Replays = "replays" // reserve a completed key
	Mixed   = "mixed"   // a pair, followed by a replay of its key
)

// BenchModes lists the modes of Bench.
var BenchModes = []string{Pairs, Replays, Mixed}

const (
	callTimeout = 15 * time.Second
	// replayedKeys is the number of completed keys that the replays mode uses.
	replayedKeys = 1000
)

// Bench measures how many calls per second a running cluster handles. It verifies every response.
// Its keys expire on their own, even if the run is killed.
type Bench struct {
	Keeper    onced.Keeper
	Nodes     int // the number of nodes, for the report
	Tenant    string
	Mode      string
	Duration  time.Duration
	Callers   int
	BodyBytes int           // size of each stored response's body
	Retention time.Duration // of the keys

	prefix   string
	data     Data
	body     *Pattern
	replays  Histogram
	pairs    Histogram
	reserve  Histogram
	complete Histogram
}

// Validate returns an error that names the flag of the first invalid field.
func (b *Bench) Validate() error {
	switch {
	case b.Duration < 100*time.Millisecond || b.Duration > 24*time.Hour:
		return fmt.Errorf("--duration: %s is out of range; use 100ms to 24h", b.Duration)
	case b.Callers < 1 || b.Callers > 4096:
		return fmt.Errorf("--concurrency: %d is out of range; use 1 to 4096", b.Callers)
	case b.BodyBytes < 0 || b.BodyBytes > 1<<20:
		return fmt.Errorf("--body-bytes: %d is out of range; use 0 to %d", b.BodyBytes, 1<<20)
	case b.Retention < time.Minute || b.Retention > onced.MaxRetention:
		return fmt.Errorf("--retention: %s is out of range; use 1m to %s", b.Retention, onced.MaxRetention)
	}
	return nil
}

// codeWrong is the code of a response that violates the specification.
const codeWrong onced.Code = "wrong_response"

// Run runs the benchmark until its duration is over or ctx ends. It stops early if an error would
// affect every call, such as a rejected token, and returns that error. The report covers what was
// measured until then.
func (b *Bench) Run(ctx context.Context, bar *terminal.Bar) (*BenchReport, error) {
	b.prefix = "bench-" + strings.ToLower(rand.Text()[:10])
	b.data, b.body = NewData(), ChargeResponse(b.BodyBytes)
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	report := &BenchReport{Mode: b.Mode, Prefix: b.prefix, Concurrency: b.Callers, Nodes: b.Nodes, BodyBytes: b.BodyBytes}
	if b.Mode == Replays {
		if err := b.prepare(ctx, bar); err != nil {
			return report, fmt.Errorf("preparing the keys: %w", err)
		}
	}
	bar.Begin(b.Mode, "")
	start := time.Now()
	show := func(int) {
		elapsed, calls := time.Since(start), int(b.pairs.Count()+b.replays.Count())
		bar.Show(min(elapsed.Seconds()/b.Duration.Seconds(), 0.999), fmt.Sprintf("%s of %s, %s per second",
			elapsed.Round(time.Second), b.Duration, terminal.Thousands(int(float64(calls)/max(elapsed.Seconds(), 0.001)))))
	}
	result := RunLoad(ctx, LoadOptions{Callers: b.Callers, Duration: b.Duration, Progress: show}, func(ctx context.Context, _, i int) error {
		err := b.operate(ctx, i)
		if err != nil && onced.AsProblem(err).Advice() == onced.RetryFix {
			stop(err)
		}
		return err
	})
	bar.Finish()
	report.fill(b, result)
	return report, context.Cause(ctx)
}

// prepare creates the completed keys that the replays mode uses.
func (b *Bench) prepare(ctx context.Context, bar *terminal.Bar) error {
	bar.Begin("preparing", "keys")
	show := func(done int) { bar.Step(done, replayedKeys) }
	r := RunLoad(ctx, LoadOptions{Callers: b.Callers, Count: replayedKeys, Progress: show}, func(ctx context.Context, _, i int) error { return b.pair(ctx, i) })
	b.pairs, b.reserve, b.complete = Histogram{}, Histogram{}, Histogram{}
	return errors.Join(ctx.Err(), r.LastError)
}

func (b *Bench) operate(ctx context.Context, i int) error {
	if b.Mode == Replays {
		return b.replay(ctx, i%replayedKeys)
	}
	if err := b.pair(ctx, i); err != nil || b.Mode == Pairs {
		return err
	}
	return b.replay(ctx, i)
}

// id returns key i, a random UUID. The prefix tells it apart from the keys of applications.
func (b *Bench) id(i int) onced.ID {
	return onced.ID{Tenant: b.Tenant, Key: onced.Key(b.prefix + "-" + b.data.Key(i))}
}

func (b *Bench) reserveRequest(i int) onced.ReserveRequest {
	fingerprint := string(b.data.Append(nil, Fingerprint, i))
	// A reservation that a killed run leaves behind must expire. With onced.Hold, it would become
	// unknown and stay.
	return onced.ReserveRequest{ID: b.id(i), Fingerprint: fingerprint, Lease: 30 * time.Second, Retention: b.Retention, OnLapse: onced.Retry}
}

// pair reserves key i and completes it, even if the run is interrupted.
func (b *Bench) pair(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	start := time.Now()
	r, err := b.Keeper.Reserve(ctx, b.reserveRequest(i))
	if err != nil {
		return err
	}
	if r.Replayed || r.Record.Attempt != 1 {
		return onced.Problemf(codeWrong, "reserving the new key %s returned %+v", b.id(i).Key, r)
	}
	reserved := time.Now()
	if _, err = b.Keeper.Complete(ctx, onced.CompleteRequest{ID: b.id(i), Token: r.Record.Token, Response: b.data.Response(b.body, i)}); err != nil {
		return err
	}
	b.reserve.Add(reserved.Sub(start))
	b.complete.Add(time.Since(reserved))
	b.pairs.Add(time.Since(start))
	return nil
}

// replay reserves key i, which is completed.
func (b *Bench) replay(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	start := time.Now()
	r, err := b.Keeper.Reserve(ctx, b.reserveRequest(i))
	if err != nil {
		return err
	}
	if !r.Replayed || !r.Record.Response.Equal(b.data.Response(b.body, i)) {
		return onced.Problemf(codeWrong, "the completed key %s was not replayed with its stored response", b.id(i).Key)
	}
	b.replays.Add(time.Since(start))
	return nil
}

// BenchReport is the result of Bench.
type BenchReport struct {
	Mode        string         `json:"mode"`
	Prefix      string         `json:"key_prefix"`
	Seconds     float64        `json:"seconds"`
	Concurrency int            `json:"concurrency"`
	Nodes       int            `json:"nodes"`
	BodyBytes   int            `json:"body_bytes"`
	Pairs       *Figures       `json:"pairs,omitempty"` // reserve and complete together
	Reserve     *Figures       `json:"reserve,omitempty"`
	Complete    *Figures       `json:"complete,omitempty"`
	Replays     *Figures       `json:"replays,omitempty"`
	Errors      map[string]int `json:"errors"` // by problem code
	Wrong       int            `json:"wrong"`  // responses that violate the specification
	Example     string         `json:"wrong_example,omitempty"`
}

// Figures describe one kind of call. Latencies are in milliseconds.
type Figures struct {
	Count     uint64  `json:"count"`
	PerSecond float64 `json:"per_second"`
	P50       float64 `json:"p50_ms"`
	P90       float64 `json:"p90_ms"`
	P99       float64 `json:"p99_ms"`
	P999      float64 `json:"p999_ms"`
	Max       float64 `json:"max_ms"`
}

func (r *BenchReport) fill(b *Bench, result LoadResult) {
	r.Seconds, r.Errors = result.Elapsed.Seconds(), result.Errors
	if r.Wrong = result.Errors[string(codeWrong)]; r.Wrong > 0 {
		delete(r.Errors, string(codeWrong))
		r.Example = result.LastError.Error()
	}
	figures := func(h *Histogram) *Figures {
		if h.Count() == 0 {
			return nil
		}
		ms := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
		return &Figures{
			Count: h.Count(), PerSecond: float64(h.Count()) / r.Seconds, P50: ms(h.Quantile(0.5)), P90: ms(h.Quantile(0.9)),
			P99: ms(h.Quantile(0.99)), P999: ms(h.Quantile(0.999)), Max: ms(h.Max()),
		}
	}
	r.Pairs, r.Reserve, r.Complete, r.Replays = figures(&b.pairs), figures(&b.reserve), figures(&b.complete), figures(&b.replays)
}

// Err returns an error if a response was wrong, or if no call succeeded.
func (r *BenchReport) Err() error {
	switch {
	case r.Wrong > 0:
		return fmt.Errorf("%d wrong responses, for example: %s", r.Wrong, r.Example)
	case r.Pairs == nil && r.Replays == nil:
		return fmt.Errorf("no call succeeded (%s)", r.errorSummary())
	}
	return nil
}

func (r *BenchReport) errorSummary() string {
	if len(r.Errors) == 0 {
		return "no errors"
	}
	var parts []string
	for _, code := range slices.Sorted(maps.Keys(r.Errors)) {
		parts = append(parts, terminal.Thousands(r.Errors[code])+" "+code)
	}
	return strings.Join(parts, ", ")
}

// WriteJSON writes the report as one line of JSON.
func (r *BenchReport) WriteJSON(w io.Writer) error { return json.NewEncoder(w).Encode(r) }

// WriteTable writes the report as a table.
func (r *BenchReport) WriteTable(w io.Writer) error {
	var b strings.Builder
	fmt.Fprintf(&b, "Callers: %d. Nodes: %d. Time: %.1f s. Response size: %s bytes. Keys: %s-*\n\n",
		r.Concurrency, r.Nodes, r.Seconds, terminal.Thousands(r.BodyBytes), r.Prefix)
	t := tabwriter.NewWriter(&b, 0, 0, 3, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "\tcount\tper second\tp50\tp90\tp99\tp99.9\tmax\t")
	for _, row := range []struct {
		name string
		*Figures
	}{{"pair", r.Pairs}, {"reserve", r.Reserve}, {"complete", r.Complete}, {"replay", r.Replays}} {
		if f := row.Figures; f != nil {
			fmt.Fprintf(t, "%s\t%s\t%s\t", row.name, terminal.Thousands(int(f.Count)), terminal.Thousands(int(f.PerSecond+0.5)))
			for _, ms := range []float64{f.P50, f.P90, f.P99, f.P999, f.Max} {
				fmt.Fprint(t, Milliseconds(ms), "\t")
			}
			fmt.Fprintln(t)
		}
	}
	t.Flush()
	fmt.Fprintf(&b, "\nErrors: %s\n", r.errorSummary())
	_, err := io.WriteString(w, b.String())
	return err
}

// Milliseconds formats a latency in milliseconds, with a decimal below 10 ms.
func Milliseconds(ms float64) string {
	if ms < 10 {
		return fmt.Sprintf("%.1f ms", ms)
	}
	return terminal.Thousands(int(ms+0.5)) + " ms"
}
