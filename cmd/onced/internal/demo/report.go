package demo

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/onced/onced/console"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/terminal"
)

// column contains the results of one run of the workload.
type column struct {
	charges, chargedTwice int
	first, repeat         *harness.Histogram // latencies under load
	idle                  time.Duration      // median latency without load; 0 if it could not be measured
}

func newColumn(w *workload, results []result, l *harness.Ledger) column {
	c := column{charges: l.Total(), chargedTwice: l.ChargedTwice(), first: new(harness.Histogram), repeat: new(harness.Histogram)}
	for i, r := range results {
		switch {
		case r.response == nil:
		case w.requests[i].repeat:
			c.repeat.Add(r.latency)
		default:
			c.first.Add(r.latency)
		}
	}
	return c
}

// report collects the results of the demo.
type report struct {
	Options
	style         style
	with, without column
	findings      *findings
	reused        int // keys that were reused for another amount
	killed, next  string
	failover      time.Duration
}

// reuseKeys sends one in 100 keys again with another amount. onced must reject these requests.
func (r *report) reuseKeys(ctx context.Context, c *customers, w *workload) {
	for i := 0; i < w.orders && ctx.Err() == nil; i += 100 {
		changed := w.order(i)
		changed.Amount++
		r.reused++
		if got := c.send(ctx, i, w.key(i), changed, notLost, func() {}); got.failure != "idempotency_conflict" {
			r.findings.add("%s was reused for another amount and not rejected: %+v", w.key(i), got)
		}
	}
}

// introduction explains the demo before it starts.
func (r *report) introduction() string {
	estimate := 5*time.Second + idleTime + 2*time.Duration((r.Keys+r.Repeats)/r.Concurrency)*(r.Charge+10*time.Millisecond)
	return fmt.Sprintf(`
%s customers pay for one order each, and %s requests are repeats:
a customer clicks twice, or a client retries because it lost the response.
The payment provider charges for every request that reaches it.

This demo sends the requests directly to the provider first, and then
through a cluster of three onced nodes. It takes about %d seconds.

`, thousands(r.Keys), thousands(r.Repeats), int(estimate.Seconds()/5+1)*5)
}

// String returns the report.
func (r *report) String() string {
	b := &strings.Builder{}
	r.table(b)
	if r.killed != "" {
		fmt.Fprintf(b, `
Halfway, the demo killed %s, the leader of the three nodes. New payments
paused until %s took over, %.1f s later. Interrupted payments waited longer:
onced let them time out, and asked the provider whether they had happened.
The latency under load includes these waits. The slowest request took %.1f s.
`, r.killed, r.next, r.failover.Seconds(), max(r.with.first.Max(), r.with.repeat.Max()).Seconds())
	}
	r.explainUnknown(b)
	if len(r.findings.errors) > 0 {
		r.failure(b)
		return b.String()
	}
	fmt.Fprintf(b, `
Checked: every response matches the provider's ledger, and onced rejected
%[1]s of %[1]s requests that reused a key for a different amount.

`, thousands(r.reused))
	conclusion := fmt.Sprintf("onced: 0 customers charged twice. Without it: %s.", thousands(r.without.chargedTwice))
	fmt.Fprintln(b, r.style.good(conclusion))
	return b.String()
}

