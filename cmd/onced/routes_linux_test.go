package main

import "strings"

// changeRoute starts a second gateway with another scope, accepts the change, and ends its gap.
func (g *guide) changeRoute() {
	settings := strings.Replace(g.settings("nodes:"), "on_unknown: probe", "scope: route\n      probe_by_account: true\n      on_unknown: probe", 1)
	g.write(2, "/etc/onced/gateway.yaml", settings)
	g.run(2, "onced verify", "0 errors")
	second := g.start(2, "onced gateway --config")
	second.waitLine(g.t, "would hide its live keys")
	g.run(1, "onced routes", "responds with 503")
	g.run(1, "onced routes accept", "Accepted 1 change", "payments", "payments <<<yes")
	second.waitLine(g.t, "the cluster allows all routes now")
	g.run(1, "onced gap end", "The gap has ended", "end", "end <<<yes")
}
