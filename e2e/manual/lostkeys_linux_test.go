//go:build e2e

package manual

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// bringBackKeys makes the cluster lose a key that only n3 keeps, and follows the guide.
func (g *guide) bringBackKeys() {
	pay := func(replayed string) {
		g.t.Helper()
		script := "curl -fi --retry 20 --retry-delay 1 -d 1 -H 'X-Account: acme' -H 'Idempotency-Key: lost' " + g.gateway + "/charge"
		if out, err := g.shell(1, script); err != nil || !strings.Contains(out, "Idempotency-Replayed: "+replayed) {
			g.t.Fatalf("got the error %v, want a response with Idempotency-Replayed: %s\n%s", err, replayed, out)
		}
	}
	must := func(err error) {
		g.t.Helper()
		if err != nil {
			g.t.Fatal(err)
		}
	}
	second, third := g.on(2, "/var/lib/onced"), g.on(3, "/var/lib/onced")
	g.stop(1)
	g.stop(2)
	must(os.CopyFS(second+".old", os.DirFS(second)))
	rig.WaitReady(g.t, g.serve(2, serveNode).API)
	pay("false")
	g.waitFor("onced keys get --nodes " + g.nodes[3].API + " --tenant acme lost") // A follower may not know the commit yet.
	for _, machine := range []int{3, 2} {
		g.nodes[machine].Signal(g.t, syscall.SIGKILL)
		g.nodes[machine].Exit(g.t)
	}
	must(os.RemoveAll(second))
	must(os.Rename(second+".old", second))
	g.serve(1, serveNode)
	rig.WaitReady(g.t, g.serve(2, serveNode).API)
	g.serve(3, serveNode)
	g.waitFor(`[[ $(onced status || true) == *"n3 has stopped replicating"* ]]`)

	g.stop(3)
	g.run(3, "onced export --data-dir", "in total")
	g.run(3, "onced import jsonl lost.jsonl", "1 added")
	g.run(1, `onced members remove n3 --force --reason "its keys`, "n3")
	must(os.Rename(third, third+".lost"))
	rig.WaitReady(g.t, g.serve(3, serveNode+" --replace n3").API)
	g.run(1, "onced status", "healthy")
	pay("true")
}

func TestExportOfDataDirectoryRefusals(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if _, stderr, code := rig.Invoke(t, nil, "export", "--data-dir", dir, "-"); code != rig.ExitRefused || !strings.Contains(stderr, "is not the data directory") {
		t.Errorf("an empty directory: exit code %d, %s", code, stderr)
	}
	if files, _ := os.ReadDir(dir); len(files) > 0 {
		t.Errorf("the export has created %v", files)
	}
}
