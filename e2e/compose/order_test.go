//go:build e2e

package compose

import (
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// TestNodesStopBeforeService relies on Compose, which stops a service before those that it depends on.
func TestNodesStopBeforeService(t *testing.T) {
	testenv.Processes(t)
	file, err := readCompose(repository, func(string) string { return "" })
	must(t, err)
	for _, node := range []string{"n1", "n2", "n3"} {
		if _, ok := file.Services[node].DependsOn["provider"]; !ok {
			t.Errorf("%s does not depend on the service that it protects", node)
		}
	}
}
