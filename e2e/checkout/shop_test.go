//go:build e2e && linux

package checkout

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/postgres"
	"github.com/onced/onced/lab/testenv"
)

const checkoutScope = "checkout"

// countedStock follows schema.sql. It lets a second execution add a second row, and remembers the rows that are deleted.
const countedStock = `
	DROP INDEX holds_key, orders_key;
	CREATE INDEX ON orders (key);
	CREATE INDEX ON holds (key);
	CREATE TABLE all_holds (LIKE holds);
	CREATE FUNCTION remember() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO all_holds SELECT NEW.*; RETURN NEW; END';
	CREATE TRIGGER remember AFTER INSERT ON holds FOR EACH ROW EXECUTE FUNCTION remember();`

// slowStock lets an insert commit after a kill.
const slowStock = `
	CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(random() * 0.06); RETURN NEW; END';
	CREATE TRIGGER delay BEFORE INSERT ON holds FOR EACH ROW EXECUTE FUNCTION delay();
	CREATE TRIGGER delay BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION delay()`

// checkoutServices returns the command of each service in examples/checkout, given the result of copyExample.
var checkoutServices = map[string]func(t *testing.T, example string) []string{
	"node": func(_ *testing.T, example string) []string {
		return []string{"node", filepath.Join(example, "server.js")}
	},
	"python": func(t *testing.T, example string) []string {
		testenv.Python(t, "fastapi", "httpx2", "psycopg_pool", "uvicorn")
		return []string{"python3", "-m", "uvicorn", "--app-dir", example, "--no-access-log", "service:app"}
	},
	"go": func(t *testing.T, example string) []string {
		program := filepath.Join(example, "go", "checkout")
		if out, err := exec.Command("go", "build", "-C", filepath.Dir(program), "-o", program).CombinedOutput(); err != nil {
			t.Fatalf("building the example: %v\n%s", err, out)
		}
		return []string{program}
	},
}

// shopSettings configure a checkoutShop.
type shopSettings struct {
	lease, timeout time.Duration // in whole seconds
	seed           uint64
	fast           bool // the database and the provider get no random delays
}

// checkoutShop is two instances of a service with their own cluster, database, and provider.
type checkoutShop struct {
	*rig.Cluster
	*pointWatcher
	shopSettings
	language  string
	random    *rand.Rand // only for the goroutine of the test
	database  string     // URL
	link      *providerLink
	instances []*shopInstance
	browser   *http.Client

	serial    int              // of the next order
	orders    []*checkoutOrder // of the current subtest
	customers sync.WaitGroup
}

// shopInstance is a process of the service, or the provider.
type shopInstance struct {
	*harness.Process
	addr string
}

// checkoutOrder is the body of a checkout. Its ID is also its key.
type checkoutOrder struct {
	ID     string `json:"id"`
	Item   string `json:"item"`
	Card   string `json:"card"`
	Amount int    `json:"amount"`

	instance *shopInstance    // that receives the requests
	retries  bool             // the customer follows the advice in the responses, instead of sending one request
	results  []checkoutResult // one for each time that the customer has clicked
	record   onced.Record     // once the checkout has ended
}

type checkoutResult struct {
	status int        // 0 without a response
	Hold   int        `json:"hold"`
	Charge string     `json:"charge"`
	Code   onced.Code `json:"code"`
}

// startShopDatabase returns the URL of a PostgreSQL server, without the name of a database.
func startShopDatabase(t *testing.T) string {
	testenv.NodeModules(t, "express", "pg")
	return "postgres://shop@" + postgres.Start(t, nil) + "/"
}

// inEachLanguage runs a test with a shop for each service. They mostly wait, so -parallel does not limit them.
func inEachLanguage(t *testing.T, server string, settings shopSettings, test func(*checkoutShop)) {
	var languages sync.WaitGroup
	for language := range checkoutServices {
		languages.Go(func() {
			t.Run(language, func(t *testing.T) { test(startCheckoutShop(t, server, language, settings)) })
		})
	}
	languages.Wait()
}

