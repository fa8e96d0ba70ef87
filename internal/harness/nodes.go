package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"go.yaml.in/yaml/v3"
)

// This file runs a cluster of onced nodes as separate processes. The demo, the end-to-end
// tests, the benchmark, and fault injection use it:
//
//	c, err := harness.NewCluster(harness.ClusterOptions{Binary: binary, Dir: dir, Count: 3})
//	defer c.Kill()
//	err = c.Start()
//	err = c.WaitReady(ctx)
//	leader, err := c.WaitLeader(ctx)
//	leader.Kill()

// StopTimeout is the time that a node gets to shut down. It exceeds the default drain timeout.
const StopTimeout = 30 * time.Second

// ClusterOptions describe a cluster. Binary, Dir, and Count are required.
type ClusterOptions struct {
	Binary string // path of the onced command
	Dir    string // receives the settings, data, and log of each node
	Count  int    // number of nodes that form the cluster

	// Configure changes a new node before its first start.
	Configure func(n *Node)
	// Command returns the command that runs a node, given the onced command and its arguments. Use
	// it to run nodes in network namespaces.
	Command func(n *Node, args []string) []string
}

// Settings are the contents of a node's configuration file.
type Settings map[string]any

// Node is one onced node. Its fields may be changed while it is stopped.
type Node struct {
	Process // Args is set by Start

	Name     string
	Binary   string // overrides that of the cluster
	API      string // HOST:PORT of each listener
	Gateway  string // unused unless Settings has a gateway
	Peer     string
	Redis    string   // unused unless Settings has a redis_addr
	Data     string   // data directory
	Join     string   // cluster address of a member, for a node that joins a running cluster
	Token    string   // API token for queries, if Settings has a tokens_file
	Settings Settings // override the settings that the package chooses

	cluster *Cluster
}

// Cluster is a group of nodes.
type Cluster struct {
	// Nodes lists the current nodes. Callers may change the list, but not while a method is
	// running.
	Nodes []*Node

	options ClusterOptions
	initial []*Node // nodes that form the cluster at its first start
	created int     // number of nodes created, for their names
}

// NewCluster creates the nodes of a cluster, n1 and up, without starting them.
func NewCluster(o ClusterOptions) (*Cluster, error) {
	c := &Cluster{options: o}
	for range o.Count {
		if _, err := c.add(""); err != nil {
			return nil, err
		}
	}
	c.initial = slices.Clone(c.Nodes)
	return c, nil
}

// Add creates a node that joins the running cluster through member. It does not start the node.
func (c *Cluster) Add(member *Node) (*Node, error) { return c.add(member.Peer) }

func (c *Cluster) add(join string) (*Node, error) {
	c.created++
	name := fmt.Sprintf("n%d", c.created)
	n := &Node{Name: name, Data: filepath.Join(c.options.Dir, name), Join: join, Settings: Settings{}, cluster: c}
	n.Log = n.Data + ".log"
	for _, addr := range []*string{&n.API, &n.Gateway, &n.Peer, &n.Redis} {
		var err error
		if *addr, err = FreeAddr(); err != nil {
			return nil, err
		}
	}
	if c.options.Configure != nil {
		c.options.Configure(n)
	}
	c.Nodes = append(c.Nodes, n)
	return n, nil
}

// Start writes the node's settings and starts it, unless it is running. It does not wait until the
// node is ready.
func (n *Node) Start() error {
	if n.Running() {
		return nil
	}
	o := n.cluster.options
	file := strings.TrimSuffix(n.Log, ".log") + ".yaml"
	text, err := yaml.Marshal(n.settings())
	if err == nil {
		err = os.WriteFile(file, text, 0o600)
	}
	if err != nil {
		return fmt.Errorf("writing the settings of %s: %w", n.Name, err)
	}
	n.Args = []string{cmp.Or(n.Binary, o.Binary), "serve", "--config", file}
	if o.Command != nil {
		n.Args = o.Command(n, n.Args)
	}
	if err := n.Process.Start(); err != nil {
		return fmt.Errorf("starting %s: %w", n.Name, err)
	}
	return nil
}

