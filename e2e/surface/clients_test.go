package surface

import (
	"path/filepath"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// listNode returns the items of the package in clients/node, and of the one in the root, which npm installs from Git.
func listNode(t *testing.T, b *build) (items []string) {
	modules := testenv.NodeModules(t, "typescript", "@types/node")
	dirs := []string{filepath.Join(b.source, "clients/node")}
	if !exists(dirs[0]) {
		return nil
	}
	if exists(filepath.Join(b.source, "package.json")) {
		dirs = append(dirs, b.source)
	}
	for i, dir := range dirs {
		out, err := output([]string{"NODE_PATH=" + modules}, "node", "list_node.cjs", dir, freeAddr(t))
		must(t, err)
		for _, item := range lines(out) {
			if i == 0 {
				items = append(items, item)
			} else if hasPrefix("entry point ")(item) {
				items = append(items, item+", when installed from Git")
			}
		}
	}
	return items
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
