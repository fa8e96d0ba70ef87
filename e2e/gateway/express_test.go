//go:build e2e && linux

package gateway

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// faultyExample lists the changes to e2e/manual/test/charges/server.js. The charges survive a crash, every hundredth
// request fails before the charge, and a charge takes long enough to be interrupted.
var faultyExample = strings.NewReplacer(
	"const app =", `import { appendFileSync, readFileSync, truncateSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'

class Ledger extends Map {
  constructor(file) {
    super()
    truncateSync(file, readFileSync(file).lastIndexOf('\n') + 1) // A kill can interrupt the last line.
    for (const line of readFileSync(file, 'utf8').split('\n').slice(0, -1)) super.set(...JSON.parse(line))
    this.file = file
  }
  set(key, charge) {
    appendFileSync(this.file, JSON.stringify([key, charge]) + '\n')
    return super.set(key, charge)
  }
}
let requests = 0
const app =`,
	"new Map()", "new Ledger(process.env.LEDGER)",
	"const digits =", "if (++requests % 100 === 0) throw new TypeError('bug')\n  const digits =",
	"function charge(req, res) {", "async function charge(req, res) {\n  await sleep(10)",
	"const to =", "await sleep(10)\n  const to =",
)

// TestExpress sends payments through a gateway to the example for Express, which fails before every hundredth charge
// and is killed twice.
func TestExpress(t *testing.T) {
	t.Parallel()
	testExpress(t, rig.Short)
}

func testExpress(t *testing.T, form rig.Form) {
	testenv.NodeModules(t, "express")
	c := rig.StartCluster(t, nil)

	t.Run("with a lookup", func(t *testing.T) {
		s := startShop(t, c, form, "lookup", harness.Settings{"on_unknown": "lookup", "lookup": "GET /charges/{key}", "lookup_after": "1s"})
		s.open()
		rig.Eventually(t, func() error {
			if keys := s.unsettled(); len(keys) > 0 {
				return fmt.Errorf("%d keys are not settled, for example %s", len(keys), keys[0])
			}
			return nil
		})
		s.close(nil)
	})
	t.Run("without a lookup", func(t *testing.T) {
		s := startShop(t, c, form, "no-lookup", harness.Settings{})
		s.open()
		unknown := s.unsettled()
		if len(unknown) == 0 {
			testenv.Inconclusive(t, "no kill left an outcome unknown")
		}
		for _, key := range unknown {
			if !s.interrupted(key) {
				t.Errorf("%s is not settled, but no request for it was in flight when the service was killed", key)
			}
		}
		s.close(unknown)
	})
}

// shop is the example for Express behind a gateway.
type shop struct {
	t       *testing.T
	cluster *rig.Cluster
	gateway string
	app     *harness.Process
	ledger  string // a file with a line for each charge
	prefix  string // of the keys
	orders  int

	mu       sync.Mutex
	payments map[string][]span // by key
	kills    []span
}

type span struct{ start, end time.Time }

func startShop(t *testing.T, c *rig.Cluster, form rig.Form, name string, route harness.Settings) *shop {
	dir := filepath.Join(c.Dir, name)
	c.Must(os.Mkdir(dir, 0o700))
	source, err := os.ReadFile("../manual/test/charges/server.js")
	c.Must(err)
	server, ledger := filepath.Join(dir, "server.mjs"), filepath.Join(dir, "ledger")
	c.Must(os.WriteFile(server, []byte(faultyExample.Replace(string(source))), 0o600))
	c.Must(os.WriteFile(ledger, nil, 0o600))
	c.Must(os.Symlink(testenv.NodeModules(t, "express"), filepath.Join(dir, "node_modules")))
	addr, err := harness.FreeAddr()
	c.Must(err)
	_, port, _ := strings.Cut(addr, ":")
	s := &shop{t: t, cluster: c, ledger: ledger, prefix: name + "-", orders: form.Pick(1000, 8000), payments: map[string][]span{}}
	s.app = &harness.Process{Args: []string{"node", server}, Env: []string{"PORT=" + port, "LEDGER=" + ledger}, Log: filepath.Join(dir, "log")}
	c.Must(s.app.Start())
	t.Cleanup(s.app.Kill)
	route["match"] = "POST /charge"
	s.gateway = c.StartGateway("http://"+addr, route).Gateway
	rig.Eventually(t, func() error {
		if r := rig.Post(s.gateway, "/", "", ""); r.Status != http.StatusNotFound {
			return errors.New(r.String())
		}
		return nil
	})
	return s
}

