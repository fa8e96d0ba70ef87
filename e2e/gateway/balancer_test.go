//go:build e2e && linux

package gateway

import (
	"context"
	"encoding/csv"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/testenv"
)

// subnet stands for the network of the recipes, in which all machines use the same ports. The machines 10.0.0.N and
// 10.0.1.N are 127.0.0.1N, and the load balancer is 127.0.0.1.
type subnet struct{ gatewayPort, apiPort string }

func newSubnet(t *testing.T) subnet {
	port := func() string { return strings.TrimPrefix(rig.FreeAddr(t), "127.0.0.1") }
	return subnet{port(), port()}
}

// place gives a node or a gateway the addresses of its machine, which is the digit at the end of its name.
func (s subnet) place(n *harness.Node) {
	host := "127.0.0.1" + n.Name[len(n.Name)-1:]
	n.Gateway, n.API = host+s.gatewayPort, host+s.apiPort
}

// balancer is a running HAProxy or nginx.
type balancer struct {
	harness.Process
	t            *testing.T
	dir          string
	gateway, api string // HOST:PORT

	// Only deploy/haproxy.cfg has TLS. The tests add gateway to its frontend, for their clients without TLS.
	site      string // HOST:PORT
	authority *certtest.Authority
}

func newBalancer(t *testing.T, gateway string) *balancer {
	dir, err := os.MkdirTemp("", "onced-lb-") // The path of a socket must be short.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return &balancer{t: t, dir: dir, gateway: gateway, Process: harness.Process{Log: filepath.Join(dir, "log")}}
}

// start writes the configuration to the file lb.conf, runs the command, and waits until it listens.
func (b *balancer) start(config string, command ...string) {
	b.t.Helper()
	b.Args = command
	if err := os.WriteFile(filepath.Join(b.dir, "lb.conf"), []byte(config), 0o600); err != nil {
		b.t.Fatal(err)
	}
	if err := b.Start(); err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() {
		if err := b.Stop(rig.Timeout); err != nil || b.t.Failed() { // SIGKILL would leave nginx's worker running.
			b.t.Logf("%s: %v\n%s", command[0], err, b.LogTail(20))
		}
	})
	rig.Eventually(b.t, func() error {
		if !b.Running() {
			return harness.Permanent(b.Err())
		}
		conn, err := net.Dial("tcp", b.gateway)
		if err == nil {
			conn.Close()
		}
		return err
	})
}

// startHAProxy runs a configuration with the addresses of the subnet, the cluster of its first machine, and a socket for
// statistics. Without env, it offers the API, and 127.0.0.1 is the authentication proxy.
func (s subnet) startHAProxy(t *testing.T, config string, env ...string) *balancer {
	t.Helper()
	b := newBalancer(t, "127.0.0.1"+s.gatewayPort)
	b.api = "127.0.0.1" + s.apiPort
	b.Env = []string{"ONCED_CLUSTER_ID=any"} // for servers that are not onced
	if r, err := http.Get("http://127.0.0.11" + s.apiPort + "/healthz"); err == nil {
		r.Body.Close()
		if id := r.Header.Get("Onced-Cluster"); id != "" {
			b.Env = []string{"ONCED_CLUSTER_ID=" + id}
		}
	}
	if env == nil {
		env = []string{"ONCED_API=yes", "ONCED_AUTH_PROXY=127.0.0.1"}
	}
	b.Env = append(b.Env, env...)
	b.site, b.authority = rig.FreeAddr(t), certtest.New(t)
	b.authority.Issue(t, b.dir+"/site.pem", b.dir+"/site.pem.key", "site", time.Now().Add(time.Hour))
	config = strings.NewReplacer(
		"bind :8080", "bind "+b.gateway, "bind :8480", "bind "+b.api, "bind :443", "bind "+b.gateway+"\n\tbind "+b.site,
		"10.0.0.", "127.0.0.1", "10.0.1.", "127.0.0.1", "/etc/haproxy", b.dir,
		":8080", s.gatewayPort, "port 8080", "port "+s.gatewayPort[1:],
		":8480", s.apiPort, "port 8480", "port "+s.apiPort[1:], "port 8482", "port "+s.apiPort[1:],
	).Replace(config)
	command := []string{"haproxy", "-db", "-f", b.dir + "/lb.conf"}
	if strings.Contains(config, "timeout client") { // Without timeouts, HAProxy always warns.
		command = append(command, "-dW")
	}
	b.start("global\n\tmaxconn 200\n\tstats socket "+b.dir+"/stats\n"+config, command...)
	return b
}

