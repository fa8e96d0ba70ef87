package testenv

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// NextConfig is the content of next.config.js. Tests link their packages, and Turbopack follows only links inside its root.
const NextConfig = "module.exports = { turbopack: { root: '/' } }\n"

// BuildNext builds the Next.js application in dir for production, while no onced node is reachable.
// It uses the packages in ONCED_NODE_MODULES and the repository's Node.js client.
// It returns the arguments with which the node command serves the application on $PORT.
func BuildNext(dir string) ([]string, error) {
	modules, err := filepath.Abs(os.Getenv("ONCED_NODE_MODULES"))
	if err != nil {
		return nil, err
	}
	installed := filepath.Join(dir, "node_modules")
	err = errors.Join(
		os.CopyFS(filepath.Join(installed, "onced"), os.DirFS(filepath.Join(repository(), "clients/node"))),
		os.WriteFile(filepath.Join(dir, "next.config.js"), []byte(NextConfig), 0o600),
	)
	for _, name := range []string{"next", "react", "react-dom", "stripe"} {
		err = errors.Join(err, os.Symlink(filepath.Join(modules, name), filepath.Join(installed, name)))
	}
	if err != nil {
		return nil, err
	}
	next := filepath.Join(modules, "next/dist/bin/next")
	build := exec.Command("node", next, "build")
	build.Dir = dir
	build.Env = append(os.Environ(), "NEXT_TELEMETRY_DISABLED=1", "ONCED_NODES=http://127.0.0.1:1")
	if out, err := build.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("next build: %w\n%s", err, out)
	}
	return []string{next, "start", dir, "--hostname", "127.0.0.1"}, nil
}
