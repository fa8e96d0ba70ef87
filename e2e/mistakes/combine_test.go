//go:build e2e && linux

package mistakes

import (
	"crypto/rand"
	"fmt"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// combineWith uses a node of an earlier release, which takes only the batches of one tenant.
func combineWith(t *testing.T, binary string) {
	c := rig.NewCluster(t, 1, func(n *harness.Node) { n.Binary = binary })
	c.StartNodes()
	c.UntilCombined(func() {
		rig.Together(func(int) { rig.RunAndReplay(t, c.Keeper, onced.ID{Tenant: "acme", Key: onced.Key(rand.Text())}) })
	})
	rig.Together(func(i int) {
		rig.RunAndReplay(t, c.Keeper, onced.ID{Tenant: fmt.Sprint("t", i), Key: onced.Key(fmt.Sprint("k", i))})
	})
}
