package main

import (
	"fmt"
	"io"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/reports"
)

// printReports prints the routes that only observe, and the requests that match no route.
func (r *statusReport) printReports(w io.Writer) {
	if len(r.Observing) > 0 {
		fmt.Fprint(w, "\nThese routes only observe (mode: observe or emergency), so duplicates reach the service. Their requests in the last 24 hours:\n\n")
		t := cli.NewTable(w)
		fmt.Fprintln(t, "FIRST\tWOULD REPLAY\tSTILL RUNNING\tUNKNOWN\tWOULD REFUSE\tGUARD WOULD REFUSE\tNOT RECORDED\tROUTE")
		for _, route := range r.Observing {
			count := func(result reports.ObservedResult) (n uint64) {
				for _, o := range r.Observed {
					if o.Route == route && o.Result == result {
						n += o.Count
					}
				}
				return n
			}
			fmt.Fprintf(t, "%d\t%d\t%d\t%d\t%d\t%d\t%d\t%s\n", count(reports.ObservedFirst), count(reports.ObservedReplayed), count(reports.ObservedRunning),
				count(reports.ObservedUnknown), count(reports.ObservedRefused), count(reports.ObservedGuarded), count(reports.ObservedUnrecorded), cli.Printable(route))
		}
		t.Flush()
		for _, o := range r.Observed {
			if o.Result == reports.ObservedUnrecorded && o.Count > 0 {
				fmt.Fprintln(w, "\nBefore you protect a route with unrecorded requests, run onced gap start; see docs/rollout.md#sell-without-a-majority.")
				break
			}
		}
	}
	if len(r.Unmatched) > 0 {
		fmt.Fprint(w, "\nIn the last 24 hours, these requests had an Idempotency-Key, but matched no route, so nothing protected them:\n\n")
		t := cli.NewTable(w)
		fmt.Fprintln(t, "COUNT\tREQUEST")
		for _, u := range r.Unmatched {
			fmt.Fprintf(t, "%d\t%s\n", u.Count, cli.Printable(u.Request))
		}
		t.Flush()
	}
}
