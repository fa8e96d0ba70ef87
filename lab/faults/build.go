package faults

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
)

// machineFile replaces cmd/onced/internal/server/machine.go.
const machineFile = `package server

import (
	"context"

	"github.com/onced/onced/cluster"
	"github.com/onced/onced/lab/faults"
)

func openCluster(ctx context.Context, c cluster.Config) (*cluster.Node, error) {
	if err := faults.Configure(&c); err != nil {
		return nil, err
	}
	return cluster.Open(ctx, c)
}
`

// Command is the package of the onced command.
const Command = "github.com/onced/onced/cmd/onced"

// Build runs go build with the given arguments, such as "-o", binary, Command. It adds this
// package's faults to the onced command. The overlay maps other source files to their replacements,
// and may be nil.
func Build(ctx context.Context, overlay map[string]string, args ...string) error {
	dir, err := os.MkdirTemp("", "onced-build-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	_, here, _, _ := runtime.Caller(0)
	root := filepath.Join(filepath.Dir(here), "..", "..")
	replace := map[string]string{filepath.Join(root, "cmd", "onced", "internal", "server", "machine.go"): filepath.Join(dir, "machine.go")}
	for file, with := range overlay {
		replace[file] = with
	}
	settings, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	for name, text := range map[string][]byte{"machine.go": []byte(machineFile), "overlay.json": settings} {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			return err
		}
	}
	args = append([]string{"build", "-overlay", filepath.Join(dir, "overlay.json")}, args...)
	if out, err := exec.CommandContext(ctx, "go", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("building onced: %w\n%s", err, out)
	}
	return nil
}
