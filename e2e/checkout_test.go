//go:build linux

package e2e

import (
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
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/load"
	"github.com/onced/onced/lab/nodes"
	"github.com/onced/onced/lab/postgres"
	"github.com/onced/onced/lab/seeds"
	"github.com/onced/onced/lab/testenv"
)

const (
	checkoutWave = 20  // new checkouts for each kill of the service
	checkoutOpen = 100 // the next wave waits while more checkouts are open
)

// checkoutTimeout is the time within which a step of the examples takes effect.
var checkoutTimeout = time.Duration(rounds(3, 5)) * time.Second

// slowStock follows schema.sql. It lets a second execution add a second row, and an insert commit after a kill.
const slowStock = `
	DROP INDEX holds_key;
	CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(random() * 0.06); RETURN NEW; END';
	CREATE TRIGGER delay BEFORE INSERT ON holds FOR EACH ROW EXECUTE FUNCTION delay()`

// checkoutServices returns the command of each service in examples/checkout, given a copy of that directory.
var checkoutServices = map[string]func(t *testing.T, example string) []string{
	"node": func(_ *testing.T, example string) []string {
		return []string{"node", filepath.Join(example, "server.js")}
	},
	"python": func(t *testing.T, example string) []string {
		testenv.Python(t, "fastapi", "httpx2", "psycopg_pool", "uvicorn")
		if err := os.WriteFile(filepath.Join(example, "onced.py"), []byte(recipe(t, "clients/python/onced.py")), 0o600); err != nil {
			t.Fatal(err)
		}
		return []string{"python3", "-m", "uvicorn", "--app-dir", example, "--no-access-log", "service:app"}
	},
	"go": func(t *testing.T, example string) []string {
		program := filepath.Join(example, "go", "checkout")
		if out, err := exec.Command("go", "build", "-C", "../examples/checkout/go", "-o", program).CombinedOutput(); err != nil {
			t.Fatalf("building the example: %v\n%s", err, out)
		}
		return []string{program}
	},
}

// TestCheckout sends checkouts to the services in examples/checkout, while they and the leader are killed at random
// points. The customers only follow the advice in the responses. With ONCED_LONG=1, each service gets 1,000 checkouts.
// ONCED_SEED determines the points and the delays, but not how the processes are scheduled.
func TestCheckout(t *testing.T) {
	testenv.NodeModules(t, "express", "pg")
	t.Parallel()
	database := "postgres://shop@" + postgres.Start(t, nil) + "/"
	for seed := range seeds.All(t, 1) {
		var languages sync.WaitGroup // They mostly wait, so -parallel should not limit them.
		for language, command := range checkoutServices {
			languages.Go(func() {
				t.Run(language, func(t *testing.T) {
					s := startCheckoutShop(t, database, fmt.Sprint(language, seed), uint64(seed), command)
					s.sell(rounds(3, 1000/checkoutWave))
					seen := s.verify()
					for extra := 0; !t.Failed() && len(seen.missing()) > 0; extra++ {
						if extra == 20 {
							t.Fatalf("the kills have not caused: %s", strings.Join(seen.missing(), "; "))
						}
						s.sell(2)
						seen = s.verify()
					}
					t.Logf("seed %d: %d checkouts, %d kills of the service, %d of the leader\n%s",
						seed, len(s.orders), len(s.orders)/checkoutWave, s.leaderKills, seen)
				})
			})
		}
		languages.Wait()
	}
}

// checkoutShop is one service with its own cluster, database, and provider.
type checkoutShop struct {
	*cluster
	random   *rand.Rand // only for the goroutine of the test
	database string     // URL
	link     *providerLink
	service  *nodes.Process
	addr     string // of the service
	browser  *http.Client

	orders      []*checkoutOrder
	finished    atomic.Int64
	leaderKills int
}

// checkoutOrder is the body of a checkout. Its ID is also its key.
type checkoutOrder struct {
	ID     string `json:"id"`
	Item   string `json:"item"`
	Card   string `json:"card"`
	Amount int    `json:"amount"`

	results []checkoutResult // one for each time that the customer has clicked
}

type checkoutResult struct {
	status int
	Hold   int    `json:"hold"`
	Charge string `json:"charge"`
}

func startCheckoutShop(t *testing.T, server, name string, seed uint64, command func(*testing.T, string) []string) *checkoutShop {
	s := &checkoutShop{cluster: newCluster(t, 3, nil), random: rand.New(rand.NewPCG(seed, 0)), database: server + name}
	example := filepath.Join(s.dir, "examples", "checkout") // Node.js looks for packages above the real path of a file.
	s.must(os.CopyFS(example, os.DirFS("../examples/checkout")))
	s.must(os.RemoveAll(filepath.Join(example, "node_modules")))
	s.must(os.Symlink(testenv.NodeModules(t), filepath.Join(s.dir, "node_modules")))
	clients, err := filepath.Abs("../clients")
	s.must(err)
	s.must(os.Symlink(clients, filepath.Join(s.dir, "clients")))
	args := command(t, example)

	_, err = psql(server+"postgres", "CREATE DATABASE "+name)
	s.must(err)
	_, err = psql(s.database, recipe(t, "examples/checkout/schema.sql")+slowStock)
	s.must(err)
	provider := "127.0.0.1:" + freePort(t)
	s.launch("provider", provider, []string{"node", filepath.Join(example, "provider.js")}, "PROVIDER=http://"+provider)
	s.link = newProviderLink(t, "http://"+provider, seed)
	s.start()

	port := freePort(t)
	s.addr = "127.0.0.1:" + port
	s.service = s.launch("service", s.addr, args, "PORT="+port, "UVICORN_PORT="+port, "DATABASE_URL="+s.database, "PROVIDER="+s.link.URL,
		"ONCED_NODES="+strings.Join(s.URLs(), ","), "LEASE=1", fmt.Sprint("TIMEOUT=", checkoutTimeout.Seconds()),
		"no_proxy=127.0.0.1")

	// Like a load balancer, the transport holds a request while the service restarts.
	transport := &http.Transport{DialContext: func(ctx context.Context, network, addr string) (conn net.Conn, err error) {
		err = nodes.Poll(ctx, func() (err error) {
			conn, err = net.Dial(network, addr)
			return err
		})
		return conn, err
	}}
	t.Cleanup(transport.CloseIdleConnections)
	s.browser = &http.Client{Transport: transport}
	return s
}

