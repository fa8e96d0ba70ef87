//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/lab/load"
	"github.com/onced/onced/lab/nodes"
	"github.com/onced/onced/lab/testenv"
)

// TestRedisPort runs services that were written for Redis, with onced instead. Halfway, another node becomes the leader
// while the service still uses the old one, which is then killed.
func TestRedisPort(t *testing.T) {
	t.Parallel()
	t.Run("ioredis", func(t *testing.T) { useRedisPort(t, requireIORedis(t)) })
	t.Run("redis-py", func(t *testing.T) {
		testenv.Python(t, "flask", "redis")
		useRedisPort(t, service{args: []string{"python3", "frameworks/redis_service.py"}})
	})
}

func useRedisPort(t *testing.T, s service) {
	t.Parallel()
	port := freePort(t)
	host := func(n *nodes.Node) string { return "127.0.0." + n.Name[1:] }
	c := newCluster(t, 3, func(n *nodes.Node) { n.Settings["redis_addr"] = host(n) + ":" + port })
	c.start()
	leader := c.leader()
	hosts := []string{host(leader)} // first, so that the service uses the node that is killed
	for _, n := range c.Except(leader) {
		hosts = append(hosts, host(n))
	}
	r := placeOrders(t, s, port, hosts, func() {
		c.must(leader.Signal(syscall.SIGSTOP))
		c.leader(leader)
		c.must(leader.Signal(syscall.SIGCONT))
	}, func() {
		leader.Kill()
		c.start(leader)
	})
	if r.chargedTwice > 0 || r.different > 0 {
		t.Errorf("%d orders were charged twice, and %d got different responses", r.chargedTwice, r.different)
	}
	// Each time a connection breaks, the service does not learn the outcome of the commands that were in flight.
	if r.stuck > 2*customers {
		t.Errorf("%d orders are stuck, want at most %d", r.stuck, 2*customers)
	}
}

// TestRedisFailover runs the same service with a Redis primary whose replica takes over halfway. It logs how many
// orders are charged twice.
func TestRedisFailover(t *testing.T) {
	if !long {
		testenv.NotInThisRun(t, "ONCED_LONG is not set")
	}
	testenv.Programs(t, "redis-server", "redis-cli")
	s := requireIORedis(t)
	const primary, replica = "127.0.0.1", "127.0.0.2"
	run := func(t *testing.T, steps func(kill, promote func()) []func()) orderResults {
		port := freePort(t)
		first := startRedis(t, primary, port)
		startRedis(t, replica, port, "--replicaof", primary, port)
		eventually(t, func() error {
			if info := redisCLI(replica, port, "info", "replication"); !strings.Contains(info, "master_link_status:up") {
				return errors.New(info)
			}
			return nil
		})
		promote := func() {
			if out := redisCLI(replica, port, "replicaof", "no", "one"); out != "OK" {
				t.Error(out)
			}
		}
		return placeOrders(t, s, port, []string{primary, replica}, steps(first.Kill, promote)...)
	}
	t.Run("the primary crashes", func(t *testing.T) {
		run(t, func(kill, promote func()) []func() { return []func(){func() { kill(); promote() }} })
	})
	// The service reaches the primary for some time after the replica has taken over.
	t.Run("the network separates the primary from the replica", func(t *testing.T) {
		run(t, func(kill, promote func()) []func() { return []func(){promote, kill} })
	})
}

const customers = 24

type orderResults struct {
	chargedTwice int
	different    int // orders that got different successful responses
	stuck        int // orders whose key says that a request is in progress, although none is
}

// service is a program that keeps its idempotency keys in Redis.
type service struct{ args, env []string }

