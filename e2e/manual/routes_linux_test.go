//go:build e2e

package manual

// changeRoute starts a second gateway with another scope, accepts the change, and ends its gap.
func (g *guide) changeRoute() {
	settings := g.gatewaySettings + "      scope: route\n      lookup_by_account: true\n"
	g.write(2, "/etc/onced/gateway.yaml", settings)
	g.run(2, "onced verify --config", "0 errors")
	second := g.start(2, "onced gateway --config")
	second.WaitLine(g.t, "would hide its live keys")
	g.run(1, "onced routes", "responds with 503")
	g.run(1, "onced routes accept", "Accepted 1 change", "payments", "payments <<<yes")
	second.WaitLine(g.t, "the cluster allows all routes now")
	g.run(1, "onced gap start", "The gap has started", "start", "start <<<yes")
	g.run(1, "onced gap end", "The gap has ended", "end", "end <<<yes")
}
