//go:build e2e && long && linux

package checkout

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/seeds"
	"github.com/onced/onced/lab/testenv"
)

const (
	rollingCheckouts = 1000 // the least number that each service must accept
	rollingWave      = 20   // the least number of checkouts in each phase of a deployment

	oldClient = "client of 1.0.0"
	newClient = "new client"
	inCall    = "a call whose customer has left"
	inResume  = "a resume"
	passed    = ": passed an operation on"
)

var rollingSignals = map[syscall.Signal]string{syscall.SIGTERM: "SIGTERM", syscall.SIGKILL: "SIGKILL"}

// TestCheckoutRolling sends checkouts to four instances of each service, while deployments replace them one at a time. Two
// instances run the example and the client of 1.0.0. Each deployment adds a step at the end. That step often fails once, so that
// instances without it get resumes. Every instance gets its SIGTERM or SIGKILL during a step.
func TestCheckoutRolling(t *testing.T) {
	server, released := startShopDatabase(t), testenv.Source(t, "bdcaf73") // 1.0.0
	for seed := range seeds.All(t, 1) {
		settings := shopSettings{lease: 10 * time.Second, timeout: 10 * time.Second, seed: uint64(seed)}
		inEachLanguage(t, server, settings, func(s *checkoutShop) {
			r := newRollout(s, released)
			for r.accepted() < rollingCheckouts && !s.T.Failed() {
				r.deploy(syscall.SIGTERM)
				r.deploy(syscall.SIGKILL)
			}
			r.judge()
		})
	}
}

// addedSteps has the code that goes after the last step in a copy of each service. It runs the steps in ADDED_STEPS.
var addedSteps = map[string]struct{ file, before, code string }{
	"node": {"server.js", "  } else {\n", `
    for (const name of JSON.parse(process.env.ADDED_STEPS ?? '[]')) {
      await step(name, ({ key, signal }) => call('/receipts', signal, { key, order: order.id, step: name }), { onLapse: 'retry' })
    }
`},
	"python": {"service.py", "    else:\n", `
        import json
        for name in json.loads(os.environ.get("ADDED_STEPS", "[]")):
            async def send(step):
                response = await provider.post("/receipts", json={"key": step.key, "order": order.id, "step": name})
                response.raise_for_status()
            await operation.astep(name, send, on_lapse="retry")
`},
	"go": {"go/main.go", "\treturn result, err\n}\n\nfunc (s *shop) freeStock", `
	var names []string
	must(0, json.Unmarshal([]byte(env("ADDED_STEPS", "[]")), &names))
	for _, name := range names {
		if err != nil {
			break
		}
		_, err = client.Step(ctx, name, func(ctx context.Context, a client.Attempt) (any, error) {
			return call[any](ctx, s.provider+"/receipts", map[string]any{"key": a.Key, "order": order.ID, "step": name})
		}, &client.StepOptions[any]{OnLapse: onced.Retry})
	}
`},
}

// rollout deploys new versions of a shop's service, and watches what its instances do.
type rollout struct {
	*checkoutShop
	clients map[*shopInstance]string // oldClient or newClient
	added   []string                 // the steps that the deployments have added
	slots   chan struct{}            // limits the first requests in flight, so that a busy machine gets fewer checkouts

	mu       sync.Mutex
	seen     evidence
	passes   map[arrival]bool
	attempts map[*shopInstance]map[string]*rollingAttempt // the running ones, by order
	leave    map[string]context.CancelFunc                // by order; disconnects a customer who never retries
	next     *shutdown                                    // nil unless a shutdown is waiting for a step
}

// rollingAttempt is an attempt of a checkout in an instance.
type rollingAttempt struct {
	resume bool
	step   string // the running step, or ""
}

// shutdown is a signal that an instance gets during a step.
type shutdown struct {
	instance *shopInstance
	signal   syscall.Signal
	during   string // inCall or inResume

	// rollout.mu guards these fields, which are set together with the signal.
	attempt *rollingAttempt
	step    string
}

