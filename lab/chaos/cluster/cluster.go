//go:build linux

// Package cluster runs the cluster that the campaign tests: three nodes with gateways, a gateway
// without a node, and the payment provider behind them. A private service can run beside these, with its own
// gateways and backend. The package can inject faults into each node's process, network, disk, and clock.
//
// A node runs as a process in its own network namespace with its own disk, as a process on the
// loopback network, or as a container of the shipped image. Only the first option supports all
// faults. The namespaces and disks belong to a mount and a network namespace that scripts/chaos
// creates. They disappear when the campaign ends.
//
// A node has one of three seats. Its API and gateway addresses belong to the seat, and a
// replacement takes them over. Its cluster address does not, so that no message for the old node
// reaches the new one.
package cluster

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/internal/access"
)

// Size is the number of nodes.
const Size = 3

// requestTimeout is the nodes' --request-timeout. It is shorter than most faults, so that calls
// fail.
const requestTimeout = 2 * time.Second

// chargeTime is how long the payment provider takes for a charge.
const chargeTime = 15 * time.Millisecond

// Options describe a cluster.
type Options struct {
	Binary string // the onced command, built with faults
	Dir    string // receives settings, logs, and data
	Seed   uint64 // decides which packets a bad link loses
	// Plain gives the nodes their default settings, and keeps their data on the disk of Dir. Faults of disks and clocks
	// then do not work.
	Plain bool
	// Encrypt gives the nodes an encryption key.
	Encrypt bool
	// Private adds a private service. The nodes then require API tokens.
	Private bool
	// Duration is how long clients will write. It decides the size of the disks.
	Duration time.Duration
}

// Cluster is the cluster under test. Only one goroutine may use it, except for Nodes, Seat, and Compare.
type Cluster struct {
	Incidents Incidents

	options  Options
	nodes    *harness.Cluster
	network  *network   // nil unless the nodes have their own network namespaces
	project  *project   // nil unless the nodes are containers
	provider string     // base URL of the payment provider
	services []*Service // the default service comes first
	close    func()     // stops the provider

	keys [][crypt.KeyBytes]byte // the content of keyFile

	mu             sync.Mutex
	seats          [Size]*Node
	removed        []*Node
	unexpectedEnds []string // descriptions for nodes that have since been restarted
}

// Isolated reports whether this process has its own mount and network namespace.
func Isolated() bool { return os.Getenv("ONCED_CHAOS_ISOLATED") != "" }

// New creates a cluster of processes and starts the payment provider. It does not start the nodes.
func New(o Options) (*Cluster, error) {
	c, host := &Cluster{options: o, close: func() {}}, "127.0.0.1"
	if Isolated() {
		var err error
		if c.network, err = newNetwork(o.Seed); err != nil {
			return nil, err
		}
		host = hostIP
	}
	payments, err := harness.NewProvider(net.JoinHostPort(host, "0"), chargeTime)
	if err != nil {
		return nil, err
	}
	c.provider, c.close = payments.URL(), payments.Close
	first, err := c.addService(onced.DefaultService, access.Default, host)
	if err != nil {
		return c, err
	}
	if err := os.WriteFile(c.tokensFile(), []byte(access.TokensFile()), 0o600); err != nil {
		return c, err
	}
	if err := os.WriteFile(c.secretFile(), []byte(rand.Text()+rand.Text()), 0o600); err != nil {
		return c, err
	}
	if err := c.addKey(); err != nil {
		return c, err
	}
	c.nodes, err = harness.NewCluster(harness.ClusterOptions{Binary: o.Binary, Dir: o.Dir, Count: Size, Command: c.command})
	if err != nil {
		return c, err
	}
	for seat, n := range c.nodes.Nodes {
		if c.seats[seat], err = c.newNode(n, seat); err != nil {
			return c, err
		}
	}
	first.inNodes = c.nodes.Gateways()
	if err := c.addGateway(first); err != nil || !o.Private {
		return c, err
	}
	second, err := c.addService(access.PrivateService, access.Private, host)
	if err != nil {
		return c, err
	}
	// With two gateways, the keys of an order can meet in the cluster.
	return c, errors.Join(c.addGateway(second), c.addGateway(second))
}

func (c *Cluster) tokensFile() string { return filepath.Join(c.options.Dir, "tokens") }

func (c *Cluster) secretFile() string { return filepath.Join(c.options.Dir, "secret") }

