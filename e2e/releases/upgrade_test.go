//go:build e2e && long && linux

package releases

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

const (
	ordersPerStep = 500 // between two steps of the upgrade
	extraEvery    = 10  // orders for each one with pays, for each named operation, and for each card
	customers     = 16  // who order at the same time
)

// oldestPeer is the oldest release whose nodes can run beside those of the working tree.
const oldestPeer = withSetup

// TestRollingUpgrade upgrades two nodes of a cluster of each release since 1.3.0, takes them back, and upgrades all three. If
// that raises the feature level, a downgrade must be refused. The gateway follows. The release's gateway and its clients for Go,
// Node.js, and Python take orders all the time. Every order must be charged once, and no request may fail even once.
//
// The nodes encrypt their data, and the gateway guards each order against a second key. The load also has orders with pays and
// unfinished named operations. New gateways and clients then join the old ones, so that the duplicates of an order reach both.
//
// In the end, the clocks of the nodes advance by two days. Old and new gateways and clients must then refuse every order, and
// run the declines again.
func TestRollingUpgrade(t *testing.T) {
	requireScriptServices(t)
	for _, r := range released[slices.Index(released, oldestPeer):] {
		t.Run(string(r), func(t *testing.T) { upgrade(t, r) })
	}
}

// TestUpgradeWithDowntime first tries to upgrade one node of each older release, which must be refused and do no harm. It then
// stops all nodes, and starts two of them on their data. The release's gateway stays.
func TestUpgradeWithDowntime(t *testing.T) {
	for _, r := range released[1:slices.Index(released, oldestPeer)] { // The first release needs a migration.
		t.Run(string(r), func(t *testing.T) { upgradeWithDowntime(t, r) })
	}
}

func upgradeWithDowntime(t *testing.T, r release) {
	old, next := r.build(t, r.source(t)).onced, current(t).onced
	cluster := startOldCluster(t, r, old)
	m := newMarket(t, r, strings.Join(cluster.URLs(), ","))
	m.mayFail = true
	_, addr := m.startGateway(old)
	m.add("gateway", addr)
	takeOrders := func(state string) {
		t.Helper()
		defer m.open()()
		m.step(state)
	}
	takeOrders("all nodes run " + string(r))

	const refusal = "a release before 1.3.0"
	n := cluster.Nodes[0]
	_, err := run(".", next, "upgrade", "check", n.Name, "--nodes", m.nodes)
	if err == nil || !strings.Contains(err.Error(), refusal) {
		t.Fatalf("the check has the error %v, want one with %q", err, refusal)
	}
	wantRefusedStart(t, n, next, refusal)
	startWith(t, cluster, old, n)
	takeOrders("the refused node has gone back")

	must(t, cluster.Stop())
	startWith(t, cluster, next, cluster.Nodes[:2]...)
	takeOrders("two nodes are upgraded, and one is down")
	startWith(t, cluster, next, cluster.Nodes[2])
	m.replayAll()
	wantEqualTables(t, cluster)
}

// wantRefusedStart restarts a node with a binary that must exit with a refusal.
func wantRefusedStart(t *testing.T, n *harness.Node, binary, refusal string) {
	t.Helper()
	must(t, n.Stop(harness.StopTimeout))
	n.Binary = binary
	must(t, n.Start())
	eventually(t, func() error {
		if n.Running() {
			return fmt.Errorf("%s is still running, and should fail with %q", n.Name, refusal)
		}
		return nil
	})
	if log := n.LogTail(5); !strings.Contains(log, refusal) {
		t.Fatalf("%s has stopped without %q:\n%s", n.Name, refusal, log)
	}
}

// waitForLevel waits until all nodes report a feature level.
func waitForLevel(t *testing.T, cluster *harness.Cluster, level uint32) {
	t.Helper()
	for _, n := range cluster.Nodes {
		eventually(t, func() error {
			status, err := n.Status(t.Context())
			if err == nil && status.FeatureLevel != level {
				return fmt.Errorf("%s has the feature level %d, want %d", n.Name, status.FeatureLevel, level)
			}
			return err
		})
	}
}