// launch starts a process, and waits until it listens on addr.
func (s *checkoutShop) launch(name, addr string, args []string, env ...string) *nodes.Process {
	p := &nodes.Process{Args: args, Env: env, Log: filepath.Join(s.dir, name+".log")}
	s.t.Cleanup(func() {
		if p.Kill(); s.t.Failed() {
			s.t.Logf("%s ends with:\n%s", p.Log, p.LogTail(15))
		}
	})
	s.restart(p, addr)
	return p
}

func (s *checkoutShop) restart(p *nodes.Process, addr string) {
	s.must(p.Start())
	eventually(s.t, func() error {
		conn, err := net.Dial("tcp", addr)
		switch {
		case err == nil:
			return conn.Close()
		case !p.Running():
			return nodes.Permanent(p.Err())
		}
		return err
	})
}

// sell sends waves of checkouts, and waits until all have finished. Each wave ends with a kill of the service, which
// also hits the retries of earlier waves. In every fifth wave, the leader is killed before that.
func (s *checkoutShop) sell(waves int) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var customers sync.WaitGroup
	defer customers.Wait()
	defer cancel()
	for range waves {
		s.waitOpen(checkoutOpen)
		wave := len(s.orders) / checkoutWave
		var leader *nodes.Node
		if wave%5 == 1 {
			leader = s.leader()
		}
		// Each checkout calls the provider, and most of them twice, so the wave reaches these points.
		before, point := s.link.calls(), 1+s.random.IntN(checkoutWave*3/2)
		for i := range checkoutWave {
			order, delay := s.newOrder(), time.Duration(i)*15*time.Millisecond
			customers.Go(func() { s.buy(ctx, order, delay) })
		}
		if leader != nil {
			s.link.waitCalls(before + 1 + s.random.IntN(point))
			leader.Kill()
			s.leaderKills++
		}
		s.link.waitCalls(before + point)
		time.Sleep(time.Duration(s.random.IntN(20_000)) * time.Microsecond)
		if !s.service.Running() {
			s.t.Fatalf("the service has ended by itself: %v", s.service.Err())
		}
		s.service.Kill()
		s.restart(s.service, s.addr)
		if leader != nil {
			s.start(leader)
		}
		if wave%5 == 4 {
			s.t.Logf("%d checkouts have started, and %d have finished", len(s.orders), s.finished.Load())
		}
	}
	s.waitOpen(0)
}

// waitOpen waits until at most limit checkouts are open. It ends the test if none finishes for a long time.
func (s *checkoutShop) waitOpen(limit int) {
	open := func() int { return len(s.orders) - int(s.finished.Load()) }
	for was := open(); was > limit; was = open() {
		eventually(s.t, func() error {
			if open() == was {
				return fmt.Errorf("%d checkouts do not finish", was)
			}
			return nil
		})
	}
}

// newOrder adds an order. Of ten cards, one is declined. Of seven customers, one clicks twice.
func (s *checkoutShop) newOrder() *checkoutOrder {
	i := len(s.orders)
	order := &checkoutOrder{ID: fmt.Sprint("order-", i), Item: "tea", Card: "visa", Amount: 100 + i, results: make([]checkoutResult, 1)}
	if i%10 == 9 {
		order.Card = "declined"
	}
	if i%7 == 6 {
		order.results = make([]checkoutResult, 2)
	}
	s.orders = append(s.orders, order)
	return order
}

// buy fills in the results of an order.
func (s *checkoutShop) buy(ctx context.Context, order *checkoutOrder, delay time.Duration) {
	defer s.finished.Add(1)
	var clicks sync.WaitGroup
	defer clicks.Wait()
	for i := range order.results {
		clicks.Go(func() {
			_ = load.Sleep(ctx, delay) // If ctx has ended, send fails too.
			if err := s.send(ctx, order, &order.results[i]); err != nil && ctx.Err() == nil {
				s.t.Errorf("%s: %v", order.ID, err)
			}
		})
	}
}

// send repeats a checkout for as long as the responses advise that.
func (s *checkoutShop) send(ctx context.Context, order *checkoutOrder, result *checkoutResult) error {
	body, err := json.Marshal(order)
	if err != nil {
		return err
	}
	for {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+s.addr+"/checkout", strings.NewReader(string(body)))
		if err != nil {
			return err
		}
		request.Header = http.Header{"Authorization": {"Bearer alice-token"}, "Content-Type": {"application/json"}}
		response, err := client.Send(s.browser, request, order.ID)
		switch {
		case err == nil:
			text, _ := io.ReadAll(response.Body) // It is in memory.
			if result.status = response.StatusCode; json.Unmarshal(text, result) != nil {
				return fmt.Errorf("%s: %s", response.Status, text)
			}
			return nil
		case ctx.Err() != nil || onced.AsProblem(err).Advice() != onced.RetrySameKey:
			return fmt.Errorf("the advice is %s: %w", onced.AsProblem(err).Advice(), err)
		}
	}
}
