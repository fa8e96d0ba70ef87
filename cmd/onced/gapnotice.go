package main

import (
	"fmt"
	"io"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/routelist"
)

// printNewGap says what happens to the retries of the keys that a restored or recovered cluster lacks. l lists the
// routes that the new cluster starts with. It can be nil.
func printNewGap(w io.Writer, l *routelist.RouteList) {
	fmt.Fprint(w, `
The cluster starts with a gap: operations may have run that it has no record of.
For one retention period, routes with a lookup ask their service before they run
a key. `)
	if l == nil {
		l = &routelist.RouteList{}
	}
	routes := l.InGap()
	if wait := l.Wait(routes...); wait > 0 {
		fmt.Fprintf(w, "Their new keys wait for up to %s after this node starts, until no attempt\nof the old cluster can be running. Stop that cluster first.\n", wait)
	} else {
		fmt.Fprint(w, "Their new keys wait for about timeout + lookup_after + 1s after this node\nstarts (1m2s with the defaults). Stop the old cluster first.\n")
	}
	fmt.Fprint(w, "\nRetries of the missing keys RUN AGAIN for:\n")
	const limit = 20
	var titles []string
	for _, s := range routes {
		if title := cli.Printable(s.Title()); !s.Lookup && (len(titles) == 0 || titles[len(titles)-1] != title) {
			titles = append(titles, title)
		}
	}
	for _, title := range titles[:min(len(titles), limit)] {
		fmt.Fprintf(w, "  - %s, which has no lookup\n", title)
	}
	fmt.Fprint(w, `  - any route without a lookup; onced routes lists them once the gateways run
  - any middleware or caller of the API that has no lookup
  - any user of the Redis port, and any gateway of an earlier release
Hold back their retries until you have copied those keys from your service with
onced import; see docs/changes.md#import-the-missing-keys.
Guards do not know the missing keys either, so a new key can pay their orders
again, unless the route has pays with proof;
see docs/guards.md#what-a-guard-cannot-know.
Named operations that were open wait for onced keys resume; see docs/production.md.
`)
}