// leaderFirst returns the nodes in the order in which nodes of both releases can lead a mixed cluster.
func leaderFirst(t *testing.T, cluster *harness.Cluster) []*harness.Node {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	leader, err := cluster.WaitLeader(ctx)
	must(t, err)
	return append([]*harness.Node{leader}, cluster.Except(leader)...)
}

// startOldCluster starts three nodes with the binary of a release. They encrypt their data if the release can.
func startOldCluster(t *testing.T, r release, binary string) *harness.Cluster {
	keys := filepath.Join(t.TempDir(), keyFile)
	write(t, keys, encryptionKey)
	cluster, err := harness.NewCluster(harness.ClusterOptions{Dir: t.TempDir(), Count: 3, Configure: func(n *harness.Node) {
		if r.since(level8) {
			n.Settings = harness.Settings{"encryption_key_file": keys}
		}
	}})
	must(t, err)
	t.Cleanup(func() { cluster.Kill() })
	startWith(t, cluster, binary, cluster.Nodes...)
	return cluster
}

// startWith starts stopped nodes with a binary, and waits until they are ready.
func startWith(t *testing.T, cluster *harness.Cluster, binary string, list ...*harness.Node) {
	t.Helper()
	for _, n := range list {
		n.Binary = binary
		must(t, n.Start())
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	must(t, cluster.WaitReady(ctx, list...))
}

func wantEqualTables(t *testing.T, cluster *harness.Cluster) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	sums, err := cluster.WaitChecksums(ctx)
	must(t, err)
	if len(slices.Compact(sums)) > 1 {
		t.Fatalf("the tables of the nodes differ: %v", sums)
	}
	for _, n := range cluster.Nodes { // The leaders of all releases log this.
		if log, err := os.ReadFile(n.Log); err != nil || strings.Contains(string(log), "tables differ") {
			t.Errorf("%s has reported tables that differ, or has no log: %v", n.Name, err)
		}
	}
}

func upgrade(t *testing.T, r release) {
	source := r.source(t)
	old, next := r.build(t, source).onced, current(t).onced
	cluster := startOldCluster(t, r, old)

	m := newMarket(t, r, strings.Join(cluster.URLs(), ","))
	oldGateway, addr := m.startGateway(old)
	gateway := m.add("gateway", addr)
	must(t, os.CopyFS(filepath.Join(source, "e2e/service"), os.DirFS("../frameworks/services/go")))
	m.addService("Go", source, goBuild(t, source, "./e2e/service"))
	m.addScriptServices(source)
	cardPayments := newCardLoad(m, gateway)
	m.extras = []extraLoad{newPaysLoad(m, gateway), newStepsLoad(m, source), cardPayments}
	m.phase.Store("before")
	stop := m.open()
	defer stop()
	m.step("all nodes run " + string(r))
	m.phase.Store("during")
	before, err := cluster.Nodes[0].Status(t.Context())
	must(t, err)

	check := func(n *harness.Node) {
		_, err := run(".", next, "upgrade", "check", n.Name, "--nodes", m.nodes, "--wait", timeout.String())
		must(t, err)
	}
	install := func(binary, done string, except *harness.Node) {
		for _, n := range leaderFirst(t, cluster) {
			if n == except {
				continue
			}
			check(n)
			must(t, n.Stop(harness.StopTimeout))
			m.step(n.Name + " is stopped")
			startWith(t, cluster, binary, n)
			m.step(n.Name + " is " + done)
		}
	}
	staysOld := leaderFirst(t, cluster)[2] // It keeps the feature level from rising.
	install(next, "upgraded", staysOld)
	waitForLevel(t, cluster, before.FeatureLevel)
	install(old, "downgraded", staysOld)
	install(next, "upgraded for good", nil)
	waitForLevel(t, cluster, fsm.Version)
	if before.FeatureLevel < fsm.Version {
		check(staysOld)
		wantRefusedStart(t, staysOld, old, "cannot downgrade")
		startWith(t, cluster, next, staysOld)
		m.step("the downgrade of " + staysOld.Name + " was refused")
	}
	_, err = run(".", next, "compare", "--nodes", m.nodes) // under load
	must(t, err)
	_, addr = m.startGateway(next)
	root, err := filepath.Abs("../..")
	must(t, err)
	m.add("gateway", addr)
	m.addService("Go", root, goBuild(t, root, "./e2e/frameworks/services/go"))
	m.addScriptServices(root)
	m.step("old and new gateways and clients take turns")
	gateway.moveTo(addr)
	must(t, oldGateway.Stop(harness.StopTimeout))
	m.phase.Store("after")
	m.step("the gateway is upgraded")
	wantNamedRun(t, cluster.Nodes)

	stop()
	for _, extra := range m.extras {
		extra.finish()
	}
	m.replayAll()
	wantEqualTables(t, cluster)

	m.passTime(cluster, 48*time.Hour)
	_, addr = m.startGateway(old)
	m.add("gateway", addr)
	cardPayments.retryLate(addr)
	m.retryAllLate()
	m.logCounts()
	wantEqualTables(t, cluster)
}

