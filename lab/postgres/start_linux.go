package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// Start starts a PostgreSQL server on loopback until the test ends, and returns its HOST:PORT. The user shop owns the
// database postgres and needs no password. If configure is not nil, it can write files to the data directory, and returns
// more arguments for the server.
func Start(t testing.TB, configure func(dir string) []string) string {
	t.Helper()
	testenv.Programs(t, "psql")
	programs, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if len(programs) == 0 {
		testenv.Missing(t, "initdb", "postgresql")
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, err := os.MkdirTemp("", "onced-postgres-") // Other users cannot enter the parent of t.TempDir.
	must(err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	attributes, owner := &syscall.SysProcAttr{Pdeathsig: syscall.SIGQUIT}, os.Getuid()
	if owner == 0 { // PostgreSQL does not run as root.
		const nobody = 65534
		attributes.Credential, owner = &syscall.Credential{Uid: nobody, Gid: nobody}, nobody
		must(os.Chown(dir, nobody, nobody))
	}
	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.Command(filepath.Join(filepath.Dir(programs[0]), name), args...)
		cmd.Dir, cmd.SysProcAttr = "/", attributes
		return cmd
	}
	if out, err := command("initdb", "-D", dir, "--no-sync", "--no-locale", "-E", "UTF8", "-A", "trust", "-U", "shop").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	addr, err := harness.FreeAddr()
	must(err)
	host, port, _ := net.SplitHostPort(addr)
	server := command("postgres", "-D", dir, "-F", "-h", host, "-p", port, "-k", "")
	if configure != nil {
		server.Args = append(server.Args, configure(dir)...)
		files, err := os.ReadDir(dir)
		for _, file := range files {
			err = errors.Join(err, os.Chown(filepath.Join(dir, file.Name()), owner, -1))
		}
		must(err)
	}
	must(server.Start())
	t.Cleanup(func() {
		server.Process.Signal(syscall.SIGQUIT)
		server.Wait()
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(harness.Poll(ctx, func() error {
		if out, err := command("pg_isready", "-h", host, "-p", port, "-U", "shop", "-d", "postgres").CombinedOutput(); err != nil {
			return fmt.Errorf("PostgreSQL is not ready: %w: %s", err, out)
		}
		return nil
	}))
	return addr
}
