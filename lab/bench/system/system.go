// Package system starts and controls the systems that the benchmark compares. Each runs in
// processes of its own on the loopback network and stores its data in one directory.
package system

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/disks"
)

// Baseline is the name of another build of onced.
const Baseline = "baseline"

// Guarded is the name of onced with callers that give each key an order of its own, and once_per.
const Guarded = "guarded"

// Paying is like Guarded, with pays instead of once_per.
const Paying = "paying"

// OfBaseline is the prefix of the systems that run Guarded or Paying on the baseline build.
const OfBaseline = Baseline + "-"

// Encrypted is the name of onced with encryption at rest.
const Encrypted = "encrypted"

// Names lists the names of all systems except Baseline, Guarded, Paying, and Encrypted.
var Names = []string{"onced", "etcd", "nats", "redis", "postgres", "raft", "memory"}

// ErrUnavailable is returned if a system is not installed.
var ErrUnavailable = errors.New("not available on this machine")

// AccountHeader is the header from which the gateways of onced take the tenant.
const AccountHeader = "X-Account"

const (
	readyTimeout = time.Minute
	stopTimeout  = 30 * time.Second
)

// Options describe how to start a system.
type Options struct {
	Dir      string        // new directory for data and logs, which every user can enter
	Onced    string        // path of the onced command
	Etcd     string        // path of the command in lab/bench/etcd
	NATS     string        // path of the command in lab/bench/nats
	Baseline string        // path of another onced command
	Frontend string        // path of this program
	Charge   time.Duration // how long a charge takes
	OneNode  bool          // onced runs as one node, without a gateway
	// GoMaxProcs is the GOMAXPROCS of each server that is written in Go. 0 selects Go's default. It
	// does not apply to separate frontends.
	GoMaxProcs int
	// Disks provides a file system for the data of each server. It may be nil. The caller unmounts them after Close.
	Disks *disks.Pool

	keyFile string // the encryption_key_file of onced, or ""
}

// configure sets what all nodes of onced share.
func (s *System) configure(o Options, n *harness.Node) {
	n.Env = o.env()
	if o.keyFile != "" {
		n.Settings["encryption_key_file"] = o.keyFile
	}
	s.mountErr = errors.Join(s.mountErr, o.Disks.Mount(n.Data))
}

// env returns environment variables for a server.
func (o Options) env() []string {
	if o.GoMaxProcs == 0 {
		return nil
	}
	return []string{fmt.Sprintf("GOMAXPROCS=%d", o.GoMaxProcs)}
}

// System is a running system. The systems other than onced are stores behind a frontend (package
// frontend), which accepts the same HTTP calls as onced.
type System struct {
	APIs     []string         // base URLs that accept reserve, complete, and batch calls
	Gateways []string         // base URLs that accept charges
	Redis    []string         // addresses that speak the Redis protocol; only for onced and Redis
	Data     []string         // data directory of each copy; empty for the memory system
	Cluster  *harness.Cluster // only for onced

	tables   string             // pattern of the files below Data that are not a log
	charges  string             // base URL that counts the charges
	provider *harness.Process   // only for onced
	frontend *harness.Process   // nil for onced and raft, whose nodes serve the calls
	stores   []*harness.Process // the other systems' stores
	mountErr error              // of configure, whose caller accepts no error
}

// Start starts a system and waits until it is ready. Close it even after an error, unless it is
// nil.
func Start(ctx context.Context, name string, o Options) (s *System, err error) {
	switch name {
	case "onced", Guarded, Paying:
		s, err = startOnced(o, o.Onced)
	case Encrypted:
		o.keyFile = filepath.Join(o.Dir, "encryption-keys")
		if err = exec.CommandContext(ctx, o.Onced, "secret", o.keyFile).Run(); err == nil {
			s, err = startOnced(o, o.Onced)
		}
	case Baseline, OfBaseline + Guarded, OfBaseline + Paying:
		s, err = startOnced(o, o.Baseline)
	case "etcd":
		s, err = startMembers(o, o.Etcd, name, "member/snap")
	case "nats":
		s, err = startMembers(o, o.NATS, name, "jetstream/$G/streams")
	case "redis":
		s, err = startRedis(o)
	case "postgres":
		s, err = startPostgres(ctx, o)
	case "raft":
		s, err = startRaft(o)
	case "memory":
		s, err = startFrontend(o, o.Frontend, name, "")
	default:
		return nil, fmt.Errorf("unknown system %q", name)
	}
	if err == nil {
		err = s.WaitReady(ctx)
	}
	return s, err
}

// startOnced starts three nodes that run the given onced command.
func startOnced(o Options, binary string) (*System, error) {
	if o.OneNode {
		return startOneNode(o, binary)
	}
	addr, err := harness.FreeAddr()
	if err != nil {
		return nil, err
	}
	s := &System{tables: "table-*", charges: "http://" + addr}
	s.provider = &harness.Process{
		Args: []string{o.Onced, "provider", "--addr", addr, "--charge", o.Charge.String()}, Log: filepath.Join(o.Dir, "provider.log"),
	}
	if err := s.provider.Start(); err != nil {
		return nil, err
	}
	// All settings that affect the speed have their defaults.
	s.Cluster, err = harness.NewCluster(harness.ClusterOptions{Binary: binary, Dir: o.Dir, Count: 3, Configure: func(n *harness.Node) {
		s.configure(o, n)
		n.Settings["redis_addr"] = n.Redis
		n.Settings["gateway"] = map[string]any{
			"addr": n.Gateway, "upstream": s.charges, "account": "header:" + AccountHeader,
			// A short lease, so that the outcome of requests that a killed gateway held is known
			// within the run.
			"routes": []any{map[string]any{"match": "POST /charge", "key": "required", "lease": "3s"}},
		}
	}})
	if err := errors.Join(err, s.mountErr); err != nil {
		return s, err
	}
	s.update()
	return s, s.Cluster.Start()
}