// market is a payment provider that counts its charges, and the shops that use it.
type market struct {
	*testing.T
	release  release        // of the shops
	nodes    string         // the URLs of the cluster
	provider string         // the URL
	mux      *http.ServeMux // of the provider
	shops    []*shop
	extras   []extraLoad
	mayFail  bool // a request that fails is repeated

	begun, served atomic.Int64 // orders
	phase         atomic.Value // "before", "during", or "after" the upgrade
	phases        sync.Map     // in which the orders were served, by number

	mu      sync.Mutex
	charges map[string][]string // the IDs for each key
	counts  map[string]int      // of events
}

// extraLoad is work that begins beside the orders, and is finished and checked after the upgrade.
type extraLoad interface {
	begin(n int)
	finish()
}

// shop is a protected service.
type shop struct {
	name  string
	mu    sync.RWMutex // Each request in flight holds a read lock.
	addrs []string     // of its instances, which take turns
	turn  atomic.Uint64
}

// moveTo drains the shop's instances, as a load balancer does, and sends further requests to a new one.
func (s *shop) moveTo(addr string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addrs = []string{addr}
}

const failedRequests = "requests that failed"

func newMarket(t *testing.T, r release, nodes string) *market {
	mux := http.NewServeMux()
	m := &market{T: t, release: r, nodes: nodes, mux: mux, charges: map[string][]string{}, counts: map[string]int{failedRequests: 0}}
	mux.HandleFunc("POST /charge", func(w http.ResponseWriter, r *http.Request) { // for the services of the frameworks
		_, _ = io.WriteString(w, m.record(r.URL.Query().Get("key")))
	})
	mux.HandleFunc("POST /json", func(w http.ResponseWriter, r *http.Request) { // for the gateway
		w.WriteHeader(http.StatusCreated)
		fmt.Fprintf(w, `{"charge":%q}`, m.record(r.Header.Get("Idempotency-Key")))
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	m.provider = server.URL
	return m
}

// record adds a charge or another effect to the provider's ledger, and returns its ID.
func (m *market) record(key string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	id := "ch_" + rand.Text()
	m.charges[key] = append(m.charges[key], id)
	return id
}

func (m *market) recorded(key string) []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.charges[key])
}

func (m *market) count(event string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counts[event]++
}

func (m *market) logCounts() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, event := range slices.Sorted(maps.Keys(m.counts)) {
		m.Logf("counted %s: %6d %s", m.release, m.counts[event], event)
	}
}