// recipeForNodes returns deploy/haproxy.cfg for gateways inside the nodes, whose servers have the names of the nodes.
func recipeForNodes(t *testing.T) string {
	return strings.NewReplacer("server g", "server n", "-ready/g", "-ready/n", "-live/g", "-live/n").Replace(rig.Recipe(t, "deploy/haproxy.cfg"))
}

// awaitServers waits until exactly these servers of a backend of HAProxy are up and have passed their last check.
func (b *balancer) awaitServers(backend string, want ...string) {
	b.t.Helper()
	slices.Sort(want)
	rig.Eventually(b.t, func() error {
		conn, err := net.Dial("unix", b.dir+"/stats")
		if err != nil {
			return err
		}
		defer conn.Close()
		io.WriteString(conn, "show stat\n")
		rows, err := csv.NewReader(conn).ReadAll()
		if err != nil || len(rows) == 0 {
			return fmt.Errorf("reading the statistics: %v", err)
		}
		status, check := slices.Index(rows[0], "status"), slices.Index(rows[0], "check_status")
		var up []string
		for _, row := range rows {
			switch {
			case row[0] != backend || row[1] == "BACKEND" || strings.HasPrefix(row[status], "DOWN"):
			case row[status] == "UP" && strings.HasSuffix(row[check], "L7OK"):
				up = append(up, row[1])
			default:
				return fmt.Errorf("%s/%s is %s", backend, row[1], row[status])
			}
		}
		if !slices.Equal(up, want) {
			return fmt.Errorf("%s has the servers %v, want %v", backend, up, want)
		}
		return nil
	})
}

// startNginx runs the example with a line for each gateway.
func startNginx(t *testing.T, gateways ...string) *balancer {
	t.Helper()
	b := newBalancer(t, rig.FreeAddr(t))
	config := regexp.MustCompile(`(?m)^.*127\.0\.0\.1:8080.*\n`).ReplaceAllStringFunc(rig.Recipe(t, "examples/nginx/nginx.conf"), func(line string) (lines string) {
		for _, addr := range gateways {
			lines += strings.Replace(line, "127.0.0.1:8080", addr, 1)
		}
		return lines
	})
	b.start(strings.Replace(config, "127.0.0.1:8888", b.gateway, 1), "nginx", "-e", "stderr", "-p", b.dir, "-c", "lb.conf")
	return b
}

// awaitCheck waits until a check of a node or a gateway passes, or until it fails with a text.
func awaitCheck(t *testing.T, n *harness.Node, path, failure string) {
	t.Helper()
	rig.Eventually(t, func() error {
		err := n.Get(t.Context(), path, nil)
		if failure == "" {
			return err
		}
		if err == nil || !strings.Contains(err.Error(), failure) {
			return fmt.Errorf("%s of %s: got %v, want %q", path, n.Name, err, failure)
		}
		return nil
	})
}

// twoGateways starts a node and two gateways, and waits until they are ready.
func twoGateways(t *testing.T, s subnet, u *rig.Upstream, flags ...string) (*rig.Cluster, [2]*harness.Node) {
	c := rig.NewCluster(t, 1, nil)
	c.StartNodes()
	gateways := [2]*harness.Node{{Name: "g1"}, {Name: "g2"}}
	for _, g := range gateways {
		s.place(g)
		awaitCheck(t, c.LaunchGateway(g, u, c.URLs(), flags...), "/readyz", "")
	}
	return c, gateways
}

// chargeOnce sends a new request once. It returns an error unless the service has run it once.
func chargeOnce(u *rig.Upstream, gateway, path string) error {
	if r := rig.Charge(gateway, path); r.Status != http.StatusCreated || u.Count(path) != 1 {
		return fmt.Errorf("%s: %s after %d charges", path, r, u.Count(path))
	}
	return nil
}

