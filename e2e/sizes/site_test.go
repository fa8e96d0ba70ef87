//go:build e2e && slow && linux

package sizes

import (
	"crypto/rand"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// site is a node with a gateway and a Redis port, and a standalone gateway. Each process has testenv.MemoryCap.
type site struct {
	t             *testing.T
	program       string // onced under the cap
	cluster       *rig.Cluster
	node, gateway *harness.Node
}

// startSite starts a site. The service gets all requests except payments, and can be nil.
// The settings are added to both gateway blocks, and the routes follow that of the payments.
func startSite(t *testing.T, service http.HandlerFunc, settings harness.Settings, routes ...harness.Settings) *site {
	t.Helper()
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/payments" {
			w.WriteHeader(http.StatusCreated)
			fmt.Fprintf(w, `{"id":%q}`, r.Header.Get("Idempotency-Key"))
			return
		}
		service(w, r)
	}))
	t.Cleanup(upstream.Close)
	routes = append([]harness.Settings{{"match": "POST /payments"}}, routes...)
	block := func(addr string) harness.Settings {
		b := rig.GatewaySettings(addr, upstream.URL, routes...)
		maps.Copy(b, settings)
		return b
	}

	s := &site{t: t, program: testenv.Capped(t, rig.Binary)}
	s.cluster = rig.NewCluster(t, 1, func(n *harness.Node) {
		s.node, n.Binary = n, s.program
		n.Settings["redis_addr"], n.Settings["gateway"] = n.Redis, block(n.Gateway)
	})
	s.cluster.StartNodes()

	s.gateway = &harness.Node{Name: "gateway", API: rig.FreeAddr(t), Gateway: rig.FreeAddr(t), Binary: s.program}
	s.cluster.LaunchGatewayWith(s.gateway, block(s.gateway.Gateway), s.cluster.URLs())
	rig.WaitReady(t, "http://"+s.gateway.API)
	return s
}

// measure runs load while payments pass through both gateways. It fails the test if a payment fails or a process ends.
func (s *site) measure(load func()) {
	s.t.Helper()
	processes := []*harness.Node{s.node, s.gateway}
	before := make([]time.Duration, len(processes))
	stop := make(chan struct{})
	var payers sync.WaitGroup
	for i, p := range processes {
		s.resetPeak(p.PID())
		before[i] = s.cpuTime(p)
		payers.Go(func() { s.payUntil(stop, p) })
	}
	func() {
		defer payers.Wait()
		defer close(stop)
		load()
	}()
	for i, p := range processes {
		if !p.Running() {
			s.t.Fatalf("%s has ended:\n%s", p.Name, p.LogTail(30))
		}
		s.t.Logf("%s: peak %d MiB, CPU time %.2f s", p.Name, s.peak(p)>>20, (s.cpuTime(p) - before[i]).Seconds())
	}
}

// payUntil sends 20 payments per second from an account of their own, and a last one after stop is closed.
func (s *site) payUntil(stop <-chan struct{}, through *harness.Node) {
	pace := time.NewTicker(50 * time.Millisecond)
	defer pace.Stop()
	var slowest time.Duration
	for count := 1; ; count++ {
		var isLast bool
		select {
		case <-stop:
			isLast = true
		case <-pace.C:
		}
		key, start := rand.Text(), time.Now()
		if reply := s.pay(through, "/payments", key, `{"amount":1}`); !strings.Contains(reply.Body, key) {
			s.t.Errorf("payment %d through %s: %s", count, through.Name, reply)
			return
		}
		slowest = max(slowest, time.Since(start))
		if isLast {
			s.t.Logf("%s: %d payments, the slowest in %d ms", through.Name, count, slowest.Milliseconds())
			return
		}
	}
}

// pay sends a payment. At a larger scale, it retries if the node is overloaded or the connection fails.
// The gateway closes idle connections there to make room for the crowd.
func (s *site) pay(through *harness.Node, path, key, body string) rig.Reply {
	for {
		r, _ := http.NewRequest(http.MethodPost, "http://"+through.Gateway+path, strings.NewReader(body))
		r.Header = http.Header{"Idempotency-Key": {key}, "X-Account": {"payer"}, "Content-Type": {"application/json"}}
		r.GetBody = nil // prevents net/http from repeating the request
		reply := rig.SendToGateway(r)
		mayRetry := strings.Contains(reply.Body, "more new keys arrive") || reply.Status == 0 && through.Running()
		if *scale == 1 || !mayRetry {
			return reply
		}
		s.t.Logf("%s: a payment is repeated after %.200s", through.Name, reply)
		time.Sleep(time.Second)
	}
}

// command runs onced under the cap, with the node as its cluster.
func (s *site) command(args ...string) rig.Output {
	s.t.Helper()
	command := exec.CommandContext(s.t.Context(), s.program, args...)
	command.Env = append(rig.PlainEnv(), "ONCED_NODES="+s.cluster.URLs()[0])
	// The command inherits the peak of this process.
	debug.FreeOSMemory()
	s.resetPeak(os.Getpid())
	text, err := command.CombinedOutput()
	if command.ProcessState == nil {
		s.t.Fatal(err)
	}
	state := command.ProcessState
	peak := state.SysUsage().(*syscall.Rusage).Maxrss << 10
	s.t.Logf("onced %.40s: peak %d MiB, CPU time %.2f s",
		strings.Join(args, " "), peak>>20, (state.UserTime() + state.SystemTime()).Seconds())
	return rig.Output{Text: string(text), Code: state.ExitCode()}
}

func (s *site) cpuTime(p *harness.Node) time.Duration {
	clock := int32(^p.PID()<<3 | 2) // what clock_getcpuclockid(3) returns on Linux
	var used unix.Timespec
	s.cluster.Must(unix.ClockGettime(clock, &used))
	return time.Duration(used.Nano())
}

// resetPeak sets the peak of a process to its present size.
func (s *site) resetPeak(pid int) {
	s.cluster.Must(os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0o600))
}

// peak returns the highest resident size in bytes.
func (s *site) peak(p *harness.Node) int64 {
	status := rig.ReadFile(s.t, fmt.Sprintf("/proc/%d/status", p.PID()))
	kibibytes, err := strconv.ParseInt(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindStringSubmatch(status)[1], 10, 64)
	s.cluster.Must(err)
	return kibibytes << 10
}
