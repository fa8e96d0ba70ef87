//go:build linux

package e2e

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

	"github.com/onced/onced/lab/nodes"
	"github.com/onced/onced/lab/testenv"
)

// gatewaysFor starts a node, and a gateway for the URL of each instance of a service.
func gatewaysFor(t *testing.T, s subnet, instances ...string) (*cluster, []*nodes.Node) {
	c := newCluster(t, 1, nil)
	c.start()
	var gateways []*nodes.Node
	for i, url := range instances {
		g := &nodes.Node{Name: fmt.Sprint("g", i+1)}
		s.place(g)
		c.launchGateway(g, &upstream{Server: &httptest.Server{URL: url}}, c.URLs(), "--shutdown-delay=1h")
		awaitCheck(t, g, "/readyz", "")
		gateways = append(gateways, g)
	}
	return c, gateways
}

func TestHAProxyAvoidsDeadInstance(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	for name, lb := range map[string]struct{ config, backend, first, second string }{
		"haproxy.cfg": {recipe(t, "deploy/haproxy.cfg"), "gateway-ready", "g1", "g2"},
		"cluster.md":  {strings.ReplaceAll(documentedBackend(t), "check port", "check inter 500ms port"), "gateways", "a", "b"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dead, alive, s := newUpstream(t), newUpstream(t), newSubnet(t)
			c, gateways := gatewaysFor(t, s, dead.URL, alive.URL)
			b := s.startHAProxy(t, lb.config)
			b.awaitServers(lb.backend, lb.first, lb.second)
			dead.Close()
			b.awaitServers(lb.backend, lb.second)
			awaitCheck(t, gateways[0], "/healthz", "")
			for i := range 20 {
				c.must(chargeOnce(alive, b.gateway, fmt.Sprint("/protected-", i)))
				c.must(chargeOnce(alive, b.gateway, fmt.Sprint("/unprotected/", i)))
			}
			if name != "haproxy.cfg" {
				return
			}
			alive.Close()
			b.awaitServers(lb.backend)
			c.must(chargeOnce(alive, b.gateway, "/protected-0")) // a replay
			if r := charge(b.gateway, "/new"); r.code() != "upstream_unavailable" {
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
	dir, addr, other, s := t.TempDir(), unusedAddr(t), newUpstream(t), newSubnet(t)
	c, gateways := gatewaysFor(t, s, "http://"+addr, other.URL)
	g := gateways[0]
	app, err := os.Create(filepath.Join(dir, "held.py"))
	c.must(err)
	defer app.Close()
	_, err = app.WriteString(heldApp)
	c.must(err)
	gunicorn := &nodes.Process{
		Args: []string{"python3", "-m", "gunicorn", "--chdir", dir, "--bind", addr, "held:app"},
		Env:  []string{"HOME=" + dir},
		Log:  filepath.Join(dir, "log"),
	}
	c.must(gunicorn.Start())
	t.Cleanup(func() { gunicorn.Stop(timeout) })
	b := s.startHAProxy(t, recipe(t, "deploy/haproxy.cfg"))
	b.awaitServers("gateway-ready", "g1", "g2")

	wantCharge := func(gateway string, i int, replayed string) {
		r := charge(gateway, fmt.Sprint("/held-", i))
		if r.status != http.StatusCreated || r.header.Get("Idempotency-Replayed") != replayed {
			t.Errorf("request %d, replayed=%s: %s", i, replayed, r)
		}
	}
	c.must(syscall.Flock(int(app.Fd()), syscall.LOCK_EX))
	var requests sync.WaitGroup
	defer requests.Wait()
	for i := range 50 {
		requests.Go(func() { wantCharge(g.Gateway, i, "false") })
	}
	eventually(t, func() error {
		if o := run(t, "keys", "list", "--all-tenants", "--all", "--nodes", c.URLs()[0]); strings.Count(o.text, "/held-") < 50 {
			return fmt.Errorf("not all requests are running: %s", o.text)
		}
		return nil
	})

	stop := func(p *nodes.Process) {
		c.must(p.Signal(syscall.SIGTERM))
		app.Close() // releases the lock
		wantExit(t, p, 0, "")
	}
	steps := regexp.MustCompile(`(?m)^sudo systemctl (.*)`).FindAllStringSubmatch(recipe(t, "docs/production.md"), -1)
	for i, step := range steps {
		switch step[1] {
		case "stop onced-gateway":
			c.must(g.Signal(syscall.SIGTERM))
			b.awaitServers("gateway-live", "g2")
			b.awaitServers("gateway-ready", "g2")
			stop(&g.Process) // The second signal skips the rest of the delay.
		case "restart payments":
			stop(gunicorn)
			c.must(gunicorn.Start())
		case "start onced-gateway":
			c.restartGateway(g)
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
