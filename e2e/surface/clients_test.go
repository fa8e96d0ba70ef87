//go:build e2e

package surface

import (
	"path/filepath"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// listNode returns the items of the package in clients/node, and of the one in the root, which npm installs from Git.
func listNode(t *testing.T, b *build) (items []string) {
	modules := testenv.NodeModules(t, "typescript", "@types/node")
	dir := filepath.Join(b.source, "clients/node")
	if !exists(dir) {
		return nil
	}
	run := func(args ...string) []string {
		env := []string{"NODE_PATH=" + modules, "ONCED_NODES=http://" + freeAddr(t)}
		out, err := output(env, "node", append([]string{"list_node.cjs"}, args...)...)
		must(t, err)
		return lines(out)
	}
	if exists(filepath.Join(b.source, "package.json")) {
		for _, item := range run(b.source, "--entry-points") {
			items = append(items, item+", when installed from Git")
		}
	}
	return append(items, run(dir)...)
}

func listPython(t *testing.T, b *build) []string {
	testenv.Programs(t, "python3")
	dir := filepath.Join(b.source, "clients/python")
	if !exists(dir) {
		return nil
	}
	out, err := output([]string{"PYTHONPATH=" + dir}, "python3", "-B", "list_python.py", b.startNode(t, nil).url)
	must(t, err)
	return lines(out)
}