// add adds an instance to the shop of this name. It can create that shop only before the market opens.
func (m *market) add(name, addr string) *shop {
	for _, s := range m.shops {
		if s.name == name {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.addrs = append(s.addrs, addr)
			return s
		}
	}
	s := &shop{name: name, addrs: []string{addr}}
	m.shops = append(m.shops, s)
	return s
}

// startGateway starts a gateway in front of the provider.
func (m *market) startGateway(onced string) (p *harness.Process, addr string) {
	dir, addr, health := m.TempDir(), freeAddr(m.T), freeAddr(m.T)
	write(m.T, filepath.Join(dir, "secret"), jwtSecret)
	route := "match: POST /json"
	if m.release.since(level8) {
		route += ", labels: {order: 'header:X-Order'}, once_per: {label: order, across_accounts: true}"
	}
	routes := "{" + route + "}"
	if m.release.since(level10) {
		routes += ", " + paysRoute + ", " + cardRoute
	}
	account := "account: authorization"
	if !m.release.since(level10) {
		account = "tenant: authorization"
	}
	write(m.T, filepath.Join(dir, "config"), "gateway: {upstream: '"+m.provider+"', "+account+", routes: ["+routes+"]}")
	p = spawn(m.T, onced, "gateway", "--config", filepath.Join(dir, "config"), "--gateway-secret-file", filepath.Join(dir, "secret"),
		"--nodes", m.nodes, "--gateway-addr", addr, "--http-addr", health)
	awaitReady(m.T, p, health, "/readyz")
	return p, addr
}

// addService starts a service of e2e/frameworks with the clients in source.
func (m *market) addService(name, source string, args ...string) {
	_, addr := m.startService(source, args...)
	m.add(name, addr)
}

func (m *market) startService(source string, args ...string) (*harness.Process, string) {
	addr := freeAddr(m.T)
	_, port, _ := strings.Cut(addr, ":")
	env := []string{
		"PORT=" + port, "ONCED_NODES=" + m.nodes, "CLIENTS=" + filepath.Join(source, "clients"),
		"PROVIDER=" + m.provider, "JWT_SECRET=" + jwtSecret, "LEASE=30", "PYTHONPATH=" + filepath.Join(source, "clients/python"),
		"NODE_PATH=" + os.Getenv("ONCED_NODE_MODULES"), "PYTHONDONTWRITEBYTECODE=1", "no_proxy=127.0.0.1",
	}
	if !m.release.since(level8) {
		env = append(env, "OLD_CLIENT=1")
	}
	p := start(m.T, &harness.Process{Args: args, Env: env})
	awaitReady(m.T, p, addr, "/ready")
	return p, addr
}

// requireScriptServices skips the test unless everything that the services of addScriptServices import is installed.
func requireScriptServices(t *testing.T) {
	t.Helper()
	testenv.NodeModules(t, "compression", "express", "express-jwt", "http-errors", "multer", "stripe")
	testenv.Python(t, "fastapi", "jwt", "pydantic", "python_multipart", "stripe", "uvicorn")
}

// addScriptServices starts a service for the Node.js client in source, and one for the Python client.
func (m *market) addScriptServices(source string) {
	m.addService("Node.js", source, "node", "../frameworks/services/node/express.cjs", "express")
	m.addService("Python", source, "python3", "../frameworks/services/python/fastapi_service.py")
}

// open sends orders until stop is called. Each is sent twice at the same time, and then once more.
func (m *market) open() (stop func()) {
	var closed atomic.Bool
	var ordering sync.WaitGroup
	for range customers {
		ordering.Go(func() {
			for !closed.Load() && !m.Failed() {
				order := m.begun.Add(1)
				var duplicate sync.WaitGroup
				duplicate.Go(func() { m.pay(order) })
				m.pay(order)
				duplicate.Wait()
				m.pay(order)
				m.payWithNewKey(order)
				if order%extraEvery == 0 {
					for _, extra := range m.extras {
						extra.begin(int(order / extraEvery))
					}
				}
				m.phases.Store(order, m.phase.Load())
				m.served.Add(1)
			}
		})
	}
	return func() {
		closed.Store(true)
		ordering.Wait()
	}
}

