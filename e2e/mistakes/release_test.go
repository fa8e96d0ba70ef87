//go:build e2e && slow && linux

package mistakes

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// TestMistakeWithEarlierRelease mixes the binary with fafb2f4, the last release whose gateways do not claim their routes.
func TestMistakeWithEarlierRelease(t *testing.T) {
	t.Parallel()
	testenv.Processes(t)
	old := filepath.Join(t.TempDir(), "onced")
	// The cache has the dependencies. The release's own packages compile faster without optimizations.
	build := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-gcflags=./...=-N -l -dwarf=false", "-ldflags=-s", "-o", old, "./cmd/onced")
	build.Dir, build.Env = testenv.Source(t, "fafb2f4"), append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building fafb2f4: %v\n%s", err, out)
	}

	t.Run("growth", func(t *testing.T) { grow(t, old) })
	t.Run("combined calls", func(t *testing.T) { combineWith(t, old) })
	t.Run("rollback", func(t *testing.T) {
		b, secret, c := newBank(t), rig.NewSecret(t), rig.NewCluster(t, 1, nil)
		startNew(c)
		b.wantOnce(t, payments("/pay", "guarded"), startStandalone(c, newStandalone(c, "current", secret, named(b.block(withOncePer(plainRoute("/pay"))), "shop"))))
		earlier := newStandalone(c, "earlier", secret, withOldNames(b.block(plainRoute("/pay"))))
		earlier.Binary = old
		b.wantOnce(t, payments("/pay", "unguarded"), startStandalone(c, earlier))
		c.Await([]string{"status"}, `a gateway of an earlier release has served the route "POST /pay" of the service shop without its guard`)
	})
	for name, oldCluster := range map[string]bool{"old cluster": true, "new cluster": false} {
		t.Run(name, func(t *testing.T) {
			b, secret, c := newBank(t), rig.NewSecret(t), rig.NewCluster(t, 1, nil)
			if oldCluster {
				c.Nodes[0].Binary = old
			}
			startNew(c)
			earlier := newStandalone(c, "earlier", secret, withOldNames(b.block(lookupRoute("/pay", "/charges"), plainRoute("/refund"))))
			earlier.Binary = old
			first, second := payments("/pay", "first"), payments("/pay", "second")
			b.wantOnce(t, first, startStandalone(c, earlier))
			current := startStandalone(c, newStandalone(c, "current", secret, named(b.block(accountRoute("/pay")), "shop")))
			paid := slices.Concat(first, second)
			b.wantOnce(t, paid, current)
			b.wantOnce(t, slices.Concat(paid, payments("/pay", "third")), earlier)
			if oldCluster {
				return
			}

			reloadGateway(c, current, named(b.block(with(accountRoute("/pay"), harness.Settings{"scope": "route"})), "shop"))
			acceptRoutes(c, "scope")
			later := payments("/pay", "later")
			b.wantOnce(t, later, current) // From then on, the gateway has the new settings.
			b.wantOnce(t, paid, current)
			b.wantRefused(t, later[:1], earlier)
			awaitLog(t, c.Nodes[0], "refusing a gateway of an earlier release")
			b.wantOnce(t, payments("/refund", "refund"), earlier)
		})
	}
}
