//go:build e2e

package manual

import (
	"strings"

	"github.com/onced/onced/e2e/internal/rig"
)

// moveNode moves n3 to another port.
func (g *guide) moveNode() {
	g.stop(3)
	settings := strings.NewReplacer("10.0.0.3:8481", "10.0.0.3:8482", "0.0.0.0:8481", "0.0.0.0:8482").Replace(g.settings("data_dir:"))
	g.write(3, "/etc/onced/onced.yaml", settings)
	g.run(3, "onced move --config", "n3 moves from", "onced move", "ONCED_NODE_ID=n3 onced move")
	g.nodes[3] = g.start(3, serveNode)
	rig.WaitReady(g.t, g.nodes[3].API)
	g.run(1, "onced status", "healthy")
	g.charge("true")
}
