//go:build e2e

package cli

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// withBothServers runs a test for onced serve and for onced gateway. start starts the command with a configuration
// file, and waits until it is ready.
func withBothServers(t *testing.T, test func(t *testing.T, start func(file string, args ...string) *rig.Process)) {
	t.Run("serve", func(t *testing.T) {
		t.Parallel()
		test(t, func(file string, args ...string) *rig.Process {
			return rig.StartNode(t, nil, append([]string{"--config", file}, args...)...)
		})
	})
	t.Run("gateway", func(t *testing.T) {
		t.Parallel()
		test(t, func(file string, args ...string) *rig.Process {
			return rig.StartGateway(t, rig.StartNode(t, nil).API, file, args...)
		})
	})
}

// TestLoggedGatewayURL sends a request to the URL in the log of a gateway that uses TLS.
func TestLoggedGatewayURL(t *testing.T) {
	t.Parallel()
	withBothServers(t, func(t *testing.T, start func(string, ...string) *rig.Process) {
		upstream, _ := rig.CountingUpstream(t)
		cert, key := filepath.Join(t.TempDir(), "cert.pem"), filepath.Join(t.TempDir(), "key.pem")
		roots := issue(t, cert, key)
		p := start(rig.WriteFile(t, rig.RouteConfig(upstream, "POST /charge")+"  tls_cert: "+cert+"\n  tls_key: "+key+"\n"))
		if got, err := charge(p.Gateway, roots); err != nil || got != "HTTP/2.0 false" {
			t.Errorf("%s: got %q, %v", p.Gateway, got, err)
		}
	})
}

// TestWeakGatewaySecret uses a secret that the first release accepted. With another one, retries would miss their records.
func TestWeakGatewaySecret(t *testing.T) {
	t.Parallel()
	withBothServers(t, func(t *testing.T, start func(string, ...string) *rig.Process) {
		upstream, _ := rig.CountingUpstream(t)
		p := start(rig.WriteFile(t, rig.RouteConfig(upstream, "POST /charge")), "--gateway-secret-file", rig.WriteFile(t, "onced-production"))
		p.WaitLine(t, "level=WARN", "secret is weak")
		sendCharge(t, p.Gateway, "acme", "k", "{}").want(t, "first request", 201, "false")
	})
}

// TestStoppedIsLastLine stops a process whose collector refuses the last traces, which causes a warning.
func TestStoppedIsLastLine(t *testing.T) {
	t.Parallel()
	withBothServers(t, func(t *testing.T, start func(string, ...string) *rig.Process) {
		upstream, _ := rig.CountingUpstream(t)
		collector := httptest.NewServer(http.NotFoundHandler())
		defer collector.Close()
		p := start(rig.WriteFile(t, rig.RouteConfig(upstream, "POST /charge")), "--trace-endpoint", collector.URL, "--trace-ratio", "1")
		sendCharge(t, p.Gateway, "acme", "k", "{}").want(t, "first request", 201, "false")
		p.Signal(t, syscall.SIGTERM)
		code := p.Exit(t)
		p.WaitLine(t, "404")
		if code != rig.ExitDone || !strings.Contains(p.Lines()[len(p.Lines())-1], "msg=stopped") {
			t.Errorf("exit code %d:\n%s", code, p.Output())
		}
	})
}

// sendUnfinished sends a protected request, and returns when the upstream has received it.
func sendUnfinished(t *testing.T, gateway string, u *rig.HeldService) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, gateway+"/charge", strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Idempotency-Key", "k")
	r.Header.Set("X-Account", "acme")
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if response, err := http.DefaultClient.Do(r); err == nil {
			response.Body.Close()
		}
	}()
	select {
	case <-u.Arrived:
	case <-ended:
		t.Fatal("the request did not reach the upstream")
	}
}

