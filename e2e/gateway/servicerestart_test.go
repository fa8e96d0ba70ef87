//go:build e2e && linux

package gateway

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// gatewaysFor starts a node, and a gateway for the URL of each instance of a service.
func gatewaysFor(t *testing.T, s subnet, instances ...string) (*rig.Cluster, []*harness.Node) {
	c := rig.NewCluster(t, 1, nil)
	c.StartNodes()
	var gateways []*harness.Node
	for i, url := range instances {
		g := &harness.Node{Name: fmt.Sprint("g", i+1)}
		s.place(g)
		c.LaunchGateway(g, &rig.Upstream{Server: &httptest.Server{URL: url}}, c.URLs(), "--shutdown-delay=1h")
		awaitCheck(t, g, "/readyz", "")
		gateways = append(gateways, g)
	}
	return c, gateways
}

func TestHAProxyAvoidsDeadInstance(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	for name, lb := range map[string]struct{ config, backend, first, second string }{
		"haproxy.cfg": {rig.Recipe(t, "deploy/haproxy.cfg"), "gateway-ready", "g1", "g2"},
		"cluster.md":  {strings.ReplaceAll(documentedBackend(t), "check port", "check inter 500ms port"), "gateways", "a", "b"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dead, alive, s := rig.NewUpstream(t), rig.NewUpstream(t), newSubnet(t)
			c, gateways := gatewaysFor(t, s, dead.URL, alive.URL)
			b := s.startHAProxy(t, lb.config)
			b.awaitServers(lb.backend, lb.first, lb.second)
			dead.Close()
			b.awaitServers(lb.backend, lb.second)
			awaitCheck(t, gateways[0], "/healthz", "")
			for i := range 20 {
				c.Must(chargeOnce(alive, b.gateway, fmt.Sprint("/protected-", i)))
				c.Must(chargeOnce(alive, b.gateway, fmt.Sprint("/unprotected/", i)))
			}
			if name != "haproxy.cfg" {
				return
			}
			alive.Close()
			b.awaitServers(lb.backend)
			c.Must(chargeOnce(alive, b.gateway, "/protected-0")) // a replay
			if r := rig.Charge(b.gateway, "/new"); r.Code() != "upstream_unavailable" {
				t.Errorf("a new key without any instance: %s", r)
			}
		})
	}
}

// heldApp is a WSGI application whose POST requests wait for a lock on its own file.
const heldApp = `
import fcntl

def app(environ, start_response):
    if environ["wsgi.input"].read():
        with open(__file__) as lock:
            fcntl.flock(lock, fcntl.LOCK_SH)
    start_response("201 Created", [("Content-Length", "0")])
    return []
`

// TestRestartGunicorn takes the steps of docs/production.md while 50 requests wait for gunicorn's only worker, and others
// arrive through HAProxy. It sends the signals that systemd would.
func TestRestartGunicorn(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	testenv.Python(t, "gunicorn")
	dir, addr, other, s := t.TempDir(), rig.FreeAddr(t), rig.NewUpstream(t), newSubnet(t)
	c, gateways := gatewaysFor(t, s, "http://"+addr, other.URL)
	g := gateways[0]
	app, err := os.Create(filepath.Join(dir, "held.py"))
	c.Must(err)
	defer app.Close()
	_, err = app.WriteString(heldApp)
	c.Must(err)
	gunicorn := &harness.Process{
		Args: []string{"python3", "-m", "gunicorn", "--chdir", dir, "--bind", addr, "held:app"},
		Env:  []string{"HOME=" + dir},
		Log:  filepath.Join(dir, "log"),
	}
	c.Must(gunicorn.Start())
	t.Cleanup(func() { gunicorn.Stop(rig.Timeout) })
	b := s.startHAProxy(t, rig.Recipe(t, "deploy/haproxy.cfg"))
	b.awaitServers("gateway-ready", "g1", "g2")

	wantCharge := func(gateway string, i int, replayed string) {
		r := rig.Charge(gateway, fmt.Sprint("/held-", i))
		if r.Status != http.StatusCreated || r.Header.Get("Idempotency-Replayed") != replayed {
			t.Errorf("request %d, replayed=%s: %s", i, replayed, r)
		}
	}
	c.Must(syscall.Flock(int(app.Fd()), syscall.LOCK_EX))
	var requests sync.WaitGroup
	defer requests.Wait()
	for i := range 50 {
		requests.Go(func() { wantCharge(g.Gateway, i, "false") })
	}
	rig.Eventually(t, func() error {
		if o := rig.Run(t, "keys", "list", "--all-tenants", "--all", "--nodes", c.URLs()[0]); strings.Count(o.Text, "/held-") < 50 {
			return fmt.Errorf("not all requests are running: %s", o.Text)
		}
		return nil
	})

	stop := func(p *harness.Process) {
		c.Must(p.Signal(syscall.SIGTERM))
		app.Close() // releases the lock
		rig.WantExit(t, p, 0, "")
	}
	steps := regexp.MustCompile(`(?m)^sudo systemctl (.*)`).FindAllStringSubmatch(rig.Recipe(t, "docs/production.md"), -1)
	for i, step := range steps {
		switch step[1] {
		case "stop onced-gateway":
			c.Must(g.Signal(syscall.SIGTERM))
			b.awaitServers("gateway-live", "g2")
			b.awaitServers("gateway-ready", "g2")
			stop(&g.Process) // The second signal skips the rest of the delay.
		case "restart payments":
			stop(gunicorn)
			c.Must(gunicorn.Start())
		case "start onced-gateway":
			c.RestartGateway(g)
			b.awaitServers("gateway-ready", "g1", "g2")
		default:
			t.Fatalf("unknown step %q", step[0])
		}
		wantCharge(b.gateway, 100+i, "false")
		wantCharge(b.gateway, 200+i, "false")
	}
	requests.Wait()
	for i := range 50 {
		wantCharge(b.gateway, i, "true")
	}
}
