package faults

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// machinePath is the file that connects a node to its machine, relative to the repository.
const machinePath = "cmd/onced/internal/server/machine.go"

// machineFile replaces the file at machinePath.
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
	n, err := cluster.Open(ctx, c)
	if err == nil {
		faults.Attach(n)
	}
	return n, err
}
`

// Command is the package of the onced command.
const Command = "github.com/onced/onced/cmd/onced"

// Build runs go build with the given arguments, such as "-o", binary, Command. It adds this
// package's faults to the onced command. The overlay maps other source files to their replacements,
// and may be nil. See [Overlay.Build] for the errors.
func Build(ctx context.Context, overlay map[string]string, args ...string) error {
	return Overlay{Replace: overlay}.Build(ctx, args...)
}

// Overlay changes the source of the onced command for one build. Its maps lead from the absolute
// path of a source file to the file that provides its content.
type Overlay struct {
	Replace map[string]string // files that exist
	Add     map[string]string // new files
}

// Build is like the function [Build]. It fails if a file to replace is missing, or if a file would
// not be compiled into the onced command. The go command accepts both, and a test would then pass
// without its faults.
func (o Overlay) Build(ctx context.Context, args ...string) error {
	if err := o.build(ctx, sourcePath(machinePath), args); err != nil {
		return fmt.Errorf("building onced with faults: %w", err)
	}
	return nil
}

// sourcePath returns the absolute path of a file in the repository.
func sourcePath(name string) string {
	_, here, _, _ := runtime.Caller(0)
	return filepath.Join(filepath.Dir(here), "..", "..", filepath.FromSlash(name))
}

func (o Overlay) build(ctx context.Context, machine string, args []string) error {
	dir, err := os.MkdirTemp("", "onced-build-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	files := map[string]string{machine: filepath.Join(dir, "machine.go")}
	maps.Copy(files, o.Replace)
	for file := range files {
		if _, err := os.Stat(file); err != nil {
			return fmt.Errorf("a file to replace is missing; if it has moved, update its path: %w", err)
		}
	}
	maps.Copy(files, o.Add)
	settings, err := json.Marshal(map[string]any{"Replace": files})
	if err != nil {
		return err
	}
	for name, text := range map[string][]byte{"machine.go": []byte(machineFile), "overlay.json": settings} {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			return err
		}
	}
	overlay := "-overlay=" + filepath.Join(dir, "overlay.json")
	compiled, err := runGo(ctx, "list", overlay, "-deps", "-f", `{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}`, Command)
	if err != nil {
		return err
	}
	sources := strings.Split(filepath.FromSlash(compiled), "\n")
	for file := range files {
		if !slices.Contains(sources, file) {
			return fmt.Errorf("%s is not compiled into the command, so changing it has no effect", file)
		}
	}
	_, err = runGo(ctx, append([]string{"build", overlay}, args...)...)
	return err
}

// runGo runs the go command and returns its standard output.
func runGo(ctx context.Context, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", args[0], err, &stderr)
	}
	return string(out), nil
}
