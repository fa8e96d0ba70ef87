package apps

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/system"
)

const (
	timeout  = time.Minute // for the start of a process, and for a request
	logLines = 30          // of a process that has failed
)

// These are the names of the variants in the report.
const (
	bare      = "bare"
	withRedis = "Redis"
	baseline  = "baseline"
	current   = "onced middleware"
)

// setup owns the processes with which one application is measured.
type setup struct {
	Options
	name      string
	cluster   *harness.Cluster
	redisAddr string
	processes []*harness.Process // all except the nodes
	shopEnv   []string           // further variables for the next application

	adminToken, serviceToken string // "" if the nodes need none
}

func (s *setup) close() {
	s.Progress.Finish()
	for _, p := range s.processes {
		p.KillGroup()
	}
	if s.cluster != nil {
		s.cluster.Kill()
	}
}

// startVariants starts all variants of the application. The bare one is the first.
func (s *setup) startVariants(ctx context.Context) ([]*variant, error) {
	if s.name == Wrapper {
		return s.startNodeShops(ctx)
	}
	shop, err := s.startShop(ctx, s.name, unprotected, root())
	if err != nil {
		return nil, err
	}
	variants := []*variant{newVariant(bare, unprotected, shop.addr, shop, nil)}
	if s.name == Gateway {
		gateways, err := s.startGateways(ctx, shop)
		return append(variants, gateways...), err
	}
	v, err := s.startWithRedis(ctx)
	if err != nil {
		return nil, err
	}
	variants = append(variants, v)
	if err := s.startCluster(ctx, ""); err != nil {
		return nil, err
	}
	if s.Baseline != "" {
		if v, err = s.startMiddleware(ctx, baseline, s.Baseline); err != nil {
			return nil, err
		}
		variants = append(variants, v)
	}
	v, err = s.startMiddleware(ctx, current, root())
	return append(variants, v), err
}

// startRedis starts a Redis server that keeps its keys only in memory.
func (s *setup) startRedis(ctx context.Context) (redis *harness.Process, err error) {
	if s.redisAddr, err = harness.FreeAddr(); err != nil {
		return nil, err
	}
	host, port, _ := net.SplitHostPort(s.redisAddr)
	redis = &harness.Process{Args: []string{"redis-server", "--bind", host, "--port", port, "--dir", s.Dir, "--save", "",
		"--maxmemory", "1gb", "--maxmemory-policy", "volatile-ttl"}}
	if err := s.start(ctx, redis, s.redisAddr); err != nil {
		return nil, fmt.Errorf("starting Redis (Debian: apt-get install redis-server): %w", err)
	}
	return redis, nil
}

// startWithRedis starts Redis, and the variant that uses it.
func (s *setup) startWithRedis(ctx context.Context) (*variant, error) {
	redis, err := s.startRedis(ctx)
	if err != nil {
		return nil, err
	}
	shop, err := s.startShop(ctx, s.name, byRedis, root())
	if err != nil {
		return nil, err
	}
	return newVariant(withRedis, byRedis, shop.addr, shop, []int{redis.PID()}), nil
}

// startMiddleware starts a variant with the middleware of a source tree.
func (s *setup) startMiddleware(ctx context.Context, name, source string) (*variant, error) {
	shop, err := s.startShop(ctx, s.name, byOnced, source)
	if err != nil {
		return nil, err
	}
	return newVariant(name, byOnced, shop.addr, shop, s.nodePIDs()), nil
}

// startGateways starts a cluster in front of a shop. A follower has a variant of its own, because it must call the leader.
func (s *setup) startGateways(ctx context.Context, shop *shop) ([]*variant, error) {
	if err := s.startCluster(ctx, "http://"+shop.addr); err != nil {
		return nil, err
	}
	leader, err := s.cluster.WaitLeader(ctx)
	if err != nil {
		return nil, err
	}
	variants := []*variant{newVariant("leader's gateway", byOnced, leader.Gateway, shop, s.nodePIDs())}
	if followers := s.cluster.Except(leader); len(followers) > 0 {
		variants = append(variants, newVariant("follower's gateway", byOnced, followers[0].Gateway, shop, s.nodePIDs()))
	}
	return variants, nil
}

// startCluster starts nodes with default settings. They have gateways unless upstream is empty.
func (s *setup) startCluster(ctx context.Context, upstream string) (err error) {
	s.cluster, err = harness.NewCluster(harness.ClusterOptions{Binary: s.Onced, Dir: s.Dir, Count: s.Nodes, Configure: func(n *harness.Node) {
		n.Settings["redis_addr"] = n.Redis
		if s.adminToken != "" {
			n.Token, n.Settings["no_auth"], n.Settings["tokens_file"] = s.adminToken, false, s.tokensFile()
		}
		if upstream != "" {
			n.Settings["gateway"] = map[string]any{
				"addr": n.Gateway, "upstream": upstream, "account": "header:" + system.AccountHeader,
				"routes": []any{map[string]any{"match": "POST /charge", "wait": "30s"}},
			}
		}
	}})
	if err != nil {
		return err
	}
	for _, n := range s.cluster.Nodes {
		if err := s.Disks.Mount(n.Data); err != nil {
			return err
		}
	}
	if err := s.cluster.Start(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return s.cluster.WaitReady(ctx)
}

func (s *setup) nodePIDs() (pids []int) {
	for _, n := range s.cluster.Nodes {
		pids = append(pids, n.PID())
	}
	return pids
}

// start starts a process, and waits until it listens on addr.
func (s *setup) start(ctx context.Context, p *harness.Process, addr string) error {
	p.Log = filepath.Join(s.Dir, fmt.Sprintf("process%d.log", len(s.processes)))
	if err := p.Start(); err != nil {
		return err
	}
	s.processes = append(s.processes, p)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return harness.Poll(ctx, func() error {
		if !p.Running() {
			return harness.Permanent(fmt.Errorf("%w\n%s", p.Err(), p.LogTail(logLines)))
		}
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}