// loseNothing sends protected and unprotected requests, without retries, until during returns.
func loseNothing(t *testing.T, u *rig.Upstream, gateway string, during func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan harness.LoadResult, 1)
	go func() {
		done <- harness.RunLoad(ctx, harness.LoadOptions{Callers: 2, Duration: time.Hour}, func(_ context.Context, _, i int) error {
			return chargeOnce(u, gateway, fmt.Sprintf([]string{"/protected-%d", "/unprotected/%d"}[i/2%2], i))
		})
	}()
	rig.Eventually(t, func() error {
		if u.Count("/unprotected/10") == 0 {
			return fmt.Errorf("no requests arrive through %s", gateway)
		}
		return nil
	})
	during()
	cancel()
	if r := <-done; r.Failed() > 0 {
		t.Errorf("%d requests failed, for example %v", r.Failed(), r.LastError)
	}
}

// TestHAProxyWhileNodesStop runs deploy/haproxy.cfg. It stops the leader under load, and then kills another node.
func TestHAProxyWhileNodesStop(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	u, s := rig.NewUpstream(t), newSubnet(t)
	c := rig.StartCluster(t, func(n *harness.Node) {
		s.place(n)
		n.Settings["request_timeout"], n.Env = "3s", []string{"ONCED_SHUTDOWN_DELAY=1h"}
		n.Settings["gateway"] = rig.GatewaySettings(n.Gateway, u.URL, harness.Settings{"match": "POST /{path}"})
	})
	b := s.startHAProxy(t, recipeForNodes(t))
	b.awaitServers("api-ready", "n1", "n2", "n3")
	c.Must(chargeOnce(u, b.gateway, "/before"))

	leader := c.AwaitLeader()
	others := c.Except(leader)
	loseNothing(t, u, b.gateway, func() {
		c.Must(leader.Signal(syscall.SIGTERM))
		for _, backend := range []string{"gateway-ready", "gateway-live", "api-ready", "api-live"} {
			b.awaitServers(backend, others[0].Name, others[1].Name)
		}
		rig.Run(t, "upgrade", "check", others[0].Name, "--nodes", "http://"+others[0].API).Want(t, 1, leader.Name+" is ")
		c.Must(chargeOnce(u, leader.Gateway, "/stopping"))
		c.Must(leader.Stop(harness.StopTimeout)) // The second signal skips the rest of the delay.
		rig.WantExit(t, &leader.Process, 0, "msg=stopped")
	})

	others[0].Kill()
	for _, port := range []string{"gateway", "api"} {
		b.awaitServers(port + "-ready")
		b.awaitServers(port+"-live", others[1].Name)
	}
	if r := rig.Charge(b.gateway, "/before"); r.Header.Get("Idempotency-Replayed") != "true" || u.Count("/before") != 1 {
		t.Errorf("the last node does not replay: %s after %d charges", r, u.Count("/before"))
	}
	c.Must(chargeOnce(u, b.gateway, "/unprotected/after"))
	if r := rig.Charge(b.gateway, "/after"); r.Status != http.StatusServiceUnavailable || r.Code() != "unavailable" || u.Count("/after") != 0 {
		t.Errorf("a new key without a majority: %s after %d charges", r, u.Count("/after"))
	}
	if record, err := c.Client([]string{"http://" + b.api}, 1).Get(t.Context(), onced.GetRequest{ID: rig.ID("/before"), Stale: true}); err != nil || record.State != onced.StateCompleted {
		t.Errorf("a stale read through the API: %s, error %v", record.State, err)
	}
}

// TestHAProxyAvoidsGatewayOfRebuiltNode rebuilds a node without peers, so that its own gateway uses another cluster.
func TestHAProxyAvoidsGatewayOfRebuiltNode(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	u, s := rig.NewUpstream(t), newSubnet(t)
	c := rig.StartCluster(t, func(n *harness.Node) {
		s.place(n)
		n.Settings["gateway"] = rig.GatewaySettings(n.Gateway, u.URL, harness.Settings{"match": "POST /{path}"})
	})
	b := s.startHAProxy(t, recipeForNodes(t))
	c.Must(chargeOnce(u, b.gateway, "/before"))

	rebuilt := c.Except(c.AwaitLeader())[0]
	others := c.Except(rebuilt)
	rebuilt.Kill()
	b.awaitServers("api-live", others[0].Name, others[1].Name)
	c.Must(os.RemoveAll(rebuilt.Data))
	rebuilt.Settings["peers"] = ""
	c.StartNodes(rebuilt)
	b.awaitServers("api-ready", "n1", "n2", "n3")
	b.awaitServers("gateway-ready", others[0].Name, others[1].Name)
	b.awaitServers("gateway-live", others[0].Name, others[1].Name)
	for range 6 {
		if r := rig.Charge(b.gateway, "/before"); r.Status != http.StatusCreated || u.Count("/before") != 1 {
			t.Fatalf("a retry got %s after %d charges", r, u.Count("/before"))
		}
	}
	rig.Eventually(t, func() error {
		if o := rig.Run(t, "status", "--nodes=http://"+rebuilt.API); o.Code != 3 || !strings.Contains(o.Text, rebuilt.Name+" is the only member of cluster") {
			return fmt.Errorf("the rebuilt node says: %s", o.Text)
		}
		return nil
	})
}