func startOneNode(o Options, binary string) (*System, error) {
	s := &System{tables: "table-*"}
	configure := func(n *harness.Node) { s.configure(o, n) }
	cluster, err := harness.NewCluster(harness.ClusterOptions{Binary: binary, Dir: o.Dir, Count: 1, Configure: configure})
	if err := errors.Join(err, s.mountErr); err != nil {
		return nil, err
	}
	s.Cluster = cluster
	s.update()
	return s, cluster.Start()
}

// update sets the addresses after the nodes have changed.
func (s *System) update() {
	s.APIs, s.Gateways, s.Redis, s.Data = s.Cluster.URLs(), s.Cluster.Gateways(), nil, nil
	for _, n := range s.Cluster.Nodes {
		s.Redis = append(s.Redis, n.Redis)
		s.Data = append(s.Data, n.Data)
	}
}

// Replace replaces a stopped node of onced by a new one with an empty directory.
func (s *System) Replace(ctx context.Context, old *harness.Node) (*harness.Node, error) {
	n, err := s.Cluster.Replace(ctx, old)
	s.update()
	return n, errors.Join(err, s.mountErr)
}

// storeProcesses returns the processes that store data. In the memory system, that is the frontend.
func (s *System) storeProcesses() (all []*harness.Process) {
	if s.Cluster != nil {
		for _, n := range s.Cluster.Nodes {
			all = append(all, &n.Process)
		}
		return all
	}
	if len(s.stores) == 0 {
		return []*harness.Process{s.frontend}
	}
	return s.stores
}

// processes returns all processes except the payment provider.
func (s *System) processes() []*harness.Process {
	all := s.storeProcesses()
	if s.frontend != nil && !slices.Contains(all, s.frontend) {
		all = append(slices.Clip(all), s.frontend)
	}
	return all
}

// WaitReady waits until the system serves all calls.
func (s *System) WaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if s.Cluster != nil && s.provider == nil {
		return s.Cluster.WaitReady(ctx)
	}
	if s.Cluster != nil {
		return errors.Join(s.Cluster.WaitReady(ctx), harness.Poll(ctx, func() error { return s.get(ctx, s.charges+"/charges", nil) }))
	}
	return harness.Poll(ctx, func() error {
		for _, p := range s.processes() {
			if !p.Running() {
				return harness.Permanent(fmt.Errorf("%s ended: %w\n%s", filepath.Base(p.Args[0]), p.Err(), p.LogTail(8)))
			}
		}
		return s.findReady(ctx)
	})
}

// findReady returns nil if the system serves calls. In the raft system, only the leader does, and
// findReady makes it the only API.
func (s *System) findReady(ctx context.Context) (err error) {
	for _, url := range s.APIs {
		if err = s.get(ctx, url+"/readyz", nil); err == nil {
			s.APIs = []string{url}
			return nil
		}
	}
	return err
}

// get reads a JSON document into v, unless v is nil.
func (s *System) get(ctx context.Context, url string, v any) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: status %d", url, response.StatusCode)
	}
	if v == nil {
		return nil
	}
	return json.NewDecoder(response.Body).Decode(v)
}

// DoubleCharges returns the number of charges so far beyond the first one of each key.
func (s *System) DoubleCharges(ctx context.Context) (int, error) {
	var count struct{ Charges, Keys int }
	err := s.get(ctx, s.charges+"/charges", &count)
	return count.Charges - count.Keys, err
}

// Leader returns the process whose end causes a failover. It returns errors.ErrUnsupported if the
// system does not fail over by itself.
func (s *System) Leader(ctx context.Context) (*harness.Process, error) {
	if s.Cluster != nil {
		leader, err := s.Cluster.WaitLeader(ctx)
		if err != nil {
			return nil, err
		}
		return &leader.Process, nil
	}
	var leader struct{ Member int }
	if err := s.get(ctx, s.APIs[0]+"/leader", &leader); err != nil {
		return nil, err
	}
	if leader.Member < 0 {
		return nil, errors.ErrUnsupported
	}
	return s.stores[leader.Member], nil
}

// Restart stops all processes that store data and starts them again. It does not wait until they
// are ready.
func (s *System) Restart() error {
	if len(s.Data) == 0 {
		return errors.ErrUnsupported
	}
	if err := stopAll(s.storeProcesses()); err != nil {
		return err
	}
	for _, p := range s.storeProcesses() {
		if err := p.Start(); err != nil {
			return err
		}
	}
	return nil
}

func stopAll(processes []*harness.Process) error {
	errs := make([]error, len(processes))
	var stopping sync.WaitGroup
	for i, p := range processes {
		stopping.Go(func() {
			if strings.HasSuffix(p.Log, "postgres.log") {
				_ = p.Signal(syscall.SIGINT) // at SIGTERM, the server would wait for the frontend to disconnect
			}
			errs[i] = p.Stop(stopTimeout)
		})
	}
	stopping.Wait()
	return errors.Join(errs...)
}

// Close stops the system.
func (s *System) Close() error {
	if s.provider != nil {
		s.provider.Kill()
	}
	if s.Cluster != nil {
		s.Cluster.Kill()
		return nil
	}
	return stopAll(s.processes()) // PostgreSQL would leave shared memory behind if it were killed
}