func (n *Node) settings() Settings {
	all := Settings{"node_id": n.Name, "data_dir": n.Data, "http_addr": n.API, "cluster_addr": n.Peer, "no_auth": true}
	if n.Join != "" {
		all["join"] = n.Join
	} else if initial := n.cluster.initial; len(initial) > 1 {
		var peers []string
		for _, peer := range initial {
			peers = append(peers, peer.Name+"="+peer.Peer)
		}
		all["peers"] = strings.Join(peers, ",")
	}
	for name, value := range n.Settings {
		all[name] = value
	}
	return all
}

// Start starts every node that is not running.
func (c *Cluster) Start() error {
	for _, n := range c.Nodes {
		if err := n.Start(); err != nil {
			return err
		}
	}
	return nil
}

// Stop stops all nodes at the same time.
func (c *Cluster) Stop() error {
	errs := make([]error, len(c.Nodes))
	var stopping sync.WaitGroup
	for i, n := range c.Nodes {
		stopping.Go(func() { errs[i] = n.Stop(StopTimeout) })
	}
	stopping.Wait()
	return errors.Join(errs...)
}

// Kill kills the given nodes, or all nodes if none are given, at the same time.
func (c *Cluster) Kill(nodes ...*Node) {
	var killing sync.WaitGroup
	for _, n := range c.orAll(nodes) {
		killing.Go(n.Kill)
	}
	killing.Wait()
}

func (c *Cluster) orAll(nodes []*Node) []*Node {
	if len(nodes) == 0 {
		return c.Nodes
	}
	return nodes
}

// Except returns the nodes other than the given ones.
func (c *Cluster) Except(nodes ...*Node) []*Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *Node) bool { return slices.Contains(nodes, n) })
}

// WaitReady waits until the given nodes, or all nodes if none are given, are ready. It returns an
// error as soon as one of them has ended.
func (c *Cluster) WaitReady(ctx context.Context, nodes ...*Node) error {
	for _, n := range c.orAll(nodes) {
		err := Poll(ctx, func() error {
			if !n.Running() {
				return Permanent(fmt.Errorf("it ended: %w\n%s", n.Err(), n.LogTail(5)))
			}
			return n.Get(ctx, "/readyz", nil)
		})
		if err != nil {
			return fmt.Errorf("%s is not ready (log: %s): %w", n.Name, n.Log, err)
		}
	}
	return nil
}

// Leader returns the node that reports that it leads in the latest term, or nil if no node does. It
// does not query the nodes in except.
func (c *Cluster) Leader(ctx context.Context, except ...*Node) (leader *Node) {
	var term uint64
	for _, n := range c.Except(except...) {
		s, err := n.Status(ctx)
		if err == nil && s.Role == "leader" && s.Term >= term {
			leader, term = n, s.Term
		}
	}
	return leader
}

// WaitLeader waits until Leader returns a node.
func (c *Cluster) WaitLeader(ctx context.Context, except ...*Node) (leader *Node, err error) {
	err = Poll(ctx, func() error {
		if leader = c.Leader(ctx, except...); leader == nil {
			return errors.New("no node leads")
		}
		return nil
	})
	return leader, err
}

// Replace removes a member from the cluster, kills it, and starts a new node with an empty data
// directory in its place. It does not wait until the new node is ready.
func (c *Cluster) Replace(ctx context.Context, old *Node) (*Node, error) {
	member := c.Except(old)[0]
	if err := member.Delete(ctx, "/v1/cluster/members/"+url.PathEscape(old.Name)+"?reason=replaced"); err != nil {
		return nil, fmt.Errorf("removing %s: %w", old.Name, err)
	}
	old.Kill()
	n, err := c.Add(member)
	if err != nil {
		return nil, err
	}
	last := len(c.Nodes) - 1
	c.Nodes[slices.Index(c.Nodes, old)] = n
	c.Nodes = c.Nodes[:last]
	return n, n.Start()
}

// URLs returns the base URLs of the nodes' APIs.
func (c *Cluster) URLs() (urls []string) {
	for _, n := range c.Nodes {
		urls = append(urls, "http://"+n.API)
	}
	return urls
}

// Gateways returns the base URLs of the nodes' gateways.
func (c *Cluster) Gateways() (urls []string) {
	for _, n := range c.Nodes {
		urls = append(urls, "http://"+n.Gateway)
	}
	return urls
}