func startCheckoutShop(t *testing.T, server, language string, settings shopSettings) *checkoutShop {
	name := fmt.Sprint(language, settings.seed)
	s := &checkoutShop{Cluster: rig.NewCluster(t, 3, nil), pointWatcher: newPointWatcher(), shopSettings: settings,
		random: rand.New(rand.NewPCG(settings.seed, 0)), language: language, database: server + name}
	s.Must(os.Symlink(testenv.NodeModules(t), filepath.Join(s.Dir, "node_modules")))
	example := s.copyExample(rig.Root, "example")
	args := checkoutServices[language](t, example)

	schema := rig.Recipe(t, "examples/checkout/schema.sql") + countedStock
	if !s.fast {
		schema += slowStock
	}
	_, err := rig.Psql(server+"postgres", "CREATE DATABASE "+name)
	s.Must(err)
	_, err = rig.Psql(s.database, schema)
	s.Must(err)
	provider := s.newInstance("provider", []string{"node", filepath.Join(example, "provider.js")})
	provider.Env = []string{"PROVIDER=http://" + provider.addr}
	s.revive(provider)
	s.link = newProviderLink(t, "http://"+provider.addr, settings, s.pointWatcher)
	s.StartNodes()

	s.addService(args)
	s.addService(args)

	// Like a load balancer, the transport holds a request while the service restarts. It uses each connection once, because it
	// would repeat a request with an Idempotency-Key if a reused connection broke.
	dial := func(ctx context.Context, network, addr string) (conn net.Conn, err error) {
		err = harness.Poll(ctx, func() (err error) {
			conn, err = net.Dial(network, addr)
			return err
		})
		return conn, err
	}
	s.browser = &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}, Timeout: 2 * rig.Timeout}
	t.Cleanup(s.customers.Wait)
	return s
}

// addService adds an instance of the service without starting it.
func (s *checkoutShop) addService(args []string) {
	instance := s.newInstance(fmt.Sprint("service-", len(s.instances)+1), args)
	var urls []string
	for _, n := range s.Nodes {
		urls = append(urls, s.connect(s.T, instance, n.API))
	}
	_, port, _ := strings.Cut(instance.addr, ":")
	instance.Env = []string{"PORT=" + port, "UVICORN_PORT=" + port, "DATABASE_URL=" + s.database, "PROVIDER=" + s.link.URL,
		"ONCED_NODES=" + strings.Join(urls, ","), fmt.Sprint("LEASE=", s.lease.Seconds()), fmt.Sprint("TIMEOUT=", s.timeout.Seconds()),
		"no_proxy=127.0.0.1"}
	s.instances = append(s.instances, instance)
}

// copyExample copies examples/checkout from a source tree, and gives it the clients of that tree. It returns the copy's path.
func (s *checkoutShop) copyExample(source, name string) string {
	source, err := filepath.Abs(source)
	s.Must(err)
	example := filepath.Join(s.Dir, name, "examples", "checkout") // Node.js looks for packages above the real path of a file.
	s.Must(os.CopyFS(example, os.DirFS(filepath.Join(source, "examples", "checkout"))))
	s.Must(os.RemoveAll(filepath.Join(example, "node_modules")))
	s.Must(os.Mkdir(filepath.Join(example, "node_modules"), 0o700))
	for link, target := range map[string]string{
		"node_modules/onced": "clients/node",
		"onced.py":           "clients/python/onced.py",
		"../../clients":      "clients", // The example of 1.0.0 imports the file.
	} {
		s.Must(os.Symlink(filepath.Join(source, target), filepath.Join(example, link)))
	}
	s.edit(filepath.Join(example, "go", "go.mod"), "../../..", strconv.Quote(source))
	return example
}

// edit replaces a text that must occur exactly once in a file.
func (s *checkoutShop) edit(file, from, to string) {
	text, err := os.ReadFile(file)
	s.Must(err)
	if n := strings.Count(string(text), from); n != 1 {
		s.T.Fatalf("%s contains %q %d times, want once", file, from, n)
	}
	s.Must(os.WriteFile(file, []byte(strings.Replace(string(text), from, to, 1)), 0o600))
}