// payment returns the request that pays an order. The shops take turns.
func (m *market) payment(order int64) (s *shop, key string, r request) {
	s = m.shops[int(order)%len(m.shops)]
	key = fmt.Sprint(s.name, "-", order)
	return s, key, customerRequest("POST /json", key)
}

func customerRequest(line, key string) request {
	return charge("").at(line).with("Host: localhost", "Idempotency-Key: "+key,
		"Authorization: Bearer "+signed(`"sub":"ann"`), "X-Account: ann", "X-Order: "+key)
}

// pay repeats the payment of an order until it has the receipt, which must name the only charge.
func (m *market) pay(order int64) response {
	s, key, r := m.payment(order)
	got, err := m.persist(s, r)
	var receipt struct{ Charge string }
	err = errors.Join(err, json.Unmarshal(got.Body, &receipt))
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil || got.Status != http.StatusCreated || !slices.Equal(m.charges[key], []string{receipt.Charge}) {
		m.Errorf("%s has the charges %v, and got %s (error: %v)", key, m.charges[key], got, err)
	}
	return got
}

// payWithNewKey verifies that the gateway's guard, if it has one, refuses a second payment of a paid order.
func (m *market) payWithNewKey(order int64) {
	if s, key, r := m.payment(order); s.name == "gateway" && m.release.since(level8) {
		if got, err := m.persist(s, r.with("Idempotency-Key: new-"+key)); err != nil || got.code() != "guard_already_done" {
			m.Errorf("a new key for %s got %s (error: %v)", key, got, err)
		}
	}
}

// send sends a request once.
func (m *market) send(s *shop, r request) (response, error) {
	m.count("requests")
	s.mu.RLock()
	defer s.mu.RUnlock()
	instance := s.turn.Add(1) % uint64(len(s.addrs))
	if instance > 0 {
		m.count("requests to a new instance beside an old one: " + s.name)
	}
	return r.send(s.addrs[instance])
}

// persist repeats a request until it has a final response. After a failure, that needs mayFail.
func (m *market) persist(s *shop, r request) (got response, err error) {
	ctx, cancel := context.WithTimeout(m.Context(), timeout)
	defer cancel()
	err = harness.Poll(ctx, func() (err error) {
		got, err = m.send(s, r)
		switch got.code() {
		case "request_in_progress":
			m.count("requests that had to wait for their duplicate")
			return errors.New(got.String())
		case "unavailable", "outcome_unknown":
			err = errors.New(got.String())
		}
		if err != nil {
			m.count(failedRequests)
			if !m.mayFail {
				return harness.Permanent(err)
			}
		}
		return err
	})
	return got, err
}

// step waits until more orders are complete, and logs the progress.
func (m *market) step(state string) {
	m.Helper()
	goal := m.served.Load() + ordersPerStep
	must(m.T, harness.Poll(m.Context(), func() error { // pay fails the test if an order makes no progress.
		if !m.Failed() && m.served.Load() < goal {
			return errors.New("waiting for orders")
		}
		return nil
	}))
	if m.Logf("%s; %d orders so far", state, m.served.Load()); m.Failed() {
		m.FailNow()
	}
}

// replayAll repeats every order.
func (m *market) replayAll() {
	var next atomic.Int64
	var repeating sync.WaitGroup
	for range customers {
		repeating.Go(func() {
			for order := next.Add(1); order <= m.begun.Load() && !m.Failed(); order = next.Add(1) {
				if got := m.pay(order); !got.replayed() {
					m.Errorf("order %d is not replayed: %s", order, got)
				}
				m.payWithNewKey(order)
				m.count("orders that were charged once and replayed")
			}
		})
	}
	repeating.Wait()
}