// TestHAProxyPrefersReadyGateways runs deploy/haproxy.cfg with a gateway that is live, but cannot reach the cluster.
func TestHAProxyPrefersReadyGateways(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	u, s := rig.NewUpstream(t), newSubnet(t)
	c, _ := twoGateways(t, s, u)
	lonely := &harness.Node{Name: "g3"}
	s.place(lonely)
	c.LaunchGateway(lonely, u, []string{"http://" + rig.FreeAddr(t)})
	b := s.startHAProxy(t, rig.Recipe(t, "deploy/haproxy.cfg"))
	b.awaitServers("gateway-live", "g1", "g2", "g3")
	b.awaitServers("gateway-ready", "g1", "g2")
	for i := range 6 {
		c.Must(chargeOnce(u, b.gateway, fmt.Sprint("/", i)))
	}
}

// TestHAProxyAvoidsGatewayOfOtherCluster runs deploy/haproxy.cfg with a standalone gateway that is ready, but for another cluster.
func TestHAProxyAvoidsGatewayOfOtherCluster(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	u, s := rig.NewUpstream(t), newSubnet(t)
	c, _ := twoGateways(t, s, u)
	other, stray := rig.NewCluster(t, 1, nil), &harness.Node{Name: "g3"}
	other.StartNodes()
	s.place(stray)
	awaitCheck(t, other.LaunchGateway(stray, u, other.URLs()), "/readyz", "")
	b := s.startHAProxy(t, rig.Recipe(t, "deploy/haproxy.cfg"))
	b.awaitServers("gateway-ready", "g1", "g2")
	b.awaitServers("gateway-live", "g1", "g2")
	for range 6 {
		c.Must(chargeOnce(u, b.gateway, "/retried"))
	}
}

// documentedBackend returns the backend of the guide, with only what HAProxy needs to run it.
func documentedBackend(t *testing.T) string {
	_, text, _ := strings.Cut(rig.Recipe(t, "docs/cluster.md"), "```haproxy\n")
	config, _, _ := strings.Cut(text, "```")
	return strings.Replace(config, "backend gateways", "\tmode http\nfrontend in\n\tbind :8080\n\tdefault_backend gateways\nbackend gateways", 1)
}

// TestHAProxyDefaultsWhileGatewayStops uses the defaults of both HAProxy and onced.
func TestHAProxyDefaultsWhileGatewayStops(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	u, s := rig.NewUpstream(t), newSubnet(t)
	c, gateways := twoGateways(t, s, u)
	b := s.startHAProxy(t, documentedBackend(t))
	b.awaitServers("gateways", "a", "b")
	loseNothing(t, u, b.gateway, func() {
		c.Must(gateways[0].Stop(harness.StopTimeout))
		rig.WantExit(t, &gateways[0].Process, 0, "msg=stopped")
		b.awaitServers("gateways", "b")
	})
}

// TestNginxWhileGatewaysRestart restarts one gateway right after the other.
func TestNginxWhileGatewaysRestart(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "nginx")
	u := rig.NewUpstream(t)
	c, gateways := twoGateways(t, newSubnet(t), u)
	b := startNginx(t, gateways[0].Gateway, gateways[1].Gateway)
	charges := 0
	chargeSome := func() {
		for range 4 {
			charges++
			c.Must(chargeOnce(u, b.gateway, fmt.Sprint("/", charges)))
		}
	}
	for _, g := range gateways {
		chargeSome()
		c.Must(g.Stop(harness.StopTimeout))
		chargeSome()
		c.RestartGateway(g)
	}
}