func newRollout(s *checkoutShop, released string) *rollout {
	r := &rollout{checkoutShop: s, clients: map[*shopInstance]string{}, slots: make(chan struct{}, 3), seen: evidence{}, passes: map[arrival]bool{},
		attempts: map[*shopInstance]map[string]*rollingAttempt{}, leave: map[string]context.CancelFunc{}}
	build := func(source, name string) []string {
		example, added := s.copyExample(source, name), addedSteps[s.language]
		s.edit(filepath.Join(example, added.file), added.before, added.code+added.before)
		return checkoutServices[s.language](s.T, example)
	}
	commands := map[string][]string{oldClient: build(released, "old"), newClient: build(rig.Root, "new")}
	s.addService(nil)
	s.addService(nil)
	for i, client := range []string{oldClient, newClient, oldClient, newClient} {
		instance := s.instances[i]
		instance.Args, r.clients[instance], r.attempts[instance] = commands[client], client, map[string]*rollingAttempt{}
	}
	s.watch(func(ctx context.Context, a arrival) {
		if r.observe(a) {
			_ = harness.Sleep(ctx, 3*time.Second) // The provider is slow, so that the step outlasts a shutdown that does not wait.
		}
	})
	s.revive(s.instances...)
	return r
}

// deploy replaces all instances. Halfway, all orders must finish although an instance with each client still lacks the new step.
func (r *rollout) deploy(signal syscall.Signal) {
	r.added = append(r.added, addedStep(len(r.added)+1))
	for half, during := range []string{inCall, inResume} {
		for _, i := range r.random.Perm(2) {
			r.replace(&shutdown{instance: r.instances[2*half+i], signal: signal, during: during})
		}
		r.sellWave()
		r.settle(r.orders...)
		r.T.Logf("deployment %d with %s: %d of 4 instances replaced, %d checkouts finished",
			len(r.added), rollingSignals[signal], 2*half+2, r.accepted())
	}
}

// replace sends checkouts until an instance has ended, and then starts its new version.
func (r *rollout) replace(s *shutdown) {
	r.sellWave()
	r.mu.Lock()
	r.next = s
	r.mu.Unlock()
	others := slices.DeleteFunc(slices.Clone(r.instances), func(i *shopInstance) bool { return i == s.instance })
	event := signalEvent(r.clients[s.instance], s.signal, s.during)
	for deadline := time.Now().Add(2 * rig.Timeout); s.instance.Running(); {
		switch {
		case time.Now().After(deadline):
			r.T.Fatalf("%s: the instance has not ended in %s; signal sent: %t", event, 2*rig.Timeout, r.signaled(s))
		case r.signaled(s):
			r.sellOne(others)
		default:
			r.sellOne(r.instances)
		}
	}
	if !r.signaled(s) || r.clients[s.instance] == newClient && s.instance.ExitCode() > 0 {
		r.T.Fatalf("%s: the instance has failed: %v", event, s.instance.Err())
	}
	r.note(event, 1)
	cut := r.cutOff(s)
	r.note(r.clients[s.instance]+": steps cut off by "+rollingSignals[s.signal], len(cut))
	if len(cut) > 0 && s.signal == syscall.SIGTERM && r.clients[s.instance] == newClient {
		r.T.Errorf("%s: the steps %q were cut off", event, cut)
	}
	s.instance.Env = append(s.instance.Env, `ADDED_STEPS=["`+strings.Join(r.added, `","`)+`"]`) // The last value counts.
	r.Must(s.instance.Start())
	r.revive(s.instance)
}

func signalEvent(client string, signal syscall.Signal, during string) string {
	return fmt.Sprintf("%s: %s during a step of %s", client, rollingSignals[signal], during)
}

func (r *rollout) signaled(s *shutdown) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return s.attempt != nil
}

func (r *rollout) awaitsResume() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.next != nil && r.next.during == inResume
}

// cutOff returns the steps that an instance has left unfinished, and forgets its attempts.
func (r *rollout) cutOff(s *shutdown) (steps []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.attempt.step == s.step { // This step also counts if the instance has aborted it, and reported that.
		steps, s.attempt.step = append(steps, s.step), ""
	}
	for _, attempt := range r.attempts[s.instance] {
		if attempt.step != "" {
			steps = append(steps, attempt.step)
		}
	}
	clear(r.attempts[s.instance])
	return steps
}