// placeOrders starts a service and sends each order to it three times, in random order, and then once more
// until the outcome is known. The steps run one after the other, beginning halfway, with 100 requests between them.
func placeOrders(t *testing.T, s service, port string, hosts []string, steps ...func()) orderResults {
	dir := t.TempDir()
	addr, err := nodes.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	_, appPort, _ := strings.Cut(addr, ":")
	app := &nodes.Process{
		Args: s.args, Log: filepath.Join(dir, "log"), Env: append(s.env, "PORT="+appPort, "LEDGER="+filepath.Join(dir, "ledger"),
			"REDIS_URL=redis://redis.test:"+port, "REDIS_ADDRESSES="+strings.Join(hosts, ",")),
	}
	if err := app.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		app.Kill()
		if t.Failed() {
			t.Logf("the log of the service ends with:\n%s", app.LogTail(30))
		}
	})
	eventually(t, func() error {
		if r := post(addr, "/", "", ""); r.status != http.StatusNotFound {
			return fmt.Errorf("the service responded with %s", r)
		}
		return nil
	})

	var mu sync.Mutex
	responses := map[string]map[string]bool{} // the successful responses of each order
	pay := func(order string) reply {
		r := post(addr, "/charge", order, `{"order":"`+order+`"}`)
		if r.status == http.StatusCreated {
			mu.Lock()
			defer mu.Unlock()
			if responses[order] == nil {
				responses[order] = map[string]bool{}
			}
			responses[order][r.body] = true
		}
		return r
	}
	orders := rounds(300, 3000)
	sent := rand.Perm(3 * orders)
	load.Run(t.Context(), load.Options{Callers: customers, Count: len(sent)}, func(_ context.Context, _, i int) error {
		if step := i - len(sent)/2; step >= 0 && step%100 == 0 && step/100 < len(steps) {
			steps[step/100]()
		}
		pay(fmt.Sprint("order-", sent[i]%orders))
		return nil
	})
	var result orderResults
	last := load.Run(t.Context(), load.Options{Callers: customers, Count: orders}, func(ctx context.Context, _, i int) error {
		for {
			switch r := pay(fmt.Sprint("order-", i)); r.status {
			case http.StatusCreated:
				return nil
			case http.StatusConflict:
				mu.Lock()
				defer mu.Unlock()
				result.stuck++
				return nil
			case 0, http.StatusServiceUnavailable, http.StatusInternalServerError: // the response was lost, or the bank or Redis failed
			default:
				return fmt.Errorf("unexpected response: %s", r)
			}
			if err := load.Sleep(ctx, 100*time.Millisecond); err != nil {
				return err
			}
		}
	})
	if last.Failed() > 0 {
		t.Errorf("the outcome of %d orders is not known: %v", last.Failed(), last.LastError)
	}
	for _, different := range responses {
		if len(different) > 1 {
			result.different++
		}
	}
	for _, count := range countCharges(t, filepath.Join(dir, "ledger")) {
		if count > 1 {
			result.chargedTwice++
		}
	}
	t.Logf("%d requests for %d orders: %d were charged twice, %d are stuck", len(sent)+orders, orders, result.chargedTwice, result.stuck)
	return result
}

// requireIORedis returns a service with Express and ioredis, or skips the test.
func requireIORedis(t *testing.T) service {
	modules := testenv.NodeModules(t, "express", "ioredis")
	return service{
		args: []string{"node", "--require", "./frameworks/dns.cjs", "frameworks/redis_service.cjs"}, env: []string{"MODULES=" + modules},
	}
}

func freePort(t *testing.T) string {
	addr, err := nodes.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := strings.Cut(addr, ":")
	return port
}

func startRedis(t *testing.T, host, port string, args ...string) *nodes.Process {
	dir := t.TempDir()
	p := &nodes.Process{Log: filepath.Join(dir, "log"), Args: append([]string{
		"redis-server", "--bind", host, "--port", port, "--dir", dir, "--save", "", "--repl-diskless-sync-delay", "0",
	}, args...)}
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	return p
}

// redisCLI returns the output of a command, or the error if the server does not respond.
func redisCLI(host, port string, args ...string) string {
	out, _ := exec.Command("redis-cli", append([]string{"-h", host, "-p", port}, args...)...).CombinedOutput()
	return strings.TrimSpace(string(out))
}