func (s *shop) key(order int) string { return fmt.Sprintf("%s%d", s.prefix, order%s.orders) }

func (s *shop) pay(key string) rig.Reply {
	return rig.Post(s.gateway, "/charge", key, `{"card":"4242424242424242","amount":1299,"email":"ann@example.com"}`)
}

// open sends a payment for each order and repeats half of them, in random order. It kills the service twice in the
// meantime. The customers do not retry after an error.
func (s *shop) open() {
	count := s.orders * 3 / 2
	orders := rig.Choices.Perm(count)
	harness.RunLoad(s.t.Context(), harness.LoadOptions{Callers: 32, Count: count}, func(_ context.Context, _, i int) error {
		if i == count/3 || i == count*2/3 {
			s.crash()
		}
		key, start := s.key(orders[i]), time.Now()
		r := s.pay(key)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.payments[key] = append(s.payments[key], span{start, time.Now()})
		if r.Status == http.StatusServiceUnavailable {
			return &onced.Problem{Code: onced.CodeUnavailable, RetryAfter: time.Second} // pauses this caller
		}
		return nil
	})
}

// crash kills the service and starts it again.
func (s *shop) crash() {
	start := time.Now()
	s.app.Kill()
	s.mu.Lock()
	s.kills = append(s.kills, span{start, time.Now()})
	s.mu.Unlock()
	if err := s.app.Start(); err != nil {
		s.t.Error(err)
	}
}

// interrupted reports whether a payment was in flight when the service was killed.
func (s *shop) interrupted(key string) bool {
	return slices.ContainsFunc(s.payments[key], func(p span) bool {
		return slices.ContainsFunc(s.kills, func(k span) bool { return p.start.Before(k.end) && p.end.After(k.start) })
	})
}

// unsettled returns the keys that are neither completed nor free.
func (s *shop) unsettled() (keys []string) {
	for _, state := range []onced.State{onced.StateInProgress, onced.StateUnknown} {
		page, err := s.cluster.List(s.t.Context(), onced.ListRequest{Tenant: "acme", Prefix: s.prefix, State: state, Limit: 1000})
		if err != nil {
			s.t.Fatal(err)
		}
		for _, r := range page.Records {
			keys = append(keys, string(r.Key))
		}
	}
	return keys
}

// close lets all customers pay, except for those with the given keys, and verifies that nobody paid twice. The
// customers do what the responses advise.
func (s *shop) close(except []string) {
	s.t.Helper()
	r := harness.RunLoad(s.t.Context(), harness.LoadOptions{Callers: 32, Count: s.orders}, func(ctx context.Context, _, i int) error {
		key := s.key(i)
		if slices.Contains(except, key) {
			return nil
		}
		_, err := rig.Retry(ctx, func() rig.Reply { return s.pay(key) })
		return err
	})
	if r.Failed() > 0 {
		s.t.Errorf("%d customers could not pay, for example: %v", r.Failed(), r.LastError)
	}
	text, err := os.ReadFile(s.ledger)
	if err != nil {
		s.t.Fatal(err)
	}
	for i := range s.orders {
		key := s.key(i)
		charges := strings.Count(string(text), fmt.Sprintf(`\"%s\"`, key))
		if charges > 1 || charges == 0 && !slices.Contains(except, key) {
			s.t.Errorf("%s was charged %d times", key, charges)
		}
	}
}
