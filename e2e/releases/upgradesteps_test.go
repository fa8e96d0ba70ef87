//go:build e2e && long && linux

package releases

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced/internal/harness"
)

// interruption is what keeps the first attempt of a named operation from finishing.
type interruption string

const (
	failsOnce         interruption = "failed once" // The old client finishes it.
	failsBeforeCharge interruption = "kept failing before the charge"
	failsAfterCharge  interruption = "kept failing after the charge"
	hangsInCharge     interruption = "hung in the charge" // of its first resume, until the old client is killed
)

// namedCall is a call of the named operation of the services in the directory shop.
type namedCall struct {
	order        string
	shop         *shop
	interruption interruption
	failed       atomic.Bool
}

// stepsLoad begins named operations with the clients of a release, and keeps most of them unfinished throughout an upgrade.
type stepsLoad struct {
	*market
	started   time.Time
	services  []*shop
	processes []*harness.Process
	calls     sync.Map    // *namedCall by order
	hanging   sync.Map    // has a key for each service and phase with a call that hangs
	recovered atomic.Bool // ends the interruptions
}

func newStepsLoad(m *market, source string) *stepsLoad {
	s := &stepsLoad{market: m, started: time.Now(), services: []*shop{{name: "Go"}, {name: "Node.js"}, {name: "Python"}}}
	m.mux.HandleFunc("POST /steps/{order}/{step}/{action}", s.serveStep)
	must(m.T, os.CopyFS(filepath.Join(source, "e2e/namedshop"), os.DirFS("shop")))
	s.startServices(source, "./e2e/namedshop")
	return s
}

// startServices starts the services with the clients in source.
func (s *stepsLoad) startServices(source, goPackage string) {
	for i, args := range [][]string{{goBuild(s.T, source, goPackage)}, {"node", "shop/shop.cjs"}, {"python3", "shop/shop.py"}} {
		p, addr := s.startService(source, args...)
		s.processes = append(s.processes, p)
		s.services[i].moveTo(addr)
	}
}

func (s *stepsLoad) serveStep(w http.ResponseWriter, r *http.Request) {
	value, _ := s.calls.Load(r.PathValue("order"))
	c, step := value.(*namedCall), r.PathValue("step")
	switch r.PathValue("action") {
	case "open":
		if !s.recovered.Load() && c.failsBefore(step) {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	case "run":
		id := s.record(c.order + "/" + step)
		if !s.recovered.Load() && c.interruption == hangsInCharge && step == "charge" {
			<-r.Context().Done()
		}
		_, _ = io.WriteString(w, id)
	case "find":
		s.count("lookups of interrupted steps")
		_, _ = io.WriteString(w, strings.Join(s.recorded(c.order+"/"+step), ""))
	}
}

// failsBefore reports whether the current attempt fails before the step.
func (c *namedCall) failsBefore(step string) bool {
	if step == "charge" && c.interruption != failsAfterCharge {
		return !c.failed.Swap(true) || c.interruption == failsBeforeCharge
	}
	return step == "receipt" && c.interruption != failsOnce
}

// call calls the operation once, and checks its result or its error code.
func (s *stepsLoad) call(c *namedCall, key, want string) {
	got, err := s.send(c.shop, customerRequest("POST /"+c.order, key).body(jsonType, ""))
	if err != nil || got.code() != want && string(got.Body) != want {
		s.Errorf("the key %s got %s, want %s (the operation %s; error: %v)", key, got, want, c.interruption, err)
	}
}

func (s *stepsLoad) begin(n int) {
	service, failures := s.services[n%len(s.services)], []interruption{failsOnce, failsBeforeCharge, failsAfterCharge}
	c := &namedCall{order: fmt.Sprint("named-", service.name, "-", n), shop: service, interruption: failures[n/len(s.services)%len(failures)]}
	// Only a few calls can hang, because a process limits its concurrent resumes.
	if _, found := s.hanging.LoadOrStore(fmt.Sprint(service.name, s.phase.Load()), true); !found {
		c.interruption = hangsInCharge
	}
	s.calls.Store(c.order, c)
	s.call(c, c.order, "operation_pending")
	s.count(fmt.Sprintf("named operations that began %s the upgrade and %s", s.phase.Load(), c.interruption))
}

// finish replaces the old clients with those of the working tree, which must finish the operations without a retry.
func (s *stepsLoad) finish() {
	for _, value := range s.calls.Range {
		switch c := value.(*namedCall); c.interruption {
		case failsOnce:
			s.wantFinished(c)
		case hangsInCharge:
			s.awaitStep(c, "charge")
		}
	}
	for _, p := range s.processes {
		p.Kill()
	}
	s.recovered.Store(true)
	root, err := filepath.Abs("../..")
	must(s.T, err)
	s.startServices(root, "./e2e/releases/shop")
	for _, value := range s.calls.Range {
		s.wantFinished(value.(*namedCall))
		s.count("named operations that ran each step once")
	}
}

// awaitStep waits until a resume has run the step. The pauses between resumes double, so a pause can be as long as the
// test has taken so far.
func (s *stepsLoad) awaitStep(c *namedCall, step string) {
	ctx, cancel := context.WithTimeout(s.Context(), time.Since(s.started)+timeout)
	defer cancel()
	must(s.T, harness.Poll(ctx, func() error {
		if len(s.recorded(c.order+"/"+step)) == 0 {
			return fmt.Errorf("%s, which %s, has not reached the step %s", c.order, c.interruption, step)
		}
		return nil
	}))
}

// wantFinished waits for the last step. A retry must then get the result of the only run of each step, and a new key must be refused.
func (s *stepsLoad) wantFinished(c *namedCall) {
	s.awaitStep(c, "receipt")
	var results string
	for _, step := range []string{"stock", "charge", "receipt"} {
		runs := s.recorded(c.order + "/" + step)
		if len(runs) != 1 {
			s.Fatalf("%s, which %s, has run the step %s %d times", c.order, c.interruption, step, len(runs))
		}
		results += runs[0]
	}
	s.call(c, c.order, results)
	s.call(c, "new-"+c.order, "guard_already_done")
}
