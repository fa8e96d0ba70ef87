//go:build e2e

// Package compose tests docker-compose.yml, and the commands of the README and the quick start.
// TestContainers and TestQuickStartWithCompose have the tag slow. They need a Docker engine, and scripts/compose-test
// runs them. TestServices runs the services of docker-compose.yml as processes.
package compose

import (
	"os/exec"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

func TestMain(m *testing.M) { testenv.RunWithVerdict(m, nil) }

// run runs a shell command in the repository's root and returns its output.
func run(t *testing.T, command string) string {
	t.Helper()
	cmd := exec.Command("bash", "-c", command)
	cmd.Dir = "../.."
	output, err := cmd.Output()
	if err != nil {
		stderr := ""
		if exit, ok := err.(*exec.ExitError); ok {
			stderr = string(exit.Stderr)
		}
		t.Fatalf("%s: %v\n%s%s", command, err, output, stderr)
	}
	return string(output)
}