// observe follows the attempts, and reports whether it has sent the signal of the next shutdown.
func (r *rollout) observe(a arrival) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	attempt := r.attempts[a.instance][a.key]
	switch step, starts := strings.CutPrefix(a.point, "at the start of "); {
	case a.point == afterPass:
		r.seen[r.clients[a.instance]+passed]++
		r.passes[a] = true
	case a.point == afterReserve || a.point == afterResume:
		r.attempts[a.instance][a.key] = &rollingAttempt{resume: a.point == afterResume}
	case a.point == afterSteps || a.point == afterError:
		delete(r.attempts[a.instance], a.key)
	case attempt == nil: // The call has outlasted its process.
	case starts:
		attempt.step = step
	case a.point == "at the end of "+attempt.step:
		attempt.step = ""
	case a.point == "during "+attempt.step && r.next != nil && r.next.instance == a.instance:
		s, leave := r.next, r.leave[a.key]
		switch {
		case s.during == inResume && attempt.resume && attempt.step != "charge": // A charge can fail because of its card.
		case s.during == inCall && !attempt.resume && leave != nil:
			leave()
		default:
			return false
		}
		r.next, s.attempt, s.step = nil, attempt, attempt.step
		return s.instance.Signal(s.signal) == nil
	}
	return false
}

func (r *rollout) sellWave() {
	for want := len(r.orders) + rollingWave; len(r.orders) < want; {
		r.sellOne(r.instances)
	}
}

// sellOne starts a checkout at one of the instances, if a slot is free. One of four customers retries, at any of them.
func (r *rollout) sellOne(instances []*shopInstance) {
	time.Sleep(100 * time.Millisecond) // the pace of the customers
	select {
	case r.slots <- struct{}{}:
	default:
		return
	}
	pick := func() *shopInstance { return instances[r.random.IntN(len(instances))] }
	order := r.newOrder()
	switch n := r.random.IntN(10); {
	case n == 0:
		order.Card = "declined"
	case n <= 2 || r.awaitsResume():
		order.Card = "interrupted" // causes a resume that every version can continue
	}
	if r.random.IntN(3) > 0 {
		r.link.failOnce(order, addedStep(len(r.added)))
	}
	first := *order
	first.instance, order.instance, order.retries = pick(), pick(), r.serial%4 == 0
	ctx, leave := context.WithCancel(r.T.Context())
	if !order.retries && order.Card == "visa" {
		r.mu.Lock()
		r.leave[order.ID] = leave
		r.mu.Unlock()
	}
	r.customers.Go(func() {
		defer leave()
		err := r.send(ctx, &first, order.ID, &order.results[0])
		<-r.slots
		if err == nil && order.retries {
			order.results[0] = checkoutResult{}
			err = r.send(ctx, order, order.ID, &order.results[0])
		}
		if r.isOldAdvice(order, err) {
			order.retries = false
			r.note(oldClient+": advised a retry to stop, although the order went on", 1)
		} else if err != nil && ctx.Err() == nil {
			r.T.Errorf("%s, %s: %v", order.ID, r.clients[order.instance], err)
		}
	})
}

// isOldAdvice reports whether a client of 1.0.0 has advised a retry to stop after passing its operation on. That client assumes that
// the node has stopped the operation. The order must finish nevertheless.
func (r *rollout) isOldAdvice(order *checkoutOrder, err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return onced.CodeOf(err) == onced.CodePending && r.clients[order.instance] == oldClient && r.passes[arrival{afterPass, order.ID, order.instance}]
}

func (r *rollout) note(event string, count int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.seen[event] += count
}

// accepted returns the number of checkouts whose reserve a node has confirmed.
func (r *rollout) accepted() (n int) {
	for _, order := range r.orders {
		if r.wasReserved(order.ID) {
			n++
		}
	}
	return n
}

// judge compares the checkouts with the ledgers, and verifies that the run has caused what it is meant to test.
func (r *rollout) judge() {
	effects := r.verify()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.T.Logf("seed %d: %d of %d checkouts were accepted during %d deployments\n%s%s",
		r.seed, r.accepted(), len(r.orders), len(r.added), r.seen, effects)
	if n := r.stops.Load(); n > 0 {
		r.T.Errorf("%d responses of the nodes have shown a stopped operation", n)
	}
	for _, client := range []string{oldClient, newClient} {
		required := []string{client + passed, client + ": steps cut off by SIGKILL"}
		for signal := range rollingSignals {
			required = append(required, signalEvent(client, signal, inCall), signalEvent(client, signal, inResume))
		}
		for _, event := range required {
			if r.seen[event] == 0 {
				testenv.Inconclusive(r.T, "the deployments have not caused this event: %s", event)
			}
		}
	}
}