// newInstance prepares a process without starting it.
func (s *checkoutShop) newInstance(name string, args []string) *shopInstance {
	p := &harness.Process{Args: args, Log: filepath.Join(s.Dir, name+".log")}
	s.T.Cleanup(func() {
		p.Kill()
		if warning := testenv.MiddlewareWarning(p.LogTail(1 << 20)); warning != "" {
			s.T.Errorf("%s has a warning: %s", p.Log, warning)
		}
		if s.T.Failed() {
			s.T.Logf("%s ends with:\n%s", p.Log, p.LogTail(15))
		}
	})
	return &shopInstance{p, "127.0.0.1:" + rig.FreePort(s.T)}
}

// revive starts the instances that are not running, and waits until they listen. Only a signal may have ended them.
func (s *checkoutShop) revive(instances ...*shopInstance) {
	for _, p := range instances {
		if p.Running() {
			continue
		}
		if p.ExitCode() != -1 {
			s.T.Fatalf("the service has ended by itself: %v", p.Err())
		}
		s.Must(p.Start())
	}
	for _, p := range instances {
		rig.Eventually(s.T, func() error {
			conn, err := net.Dial("tcp", p.addr)
			switch {
			case err == nil:
				return conn.Close()
			case !p.Running():
				return harness.Permanent(p.Err())
			}
			return err
		})
	}
}

// run runs a subtest with both instances and without orders. A failure ends the test, because it can leave the shop in any state.
func (s *checkoutShop) run(name string, test func(*checkoutShop)) {
	parent := s.T
	defer func() { s.T = parent }()
	if !parent.Run(name, func(t *testing.T) {
		t.Cleanup(s.customers.Wait)
		defer s.watch(nil)
		s.T, s.orders = t, nil
		s.revive(s.instances...)
		test(s)
	}) {
		parent.FailNow()
	}
}

// await returns the instance that has run into a trap.
func (s *checkoutShop) await(trap <-chan *shopInstance) *shopInstance {
	s.T.Helper()
	select {
	case instance := <-trap:
		return instance
	case <-time.After(rig.Timeout):
		s.T.Fatalf("no checkout has reached the point in %s", rig.Timeout)
		return nil
	}
}

// newOrder adds an order whose customer sends one request to the first instance.
func (s *checkoutShop) newOrder() *checkoutOrder {
	order := &checkoutOrder{ID: fmt.Sprint("order-", s.serial), Item: "tea", Card: "visa", Amount: 100 + s.serial,
		instance: s.instances[0], results: make([]checkoutResult, 1)}
	s.serial, s.orders = s.serial+1, append(s.orders, order)
	return order
}

func (o *checkoutOrder) id() onced.ID {
	return onced.ID{Tenant: "alice", Scope: checkoutScope, Key: onced.Key(o.ID)}
}

// buy fills in the results of an order in the background.
func (s *checkoutShop) buy(order *checkoutOrder) {
	t := s.T
	for i := range order.results {
		s.customers.Go(func() {
			if err := s.send(t.Context(), order, order.ID, &order.results[i]); err != nil && t.Context().Err() == nil {
				t.Errorf("%s: %v", order.ID, err)
			}
		})
	}
}

// send sends a checkout. If its customer retries, it repeats it for as long as the responses advise that.
func (s *checkoutShop) send(ctx context.Context, order *checkoutOrder, key string, result *checkoutResult) error {
	body, err := json.Marshal(order)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+order.instance.addr+"/checkout", bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header = http.Header{"Authorization": {"Bearer alice-token"}, "Content-Type": {"application/json"}}
	var response *http.Response
	if order.retries {
		if response, err = client.Send(s.browser, request, key); err != nil {
			return fmt.Errorf("the advice is %s: %w", onced.AsProblem(err).Advice(), err)
		}
	} else {
		request.Header.Set("Idempotency-Key", key)
		if response, err = s.browser.Do(request); err != nil {
			return nil // The customer leaves.
		}
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return nil // Likewise. After client.Send, the body is in memory.
	}
	if result.status = response.StatusCode; json.Unmarshal(text, result) != nil {
		return fmt.Errorf("%s: %s", response.Status, text)
	}
	return nil
}
