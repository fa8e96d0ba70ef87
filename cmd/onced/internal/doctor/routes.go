package doctor

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/onced/onced/internal/routelist"
)

// checkRoutes examines the routes that gateways have announced, both inside the nodes and standalone.
func (f *Facts) checkRoutes(c *Check) {
	if names := f.Status.Services.Default; len(names) > 1 { // Those that have chosen to share have one name.
		c.add(Note, "the services "+someOf(names)+" share their keys and orders, and can read each other's responses",
			"unless they pay the same orders, keep their names apart, or move one; see docs/upgrade.md#services-that-already-share")
	}
	l := f.Status.Routes
	if l == nil || len(l.Routes) == 0 {
		if f.Status.NodeID != "" {
			c.Summary = "no gateway has announced a route"
		}
		return
	}
	running, unnamed := 0, map[string][]string{}
	for i := range l.Routes {
		s := &l.Routes[i]
		switch {
		case l.Requested(s) && s.InUse:
			c.add(Error, l.ExplainRefusal(s.Claim()), "")
		case l.Requested(s):
			c.add(Warning, "a reload was refused: "+l.ExplainRefusal(s.Claim()), "")
		}
		if l.Running(s) {
			running++
			unnamed[s.Service] = append(unnamed[s.Service], strconv.Quote(s.Match))
		}
	}
	for _, s := range l.Unguarded() {
		c.add(Error, l.ExplainUnguarded(s), "")
	}
	if blind := l.ExplainBlindGuards(); blind != "" {
		c.add(Warning, blind, "")
	}
	for _, s := range l.Doubtful() {
		c.add(Warning, l.ExplainDoubt(s), "")
	}
	for _, text := range routelist.SharedNames(l, func(string) bool { return true }) {
		c.add(Note, text, routelist.SharedNameCure)
	}
	fix := fmt.Sprintf("set service in the gateway block, such as service: payments, with one name for all gateways of a service, and send SIGHUP; "+
		"that hides no keys, and this warning ends within %.0f seconds", routelist.ClaimMemory.Seconds())
	if routes := unnamed[routelist.NodesService]; len(routes) > 0 {
		c.add(Warning, "the gateways in the nodes do not name their service ("+someOf(routes)+
			"), so the cluster cannot refuse a standalone gateway of that service whose settings hide live keys", fix)
	}
	if routes := unnamed[""]; len(routes) > 0 {
		c.add(Warning, "standalone gateways do not name their service ("+someOf(routes)+
			"), so a restart with other settings or another secret is not refused, and retries can then RUN AGAIN", fix)
	}
	c.summarize("%s in use", count(running, "route"))
}

// someOf returns a series of the first few distinct texts.
func someOf(texts []string) string {
	const limit = 3
	slices.Sort(texts)
	if texts = slices.Compact(texts); len(texts) > limit {
		texts = append(texts[:limit], fmt.Sprint(len(texts)-limit, " more"))
	}
	return series(texts)
}
