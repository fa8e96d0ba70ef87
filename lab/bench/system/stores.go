package system

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onced/onced/internal/harness"
)

// startFrontend starts a frontend. The program opens the store that target describes.
func startFrontend(o Options, program, kind, target string) (*System, error) {
	addr, err := harness.FreeAddr()
	if err != nil {
		return nil, err
	}
	url := "http://" + addr
	s := &System{APIs: []string{url}, Gateways: []string{url}, charges: url}
	s.frontend = &harness.Process{
		Args: []string{program, "frontend", kind, addr, o.Charge.String(), target}, Log: filepath.Join(o.Dir, "frontend.log"),
	}
	return s, s.frontend.Start()
}

// addStore creates a directory, and starts a process that stores data in it.
func (s *System) addStore(o Options, name, dir string, command ...string) error {
	if err := o.makeDataDir(dir); err != nil {
		return err
	}
	return s.startStore(o, name, dir, command...)
}

// makeDataDir creates the data directory of a server, on a disk of its own if there are any.
func (o Options) makeDataDir(dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	return o.Disks.Mount(dir)
}

// startStore starts a process that stores data in an existing directory.
func (s *System) startStore(o Options, name, dir string, command ...string) error {
	p := &harness.Process{Args: command, Env: o.env(), Log: filepath.Join(o.Dir, name+".log")}
	s.stores, s.Data = append(s.stores, p), append(s.Data, dir)
	return p.Start()
}

func freeAddrs(n int) (addrs []string, err error) {
	for range n {
		addr, err := harness.FreeAddr()
		if err != nil {
			return nil, err
		}
		addrs = append(addrs, addr)
	}
	return addrs, nil
}

func port(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port
}

// startRedis starts a primary and a replica that both sync each write.
func startRedis(o Options) (*System, error) {
	binary, err := exec.LookPath("redis-server")
	if err != nil {
		return nil, fmt.Errorf("redis-server is %w (Debian: apt-get install redis-server)", ErrUnavailable)
	}
	addrs, err := freeAddrs(2)
	if err != nil {
		return nil, err
	}
	s, err := startFrontend(o, o.Frontend, "redis", addrs[0])
	if err != nil {
		return s, err
	}
	s.tables = "appendonlydir" // the log is the table
	s.Redis = addrs[:1]
	for i, name := range []string{"primary", "replica"} {
		dir := filepath.Join(o.Dir, name)
		args := []string{binary, "--port", port(addrs[i]), "--bind", "127.0.0.1", "--dir", dir, "--save", "",
			"--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0", "--shutdown-timeout", "2",
			"--shutdown-on-sigterm", "force"} // or a replica that is writing its first append-only file would keep running
		if i > 0 {
			args = append(args, "--replicaof", "127.0.0.1", port(addrs[0]))
		}
		if err := s.addStore(o, name, dir, args...); err != nil {
			return s, err
		}
	}
	return s, nil
}

// startMembers starts three members of etcd or NATS, and their frontend. All four processes run the given program.
func startMembers(o Options, program, kind, tables string) (*System, error) {
	addrs, err := freeAddrs(6)
	if err != nil {
		return nil, err
	}
	clients, peers := addrs[:3], addrs[3:]
	s, err := startFrontend(o, program, kind, strings.Join(clients, ","))
	if err != nil {
		return s, err
	}
	s.tables = tables
	for i := range clients {
		name := fmt.Sprintf("member%d", i)
		dir := filepath.Join(o.Dir, name)
		err := s.addStore(o, name, dir, program, "member", fmt.Sprint(i), clients[i], strings.Join(peers, ","), dir)
		if err != nil {
			return s, err
		}
	}
	return s, nil
}

// startRaft starts three members that serve the frontend themselves.
func startRaft(o Options) (*System, error) {
	addrs, err := freeAddrs(6)
	if err != nil {
		return nil, err
	}
	apis, peers := addrs[:3], addrs[3:]
	s := &System{}
	for i, api := range apis {
		name := fmt.Sprintf("member%d", i)
		dir := filepath.Join(o.Dir, name)
		s.APIs = append(s.APIs, "http://"+api)
		if err := s.addStore(o, name, dir, o.Frontend, "raft", fmt.Sprint(i), api, strings.Join(peers, ","), dir); err != nil {
			return s, err
		}
	}
	return s, nil
}

// startPostgres creates a database and starts a server. PostgreSQL refuses to run as root, so root
// runs it as the user postgres.
func startPostgres(ctx context.Context, o Options) (*System, error) {
	programs, err := postgresPrograms()
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(o.Dir, "data")
	if err := o.makeDataDir(dir); err != nil {
		return nil, err
	}
	prefix, err := asPostgres(o.Dir)
	if err != nil {
		return nil, err
	}
	addr, err := harness.FreeAddr()
	if err != nil {
		return nil, err
	}
	args := slices.Concat(prefix, []string{
		filepath.Join(programs, "initdb"), "-D", dir, "-U", "bench", "-A", "trust", "-E", "UTF8", "--locale=C",
	})
	initdb := exec.CommandContext(ctx, args[0], args[1:]...)
	initdb.Dir = o.Dir
	if out, err := initdb.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("creating the database: %w\n%s", err, out)
	}
	s, err := startFrontend(o, o.Frontend, "postgres", fmt.Sprintf("postgres://bench@%s/postgres?sslmode=disable", addr))
	if err != nil {
		return s, err
	}
	s.tables = "base"
	server := slices.Concat(prefix, []string{
		filepath.Join(programs, "postgres"), "-D", dir, "-p", port(addr),
		"-c", "listen_addresses=127.0.0.1", "-c", "unix_socket_directories=",
		"-c", "synchronous_commit=on", "-c", "fsync=on", "-c", "max_connections=100",
	})
	return s, s.startStore(o, "postgres", dir, server...)
}

// postgresPrograms returns the directory of PostgreSQL's programs, which Debian does not add to the
// PATH.
func postgresPrograms() (string, error) {
	if initdb, err := exec.LookPath("initdb"); err == nil {
		return filepath.Dir(initdb), nil
	}
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb") // fails only for an invalid pattern
	if len(found) == 0 {
		return "", fmt.Errorf("initdb is %w (Debian: apt-get install postgresql)", ErrUnavailable)
	}
	return filepath.Dir(found[len(found)-1]), nil
}

// asPostgres returns a prefix for commands that must not run as root, and makes the user postgres
// the owner of dir and its contents. The prefix is empty if this process does not run as root.
func asPostgres(dir string) ([]string, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	u, err := user.Lookup("postgres")
	if err != nil {
		return nil, fmt.Errorf("the user postgres is %w", ErrUnavailable)
	}
	if out, err := exec.Command("chown", "-R", u.Uid+":"+u.Gid, dir).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("chown %s: %w: %s", dir, err, out)
	}
	return []string{"setpriv", "--reuid", u.Uid, "--regid", u.Gid, "--clear-groups", "--pdeathsig", "KILL", "--"}, nil
}