// command returns the command that runs a node in its network namespace.
func (c *Cluster) command(n *harness.Node, args []string) []string {
	if c.network == nil {
		return args
	}
	ip, _, _ := strings.Cut(n.API, ":")
	return append([]string{"ip", "netns", "exec", ip}, args...)
}

// Nodes returns the current nodes in the order of their seats.
func (c *Cluster) Nodes() []*Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.seats[:])
}

// Seat returns the name of the node in a seat and how often it was started. Any goroutine may call
// it.
func (c *Cluster) Seat(seat int) (name string, starts int) {
	n := c.Nodes()[seat]
	return n.Name, n.Starts()
}

// Starts returns how often the named node was started, or 0 if it was removed.
func (c *Cluster) Starts(name string) int {
	for _, n := range c.Nodes() {
		if n.Name == name {
			return n.Starts()
		}
	}
	return 0
}

// Except returns the nodes other than n.
func (c *Cluster) Except(n *Node) []*Node {
	return slices.DeleteFunc(c.Nodes(), func(other *Node) bool { return other == n })
}

// URLs returns the base URLs of the nodes' APIs, by seat.
func (c *Cluster) URLs() []string { return c.nodes.URLs() }

// RedisAddrs returns the addresses of the nodes' Redis ports, by seat. Containers have none.
func (c *Cluster) RedisAddrs() (addrs []string) {
	for _, n := range c.Nodes() {
		if n.Redis != "" {
			addrs = append(addrs, n.Redis)
		}
	}
	return addrs
}

// Start starts every node and gateway that is not running.
func (c *Cluster) Start() error {
	for _, g := range c.standaloneGateways() {
		if g.Running() {
			continue
		}
		if err := g.Start(); err != nil {
			return err
		}
	}
	for _, n := range c.Nodes() {
		if err := n.Start(); err != nil {
			return err
		}
	}
	return nil
}

// Close kills all nodes. It removes their disks or, if they are containers, everything that belongs
// to them.
func (c *Cluster) Close() error {
	c.close()
	if c.project != nil {
		c.saveLogs()
		return c.project.remove()
	}
	for _, g := range c.standaloneGateways() {
		g.Kill()
	}
	for _, s := range c.services {
		s.Shop.Close()
	}
	for _, n := range append(c.Nodes(), c.removed...) {
		if n != nil {
			n.Kill()
			n.unmountDisk()
		}
	}
	return nil
}

// Roles returns the leader and the other nodes. If there is no leader, it returns the first node in
// the leader's place.
func (c *Cluster) Roles(ctx context.Context) (leader *Node, others []*Node) {
	all := c.Nodes()
	i := slices.Index(c.nodes.Nodes, c.nodes.Leader(ctx))
	leader = all[max(i, 0)]
	return leader, c.Except(leader)
}

// WaitLeader waits until a node leads.
func (c *Cluster) WaitLeader(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := c.nodes.WaitLeader(ctx)
	return err
}

// WaitReady waits until every node is ready and all nodes see each other as voters. A node that has
// just joined is not a voter yet, and a fault on another node could then take away the majority.
// WaitReady restarts nodes that a fault has stopped.
func (c *Cluster) WaitReady(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for _, n := range c.Nodes() {
		err := harness.Poll(ctx, func() error {
			if !n.Running() && n.MayEnd { // after a disk error, a node can take some time to end
				return errors.Join(errors.New("restarted"), n.Start())
			}
			return n.ready(ctx)
		})
		if err != nil {
			return fmt.Errorf("%s is not ready within %s: %w", n.Name, timeout, err)
		}
	}
	return harness.Poll(ctx, func() error {
		for _, n := range c.Nodes() {
			status, err := n.Status(ctx)
			if err != nil {
				return err
			}
			for _, other := range c.Nodes() {
				isVoter := func(m admin.Member) bool { return m.ID == other.Name && m.Voter }
				if !slices.ContainsFunc(status.Members, isVoter) {
					return fmt.Errorf("%s reports that %s is not a voter", n.Name, other.Name)
				}
			}
		}
		return nil
	})
}

