//go:build e2e

package rig

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/internal/harness"
)

// Psql runs an SQL command, and returns its rows.
func Psql(url, command string) (string, error) {
	cmd := exec.Command("psql", "-XqAtw", "-v", "ON_ERROR_STOP=1", "-c", command, url)
	cmd.Env = append(os.Environ(), "PGCLIENTENCODING=UTF8")
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("psql: %w: %s", err, out)
	}
	return string(out), nil
}

// StartRedis starts a real Redis server. It does not wait for it.
func StartRedis(t *testing.T, host, port string, args ...string) *harness.Process {
	dir := t.TempDir()
	p := &harness.Process{Log: filepath.Join(dir, "log"), Args: append([]string{
		"redis-server", "--bind", host, "--port", port, "--dir", dir, "--save", "", "--repl-diskless-sync-delay", "0",
	}, args...)}
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	return p
}

// RedisCLI returns the output of a command, or the error if the server does not respond.
func RedisCLI(host, port string, args ...string) string {
	out, _ := exec.Command("redis-cli", append([]string{"-h", host, "-p", port}, args...)...).CombinedOutput()
	return strings.TrimSpace(string(out))
}