// TestDrainTimeout checks that an operation longer than drain_timeout is cut off, and that the exit code says so.
func TestDrainTimeout(t *testing.T) {
	t.Parallel()
	withBothServers(t, func(t *testing.T, start func(string, ...string) *rig.Process) {
		u := rig.NewHeldService(t)
		defer close(u.Release)
		p := start(rig.WriteFile(t, rig.RouteConfig(u.URL, "POST /charge")), "--drain-timeout", "200ms")
		sendUnfinished(t, p.Gateway, u)
		p.Signal(t, syscall.SIGTERM)
		if code := p.Exit(t); code != rig.ExitFailed {
			t.Errorf("exit code %d", code)
		}
		p.WaitLine(t, "requests to the gateway were cut off")
	})
}

// startDev starts onced dev with its data in temp, and waits until it has printed its addresses.
func startDev(t *testing.T, temp, upstream string) *rig.Process {
	t.Helper()
	p := rig.LaunchProcess(t, []string{"TMPDIR=" + temp, "GOGC=", "GOMEMLIMIT="}, "dev", "--upstream", upstream, "--protect", "POST /charge")
	address := regexp.MustCompile(`http://[\d.:]+`)
	p.Gateway, p.API = address.FindString(p.WaitLine(t, "Send requests to ")), address.FindString(p.WaitLine(t, "The console at "))
	return p
}

// TestDevHangup checks how onced dev differs on purpose: SIGHUP stops it, a request that is cut off is not a failure, and
// it does not log for an operator. It is not parallel, because other tests need port 8080.
func TestDevHangup(t *testing.T) {
	u, temp := rig.NewHeldService(t), t.TempDir()
	defer close(u.Release)
	p := startDev(t, temp, u.URL)
	sendUnfinished(t, p.Gateway, u)
	p.Signal(t, syscall.SIGHUP)
	code := p.Exit(t)
	if output := p.Output(); code != rig.ExitDone || strings.Contains(output, "level=INFO") {
		t.Errorf("exit code %d:\n%s", code, output)
	}
	if left, _ := os.ReadDir(temp); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

// TestCollectorPace reads the size of the heap at the next collection from the metrics of each kind of server.
func TestCollectorPace(t *testing.T) {
	upstream, _ := rig.CountingUpstream(t)
	defaults := []string{"GOGC=", "GOMEMLIMIT="}
	node := rig.LaunchNode(t, defaults)
	gateway := rig.StartProcess(t, defaults, "gateway", "--nodes", node.API, "--http-addr", "127.0.0.1:0", "--config", rig.WriteFile(t, rig.RouteConfig(upstream, "POST /charge")))
	for name, p := range map[string]*rig.Process{"serve": node, "gateway": gateway, "dev": startDev(t, t.TempDir(), upstream)} {
		_, metrics := rig.Request(t, "GET", p.API+"/metrics", "", "")
		_, rest, _ := strings.Cut(metrics, "\ngo_memstats_next_gc_bytes ")
		value, _, _ := strings.Cut(rest, "\n")
		if size, err := strconv.ParseFloat(value, 64); err != nil || size < 32<<20 {
			t.Errorf("%s: the next collection is at %s bytes", name, value)
		}
	}
}

// TestReloadDoesNotWaitForCluster checks that a gateway reloads its routes before it tries its new token on the nodes,
// which may not respond.
func TestReloadDoesNotWaitForCluster(t *testing.T) {
	t.Parallel()
	upstream, _ := rig.CountingUpstream(t)
	g := rig.StartGateway(t, rig.StartNode(t, nil).API, rig.WriteFile(t, rig.RouteConfig(upstream, "POST /charge")), "--token-file", rig.WriteFile(t, "token"))
	g.WaitLine(t, "connected to the cluster")
	g.Signal(t, syscall.SIGHUP)
	g.WaitCount(t, "connected to the cluster", 2)
	g.Signal(t, syscall.SIGTERM)
	g.Exit(t)
	if log := g.Output(); !regexp.MustCompile(`(?s)reloaded the token.*reloaded the routes.*connected to the cluster`).MatchString(log) {
		t.Errorf("the log is\n%s", log)
	}
}