// Replace removes a node from the cluster and lets a new node with an empty disk join in its seat.
// Both other nodes must be healthy. Replace does not wait until the new node is ready.
func (c *Cluster) Replace(ctx context.Context, old *Node) error {
	old.MayEnd = true
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	others := c.Except(old)
	try := 0
	err := harness.Poll(ctx, func() error {
		try++
		err := others[try%len(others)].Delete(ctx, "/v1/cluster/members/"+old.Name+"?reason=replaced")
		if err != nil && strings.Contains(err.Error(), "status 404") {
			return nil // removed by an earlier try
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("removing %s: %w", old.Name, err)
	}
	n, err := c.takeSeat(old, others[0])
	if err != nil {
		return err
	}
	return n.Start()
}

// takeSeat kills a node, deletes its data, and gives its seat to a new node, which will join through member. It does not
// start the new node.
func (c *Cluster) takeSeat(old, member *Node) (*Node, error) {
	old.Kill()
	if err := os.RemoveAll(old.Data); err != nil {
		return nil, err
	}
	added, err := c.nodes.Add(member.Node)
	if err != nil {
		return nil, err
	}
	n, err := c.newNode(added, old.seat)
	if err != nil {
		return nil, err
	}
	c.nodes.Nodes = c.nodes.Nodes[:Size]
	c.nodes.Nodes[old.seat] = added
	c.mu.Lock()
	c.seats[old.seat], c.removed = n, append(c.removed, old)
	c.mu.Unlock()
	return n, nil
}

// WaitCancels waits until no node has to cancel a reservation whose caller received a 503.
func (c *Cluster) WaitCancels(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return harness.Poll(ctx, func() error {
		for _, n := range c.Nodes() {
			metrics, err := n.Metrics(ctx)
			if err != nil {
				return err
			}
			if pending := metrics["onced_pending_cancels"]; pending != 0 {
				return fmt.Errorf("%s has %v pending cancels", n.Name, pending)
			}
		}
		return nil
	})
}

// BatchOperations returns the operations in batches that the nodes have counted since their last start. It ignores nodes
// that do not respond.
func (c *Cluster) BatchOperations(ctx context.Context) (sum float64) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for _, n := range c.Nodes() {
		metrics, _ := n.Metrics(ctx)
		for name, value := range metrics {
			if strings.HasPrefix(name, "onced_batch_operations_total") {
				sum += value
			}
		}
	}
	return sum
}

// CompareTables waits until all nodes have applied the same log entries, and returns an error if
// their tables differ. Clients must not write in the meantime.
func (c *Cluster) CompareTables(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	sums, err := c.nodes.WaitChecksums(ctx)
	if err != nil {
		return err
	}
	for i, sum := range sums {
		if sum != sums[0] {
			return fmt.Errorf("the tables of %s and %s differ at index %d: checksums %x and %x",
				c.nodes.Nodes[0].Name, c.nodes.Nodes[i].Name, sum.Index, sums[0].Sum, sum.Sum)
		}
	}
	return nil
}

// Charges waits until no charge is in flight and returns all charges of the payment provider.
func (c *Cluster) Charges(ctx context.Context) (*harness.Ledger, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return harness.ReadLedger(ctx, c.provider)
}

// Failures describes the nodes that ended without a fault that explains it, and those that logged a
// panic or a data race. It ignores nodes whose files were damaged.
func (c *Cluster) Failures() []string {
	c.saveLogs()
	c.mu.Lock()
	failures, all := slices.Clone(c.unexpectedEnds), append(slices.Clone(c.seats[:]), c.removed...)
	c.mu.Unlock()
	for _, n := range all {
		if end := n.unexpectedEnd(); end != "" {
			failures = append(failures, end)
		}
		if !n.Damaged {
			failures = append(failures, loggedFailures(n.Name, n.Log)...)
		}
	}
	for _, g := range c.standaloneGateways() {
		failures = append(failures, loggedFailures(g.name, g.Log)...)
	}
	return failures
}

// loggedFailures describes the panics and data races in a log file.
func loggedFailures(name, file string) (failures []string) {
	log, err := os.ReadFile(file)
	if err != nil {
		return nil
	}
	for _, text := range []string{"DATA RACE", "panic: ", "fatal error: "} {
		if i := bytes.Index(log, []byte(text)); i >= 0 {
			line, _, _ := bytes.Cut(log[i:], []byte("\n"))
			failures = append(failures, fmt.Sprintf("%s logged %q", name, line))
		}
	}
	return failures
}

// saveLogs writes the containers' logs to files. Nodes that are processes do so themselves.
func (c *Cluster) saveLogs() {
	if c.project == nil {
		return
	}
	for _, n := range c.Nodes() {
		c.project.saveLog(n.Name, n.Log)
	}
}
