//go:build e2e && linux

package gateway

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// dyingInstances are two instances of a service. The first one that gets a request for /dies charges, and then closes its connection
// without a response, as a process does when it dies.
type dyingInstances struct {
	addrs [2]string

	mu      sync.Mutex
	seen    map[string]bool // the connections that have had a request
	charges int             // for /dies
	reused  bool            // the first of them came on such a connection
}

func startDyingInstances(t *testing.T) *dyingInstances {
	d := &dyingInstances{seen: map[string]bool{}}
	for i := range d.addrs {
		server := httptest.NewServer(d)
		t.Cleanup(server.Close)
		d.addrs[i] = server.Listener.Addr().String()
	}
	return d
}

func (d *dyingInstances) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r.ParseForm() // It reads the body.
	d.mu.Lock()
	defer d.mu.Unlock()
	conn := fmt.Sprint(r.RemoteAddr, r.Context().Value(http.LocalAddrContextKey))
	if r.URL.Path == "/dies" {
		if d.charges++; d.charges == 1 {
			d.reused = d.seen[conn]
			panic(http.ErrAbortHandler)
		}
	}
	d.seen[conn] = true
	w.WriteHeader(http.StatusCreated)
}

// documentedSettings returns the lines of docs/gateway.md for a proxy behind the gateway.
func documentedSettings(t *testing.T, program string) string {
	_, text, ok := strings.Cut(rig.Recipe(t, "docs/gateway.md"), "```"+program+"\n")
	if !ok {
		t.Fatalf("docs/gateway.md has no settings for %s", program)
	}
	lines, _, _ := strings.Cut(text, "```")
	return lines
}

// startProxy runs nginx or HAProxy for two instances, and returns its address. It reuses its connections to them. The settings
// override the inherited ones.
func startProxy(t *testing.T, program, inherited, settings string, instances [2]string) string {
	t.Helper()
	testenv.Programs(t, program)
	b := newBalancer(t, rig.FreeAddr(t))
	if program == "haproxy" {
		b.start(fmt.Sprintf("global\nmaxconn 200\nnbthread 1\ndefaults\nmode http\noption redispatch 1\nhttp-reuse always\n%s\n"+
			"frontend in\nbind %s\ndefault_backend app\nbackend app\n%s\nserver a %s\nserver b %s\n",
			inherited, b.gateway, settings, instances[0], instances[1]), "haproxy", "-db", "-f", b.dir+"/lb.conf")
		return b.gateway
	}
	b.start(fmt.Sprintf(`daemon off; pid nginx.pid; error_log stderr; events {}
		http {
			access_log off; %s
			upstream app { server %s; server %s; keepalive 8; }
			server { listen %s; location / { proxy_pass http://app; proxy_http_version 1.1; proxy_set_header Connection ""; %s } }
		}`, inherited, instances[0], instances[1], b.gateway, settings), "nginx", "-e", "stderr", "-p", b.dir, "-c", "lb.conf")
	return b.gateway
}

// startGatewayFor starts a node whose gateway protects POST and PUT. It returns the gateway's address and its file.
func startGatewayFor(t *testing.T, upstream string) (addr, file string) {
	var block harness.Settings
	c := rig.NewCluster(t, 1, func(n *harness.Node) {
		block = rig.GatewaySettings(n.Gateway, "http://"+upstream, harness.Settings{"match": "POST /{path}"}, harness.Settings{"match": "PUT /{path}"})
		n.Settings["gateway"] = block
	})
	c.StartNodes()
	text, err := yaml.Marshal(harness.Settings{"gateway": block})
	c.Must(err)
	file = filepath.Join(c.Dir, "verify.yaml")
	c.Must(os.WriteFile(file, text, 0o600))
	return c.Nodes[0].Gateway, file
}

// wantProxyCheck runs onced verify, and checks the start of its line about proxies.
func wantProxyCheck(t *testing.T, file, method, addr, want string) {
	t.Helper()
	o := rig.Run(t, "verify", "--config", file, "--yes", "-X", method, "-H", "X-Account: acme", "-H", "Authorization: Bearer acme-secret",
		"-d", "amount=1", "http://"+addr+"/verify")
	if !strings.Contains(strings.Join(strings.Fields(o.Text), " "), " proxy "+want) {
		t.Errorf("the check of the proxy is not %q:\n%s", want, o.Text)
	}
}

// TestProxyBehindGateway lets an instance die after its charge, behind proxies that retry and behind those of docs/gateway.md.
func TestProxyBehindGateway(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, program, retrying, method, sign string }{
		{"nginx defaults", "nginx", "", http.MethodPut, "the header Server: nginx"},
		{"nginx non_idempotent", "nginx", "proxy_next_upstream error non_idempotent;", http.MethodPost, "the header Server: nginx"},
		{"HAProxy", "haproxy", "retry-on all-retryable-errors", http.MethodPost, "the error page of HAProxy"},
	} {
		for _, documented := range []bool{false, true} {
			for _, reused := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s, documented %t, reused %t", c.name, documented, reused), func(t *testing.T) {
					t.Parallel()
					settings, charges, status, check := "", 2, http.StatusCreated, "warning a response has "+c.sign
					if documented {
						settings, charges, status, check = documentedSettings(t, c.program), 1, http.StatusBadGateway, "ok the proxy behind the gateway declares"
					}
					d := startDyingInstances(t)
					gateway, file := startGatewayFor(t, startProxy(t, c.program, c.retrying, settings, d.addrs))
					send := func(path string) rig.Reply {
						r, _ := http.NewRequest(c.method, "http://"+gateway+path, strings.NewReader("amount=1"))
						r.GetBody = nil // prevents net/http from repeating the request
						r.Header = http.Header{"Idempotency-Key": {path}, "X-Account": {"acme"}, "Content-Type": {"application/x-www-form-urlencoded"}}
						return rig.SendToGateway(r)
					}
					for i := 0; reused && i < 4; i++ {
						send(fmt.Sprint("/before-", i))
					}
					first := send("/dies")
					send("/dies")
					wantProxyCheck(t, file, c.method, gateway, check)

					d.mu.Lock()
					defer d.mu.Unlock()
					// If a reused connection breaks, HAProxy closes that of its client instead of responding.
					if d.charges != charges || d.reused != reused || first.Status != status && !(documented && first.Code() == "outcome_unknown") {
						t.Errorf("got %s and %d charges (reused: %t), want status %d and %d", first, d.charges, d.reused, status, charges)
					}
				})
			}
		}
	}
}

// TestVerifyThroughProxyInFront runs onced verify through examples/nginx/nginx.conf, whose header Server replaces any other.
func TestVerifyThroughProxyInFront(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "nginx")
	instances := startDyingInstances(t).addrs
	for upstream, want := range map[string]string{
		instances[0]: "ok no response shows signs",
		startProxy(t, "nginx", "", "", instances): "warning a response has the header Server: nginx",
	} {
		gateway, file := startGatewayFor(t, upstream)
		wantProxyCheck(t, file, http.MethodPost, startNginx(t, gateway).gateway, want)
	}
}