// TestRecipesDeliverOnce lets servers fail after they have received a POST, on connections that are reused.
func TestRecipesDeliverOnce(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T, subnet, []string) []string{
		"haproxy.cfg": func(t *testing.T, s subnet, _ []string) []string {
			testenv.Programs(t, "haproxy")
			b := s.startHAProxy(t, rig.Recipe(t, "deploy/haproxy.cfg"))
			return []string{b.gateway, b.api}
		},
		"cluster.md": func(t *testing.T, s subnet, _ []string) []string {
			testenv.Programs(t, "haproxy")
			return []string{s.startHAProxy(t, documentedBackend(t)).gateway}
		},
		"nginx.conf": func(t *testing.T, _ subnet, gateways []string) []string {
			testenv.Programs(t, "nginx")
			return []string{startNginx(t, gateways...).gateway}
		},
	} {
		t.Run(name, func(t *testing.T) {
			u, s := rig.NewUpstream(t), newSubnet(t)
			var gateways []string
			for _, name := range []string{"n1", "n2", "n3"} {
				n := &harness.Node{Name: name}
				s.place(n)
				gateways = append(gateways, n.Gateway)
				serveAndFail(t, n.Gateway, u)
				serveAndFail(t, n.API, u)
			}
			fronts := start(t, s, gateways)
			for i, front := range fronts {
				for _, failure := range []string{"disconnect", "unavailable"} {
					for j := range 3 {
						if err := chargeOnce(u, front, fmt.Sprintf("/%d/before-%s/%d", i, failure, j)); err != nil {
							t.Fatal(err)
						}
					}
					path := fmt.Sprintf("/%d/%s", i, failure)
					if r := rig.Charge(front, path); r.Status == http.StatusCreated || u.Count(path) != 1 {
						t.Errorf("%s: %s after %d deliveries", path, r, u.Count(path))
					}
				}
			}
			leave(t, u, http.DefaultClient, "http://"+fronts[0])
		})
	}
}

// leave verifies that a gateway learns when its client has left, so that it can drop a delayed request.
func leave(t *testing.T, u *rig.Upstream, client *http.Client, url string) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r, _ := http.NewRequestWithContext(ctx, http.MethodPost, url+"/left", strings.NewReader("{}"))
	go func() {
		if response, err := client.Do(r); err == nil {
			response.Body.Close()
		}
	}()
	for _, event := range []string{"the request", "the end of its connection"} {
		select {
		case <-u.Slow:
			cancel()
		case <-time.After(20 * time.Second):
			t.Fatalf("the gateway has not seen %s", event)
		}
	}
}

// serveAndFail passes health checks, and delivers other requests to u. It then fails if their paths ask for it.
func serveAndFail(t *testing.T, addr string, u *rig.Upstream) {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			return
		}
		u.ServeHTTP(httptest.NewRecorder(), r)
		switch filepath.Base(r.URL.Path) {
		case "disconnect":
			panic(http.ErrAbortHandler)
		case "unavailable":
			w.WriteHeader(http.StatusServiceUnavailable)
		case "left":
			u.Slow <- "arrived"
			<-r.Context().Done()
			u.Slow <- "left"
		default:
			w.WriteHeader(http.StatusCreated)
		}
	})}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
}

// TestShutdownDelay checks what a process does during the delay, and that it has none without a load balancer.
func TestShutdownDelay(t *testing.T) {
	t.Parallel()
	u := rig.NewUpstream(t)
	c, gateways := twoGateways(t, newSubnet(t), u, "--shutdown-delay=1h")
	g := gateways[0]
	c.Must(g.Signal(syscall.SIGTERM))
	awaitCheck(t, g, "/healthz", "this process is stopping")
	awaitCheck(t, g, "/readyz", "this process is stopping")
	for _, url := range []string{"http://" + g.Gateway + "/unprotected", "http://" + g.API + "/healthz"} {
		response, err := rig.GatewayClient.Get(url)
		c.Must(err)
		if response.Body.Close(); !response.Close {
			t.Errorf("%s keeps the connection open", url)
		}
	}
	c.Must(chargeOnce(u, g.Gateway, "/during"))
	c.Must(g.Signal(syscall.SIGINT))
	rig.WantExit(t, &g.Process, 0, "msg=stopped")

	node := c.Nodes[0]
	for range 3 {
		c.StartNodes(node)
		rig.Run(t, "status", "--ready", "--nodes", c.URLs()[0]).Want(t, 0)
	}
	c.Must(node.Stop(harness.StopTimeout))
	if log := node.LogTail(100); strings.Contains(log, "shutdown_delay") {
		t.Errorf("the node has waited without a load balancer:\n%s", log)
	}
}