func (r *report) table(b *strings.Builder) {
	row := func(name, without, with string) { fmt.Fprintf(b, "%-27s%20s%20s\n", name, without, with) }
	fmt.Fprintln(b)
	row("", "without onced", "with onced")
	row("Orders", thousands(r.Keys), thousands(r.Keys))
	row("Requests", thousands(r.Keys+r.Repeats), thousands(r.Keys+r.Repeats))
	row("Charges", thousands(r.without.charges), thousands(r.with.charges))
	twice := func(c column) string { return fmt.Sprintf("%20s", thousands(c.chargedTwice)) } // colors have no width
	row("Customers charged twice", r.style.bad(twice(r.without)), r.style.good(twice(r.with)))
	added := ""
	if r.without.idle > 0 && r.with.idle > 0 {
		ms := func(d time.Duration) string { return fmt.Sprintf("%.1f ms", d.Seconds()*1000) }
		row("Latency when idle (median)", ms(r.without.idle), ms(r.with.idle))
		added = fmt.Sprintf("When idle, with one request at a time, onced adds %s.\n", ms(r.with.idle-r.without.idle))
	}
	fmt.Fprintln(b, "Latency under load (median / p99)")
	row("  first request", latencies(r.without.first), latencies(r.with.first))
	row("  repeated request", latencies(r.without.repeat), latencies(r.with.repeat))
	fmt.Fprintf(b, `
%sUnder load, requests also wait for this machine's cores and disk, which the
three nodes share with %s concurrent clients. See docs/performance.md.
`, added, thousands(r.Concurrency))
}

// failure lists the violated guarantees.
func (r *report) failure(b *strings.Builder) {
	const shown = 10
	for _, e := range r.findings.errors[:min(len(r.findings.errors), shown)] {
		fmt.Fprintf(b, "\nERROR: %s", e)
	}
	conclusion := fmt.Sprintf("FAILED: onced charged %s customers twice. Errors in total: %s.",
		thousands(r.with.chargedTwice), thousands(len(r.findings.errors)))
	fmt.Fprintf(b, "\n\n%s\n", r.style.bad(conclusion))
}

// explainUnknown explains why the outcome of some payments is unknown.
func (r *report) explainUnknown(b *strings.Builder) {
	if r.findings.unknown() == 0 {
		return
	}
	fmt.Fprintf(b, `
Unknown outcomes: %s. The nodes could not find out in time whether these
payments had happened. onced does not guess: it tells the clients to stop,
and does not charge the customers again. According to the provider,
%s of them were charged.
`, thousands(r.findings.unknown()), thousands(r.findings.unknownCharged))
}

// keepText explains how to use the cluster that keeps running.
func keepText(c *harness.Cluster, dir string) string {
	consoles := ""
	for _, url := range c.URLs() {
		consoles += "  " + url + console.Path + "\n"
	}
	return fmt.Sprintf(`
The cluster keeps running until you press Ctrl-C. It receives about %d payments
per second, and one response in 100 from the provider is lost. To watch it, open
the console of any node:

%s
The refund %s has an unknown outcome, which you can settle in the console.
If you kill a node, it restarts after %.0f seconds.

Pay for an order:

  curl -i %s/charge -H 'Idempotency-Key: abc-1' \
    -H '%s: %s' -d '{"order":"o-1","amount":1299}'

Run it again, or on another node (%s): you get the
same response, and the header Idempotency-Replayed is true.

The record of this payment, and the state of the cluster:

  curl %s/v1/keys/abc-1 -H 'Onced-Tenant: %s'
  onced status --nodes %s

Settings, data, and logs of the nodes: %s

`, keptRate, consoles, lostRefund, keptDowntime.Seconds(), c.Gateways()[0], AccountHeader, Account, c.Gateways()[1], c.URLs()[0], Account, c.URLs()[0], dir)
}

func thousands(n int) string { return terminal.Thousands(n) }

func latencies(h *harness.Histogram) string {
	if h.Count() == 0 {
		return "-"
	}
	ms := func(q float64) string { return harness.Milliseconds(float64(h.Quantile(q).Microseconds()) / 1000) }
	return strings.TrimSuffix(ms(0.5), " ms") + " / " + ms(0.99)
}

// style colors the conclusion on a terminal.
type style struct{ color bool }

func newStyle(w io.Writer) style { return style{terminal.SupportsColor(w)} }

func (s style) good(text string) string { return s.paint("1;32", text) }
func (s style) bad(text string) string  { return s.paint("1;31", text) }

func (s style) paint(code, text string) string {
	if !s.color {
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}
