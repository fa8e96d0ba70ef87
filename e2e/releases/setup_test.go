//go:build e2e && linux

package releases

import (
	"bytes"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// rootMark stands for the machine's root directory in a recorded setup.
const rootMark = "/ROOT"

// recordedUpstream is the address of the service in a recorded setup.
const recordedUpstream = "127.0.0.1:3000"

func (r release) setupArchive() string {
	return filepath.Join("testdata", "setup", string(r)+".tar.zst")
}

// setupHost returns the address of the machine in the release's setup.
func (r release) setupHost() string { return fmt.Sprintf("127.83.%d.100", slices.Index(released, r)) }

// recordSetup saves the setup folder of a cluster with one node, and the machine on which its folders are installed.
func recordSetup(t *testing.T, r release) {
	s := &site{T: t, programs: r.build(t, r.source(t)), dir: t.TempDir()}
	write(t, s.path("routes.yaml"), "gateway:\n  upstream: http://"+recordedUpstream+"\n  account: authorization\n  routes:\n    - match: POST /charge\n")
	s.setUp("init", "--root", s.dir, "--service", "payments", "--encrypt", r.setupHost())
	s.setUp("connect", "payments", "--config", s.path("routes.yaml"), r.setupHost())
	s.install()
	s.replaceInFiles(s.dir, rootMark)
	must(t, os.MkdirAll(filepath.Dir(r.setupArchive()), 0o755))
	pack(t, s.dir, r.setupArchive())
}

// TestSetupFolders uses the recorded setup of each release with the current commands.
func TestSetupFolders(t *testing.T) {
	testenv.Processes(t)
	for _, r := range released[slices.Index(released, withSetup):] {
		t.Run(string(r), func(t *testing.T) {
			host := r.setupHost()
			s := newSite(t, current(t), unpack(t, r.setupArchive()), []string{host + ":8481"})
			s.replaceInFiles(rootMark, s.dir)
			secrets := s.secrets()
			s.setUp("renew")
			s.setUp("connect", "payments", "10.0.1.4", "--config", s.path("routes.yaml"))
			s.setUp("connect", "billing", "--private")
			s.setUp("retire", "billing")
			spawn(t, s.onced, "serve", "--config", s.path("etc/onced/onced.yaml"), "--http-addr", host+":8480", "--cluster-addr", host+":8481")
			eventually(t, func() error {
				_, err := run(s.dir, s.onced, "reconnect", "payments", "--setup", s.path("setup"))
				return err
			})
			s.install()
			if !slices.Equal(s.secrets(), secrets) {
				t.Error("the commands have replaced a secret")
			}
			if proxy := s.read("setup/payments-haproxy.cfg"); strings.Count(proxy, host+":8080") != 2 || strings.Count(proxy, "10.0.1.4:8080") != 2 {
				t.Errorf("HAProxy lacks a machine:\n%s", proxy)
			}

			s.replaceInFiles(recordedUpstream, s.service.addr)
			addr, health := freeAddr(t), freeAddr(t)
			gateway := spawn(t, s.onced, "gateway", "--config", s.path("etc/onced/gateway.yaml"), "--gateway-addr", addr, "--http-addr", health)
			awaitReady(t, gateway, health, "/readyz")
			req := charge("").with("Authorization: Bearer sk_1", "Idempotency-Key: setup")
			first, retry := s.sendTo(addr, req), s.sendTo(addr, req)
			if first.Status != http.StatusCreated || !retry.replayed() || s.service.charges.Load() != 1 {
				t.Errorf("got %s, and then %s, with %d charges", first, retry, s.service.charges.Load())
			}
		})
	}
}

// TestOldBackupWithOldFolder lets 1.3.0 charge and make a backup. The current commands then restore it, as in docs/production.md.
func TestOldBackupWithOldFolder(t *testing.T) {
	testenv.Processes(t)
	host, old := withSetup.setupHost(), withSetup.build(t, withSetup.source(t))
	s := newSite(t, current(t), unpack(t, withSetup.setupArchive()), []string{host + ":8481"})
	s.replaceInFiles(rootMark, s.dir)
	s.replaceInFiles(recordedUpstream, s.service.addr)
	serve := func(onced string) *harness.Process {
		return spawn(t, onced, "serve", "--config", s.path("etc/onced/onced.yaml"), "--http-addr", host+":8480", "--cluster-addr", host+":8481")
	}
	pay := func(onced string) response {
		addr, health := freeAddr(t), freeAddr(t)
		gateway := spawn(t, onced, "gateway", "--config", s.path("etc/onced/gateway.yaml"), "--gateway-addr", addr, "--http-addr", health)
		defer gateway.Kill()
		awaitReady(t, gateway, health, "/readyz")
		return s.sendTo(addr, charge("").with("Authorization: Bearer sk_1", "Idempotency-Key: setup"))
	}
	_, err := run(s.dir, old.onced, "install", "setup/n1") // The recorded digests are for another directory.
	must(t, err)
	write(t, s.path("etc/onced/onced.yaml"), "log_level: warn\n"+s.read("etc/onced/onced.yaml"))
	node := serve(old.onced)
	first := pay(old.onced)
	_, err = run(s.dir, "bash", "-c", "source setup/env && "+old.onced+" backup old.backup")
	must(t, err)
	node.Kill()
	must(t, os.RemoveAll(s.path("var/lib/onced")))

	out := s.command("restore", "--encryption-key-file", s.path("setup/n1/encryption-keys"), "--data-dir", s.path("var/lib/onced"), "--node-id", "n1", s.path("old.backup"))
	s.setUp("renew", "--new-key", "--restored", regexp.MustCompile(`[0-9a-f]{32}`).FindString(out))
	if out := s.command("install", s.path("setup/n1")); !strings.Contains(out, "Kept this machine's edits of onced.yaml") {
		t.Errorf("install has printed:\n%s", out)
	}
	serve(s.onced)
	eventually(t, func() error {
		_, err := run(s.dir, s.onced, "reconnect", "--setup", s.path("setup"))
		return err
	})
	s.install()
	if retry := pay(s.onced); first.Status != http.StatusCreated || !retry.replayed() || s.service.charges.Load() != 1 {
		t.Errorf("got %s, and then %s, with %d charges", first, retry, s.service.charges.Load())
	}
}

// setUp runs a command that works on the setup folder.
func (s *site) setUp(args ...string) {
	s.Helper()
	s.command(append(args, "--setup", s.path("setup"))...)
}

func (s *site) install() {
	s.Helper()
	s.command("install", s.path("setup/n1"))
	s.command("install", s.path("setup/payments"))
}

// secrets returns the installed secrets on which stored keys depend.
func (s *site) secrets() (contents []string) {
	for _, name := range []string{"secret", "encryption-keys", "gateway-secret", "gateway-token"} {
		contents = append(contents, s.read("etc/onced/"+name))
	}
	return contents
}

// replaceInFiles replaces a text in all files of the site, except in its data directory.
func (s *site) replaceInFiles(old, next string) {
	must(s.T, fs.WalkDir(os.DirFS(s.dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.HasPrefix(name, "var/") {
			return err
		}
		content := bytes.ReplaceAll([]byte(s.read(name)), []byte(old), []byte(next))
		return os.WriteFile(s.path(name), content, 0o600)
	}))
}
