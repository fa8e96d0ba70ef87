//go:build e2e && linux

package frameworks

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
)

// service is a running service of a framework.
type service struct {
	harness.Process
	framework framework
	provider  *provider
	addr      string
}

// options are the settings of a service that differ between tests.
type options struct {
	clients *clients // nil = those that are tested
	nodes   string   // "" = through the provider, which can hold the calls
	lease   int      // in seconds; 0 = longer than any test
	close   bool     // a Node.js service handles SIGTERM itself
	observe bool
	env     []string // more variables
}

// start starts a service, and waits until it is ready.
func (f framework) start(t *testing.T, p *provider, o options) *service {
	t.Helper()
	c := cmp.Or(o.clients, tested)
	source, err := c.source()
	must(t, err)
	program := cmp.Or(f.program, f.runtime)
	if program == "go" {
		program, err = c.goService()
		must(t, err)
	}
	args := f.args
	if f.build != nil {
		args, err = f.build()
		must(t, err)
	}
	s := &service{framework: f, provider: p}
	s.addr, err = harness.FreeAddr()
	must(t, err)
	_, port, _ := strings.Cut(s.addr, ":")
	s.Args, s.Log = append([]string{program}, args...), filepath.Join(t.TempDir(), "service.log")
	s.Env = []string{
		"PORT=" + port, "ONCED_NODES=" + cmp.Or(o.nodes, p.URL), "CLIENTS=" + filepath.Join(source, "clients"),
		"PROVIDER=" + p.URL, "JWT_SECRET=" + secret, fmt.Sprint("LEASE=", cmp.Or(o.lease, 600)),
		"NODE_PATH=" + os.Getenv("ONCED_NODE_MODULES"), "PYTHONDONTWRITEBYTECODE=1", "no_proxy=127.0.0.1",
		"NEXT_TELEMETRY_DISABLED=1",
	}
	if o.close {
		s.Env = append(s.Env, "SHUTDOWN=close")
	}
	if o.observe {
		s.Env = append(s.Env, "MODE=observe")
	}
	if o.clients == released {
		s.Env = append(s.Env, "OLD_CLIENT=1")
	}
	s.Env = append(s.Env, o.env...)
	s.launch(t)
	return s
}

// launch starts the process for the rest of a test.
func (s *service) launch(t *testing.T) {
	t.Helper()
	t.Cleanup(func() {
		s.crash()
		if t.Failed() {
			t.Logf("the log of %s ends with:\n%s", s.framework.name, s.LogTail(25))
		}
	})
	s.restart(t)
}

// restart starts the process, which must not be running, and waits until it is ready.
func (s *service) restart(t *testing.T) {
	t.Helper()
	must(t, s.Start())
	eventually(t, func() error {
		if !s.Running() {
			return harness.Permanent(fmt.Errorf("the service has ended: %w", s.Err()))
		}
		return s.ready()
	})
}

// ready returns nil if the service responds.
func (s *service) ready() error {
	response, err := browser.Get("http://" + s.addr + "/ready")
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("GET /ready: %s", response.Status)
	}
	return nil
}

// crash ends the service and its workers with SIGKILL.
func (s *service) crash() {
	if s.Running() {
		_ = syscall.Kill(-s.PID(), syscall.SIGKILL) // fails only if the processes have just ended
	}
	<-s.Done()
}

// ended returns an error unless the service ends in time.
func (s *service) ended() error {
	select {
	case <-s.Done():
		return nil
	case <-time.After(timeout):
		return fmt.Errorf("the service is still running %s after SIGTERM", timeout)
	}
}
