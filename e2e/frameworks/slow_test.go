//go:build e2e && slow && linux

package frameworks

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// TestOrders sends 150 orders to each framework, during one kill and one deployment.
func TestOrders(t *testing.T) { testOrders(t, 1, 150) }

// TestNodeVersions runs the scenarios with each program in ONCED_NODE_VERSIONS, a list like PATH.
func TestNodeVersions(t *testing.T) {
	testenv.Processes(t)
	programs := filepath.SplitList(os.Getenv("ONCED_NODE_VERSIONS"))
	if len(programs) == 0 {
		t.Skip("ONCED_NODE_VERSIONS does not name the oldest and the newest Node.js (conda-forge package nodejs)")
	}
	for _, program := range programs {
		out, err := exec.Command(program, "--print", "process.versions.node.split('.')[0]").Output()
		must(t, err)
		major, err := strconv.Atoi(strings.TrimSpace(string(out)))
		must(t, err)
		for _, f := range frameworks {
			if f.runtime == "node" && major >= f.minNode {
				f.program = program
				t.Run(f.name+"-node"+strconv.Itoa(major), f.runScenarios)
			}
		}
	}
}
