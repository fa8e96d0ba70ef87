package overload

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/system"
)

// setup is a new cluster with a service, and a generator for one of its entries.
type setup struct {
	generator
	service *service
	cluster *harness.Cluster
	leader  *harness.Node
	gateway harness.Node // runs only for the entry standalone
}

// withSetup starts a setup, warms it up, calls measure, and removes the setup.
func (o Options) withSetup(ctx context.Context, entry string, v Version, measure func(*setup) error) (err error) {
	dir, err := os.MkdirTemp(o.Dir, entry)
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	defer func() { err = errors.Join(err, o.Disks.UnmountAll()) }()
	upstream, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer upstream.Close()
	s := &setup{generator: generator{size: 1}, service: newService()}
	go fasthttp.Serve(upstream, s.service.handle)

	if s.cluster, err = harness.NewCluster(harness.ClusterOptions{Binary: v.Binary, Dir: dir, Count: 3}); err != nil {
		return err
	}
	for _, n := range s.cluster.Nodes {
		if err := o.Disks.Mount(n.Data); err != nil {
			return err
		}
	}
	defer s.cluster.Kill()
	defer s.gateway.Kill()
	s.gateway.Binary, s.gateway.Data = v.Binary, filepath.Join(dir, "gateway")
	if err := s.start(ctx, entry, upstream.Addr()); err != nil {
		return err
	}
	if warmUp := s.closedLoop(ctx, 32, time.Second); warmUp.Latency.Count() == 0 {
		return fmt.Errorf("no payment succeeded during the warm-up: %w", warmUp.LastError)
	}
	return measure(s)
}

func gatewaySettings(addr string, upstream net.Addr) harness.Settings {
	return harness.Settings{
		"addr": addr, "service": "shop", "upstream": "http://" + upstream.String(),
		"account": "header:" + system.AccountHeader,
		"routes":  []harness.Settings{{"match": "POST /charge", "wait": "30s"}},
	}
}

func (s *setup) start(ctx context.Context, entry string, upstream net.Addr) (err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if entry == inLeader {
		for _, n := range s.cluster.Nodes {
			n.Settings["gateway"] = gatewaySettings(n.Gateway, upstream)
		}
	}
	if err := s.cluster.Start(); err != nil {
		return err
	}
	if err := s.cluster.WaitReady(ctx); err != nil {
		return err
	}
	if s.leader, err = s.cluster.WaitLeader(ctx); err != nil {
		return err
	}
	s.addr, s.operate = s.leader.Gateway, s.service.throughGateway
	switch entry {
	case api:
		s.addr, s.operate = s.leader.API, s.service.throughAPI
	case batches:
		s.addr, s.operate, s.size = s.leader.API, s.service.throughBatch, batchSize
	case standalone:
		return s.startGateway(ctx, upstream)
	}
	return nil
}

// startGateway starts a standalone gateway on s.addr.
func (s *setup) startGateway(ctx context.Context, upstream net.Addr) (err error) {
	g := &s.gateway
	if g.API, err = harness.FreeAddr(); err != nil {
		return err
	}
	config, secret := g.Data+".yaml", g.Data+".secret"
	settings, err := json.Marshal(harness.Settings{
		"nodes": strings.Join(s.cluster.URLs(), ","), "http_addr": g.API,
		"gateway_secret_file": secret, "gateway": gatewaySettings(s.addr, upstream),
	})
	if err != nil {
		return err
	}
	if err := os.WriteFile(config, settings, 0o600); err != nil {
		return err
	}
	if err := os.WriteFile(secret, []byte(rand.Text()+rand.Text()), 0o600); err != nil {
		return err
	}
	g.Name, g.Log = "the gateway", g.Data+".log"
	g.Args = []string{g.Binary, "gateway", "--config", config}
	if err := g.Process.Start(); err != nil {
		return err
	}
	return s.cluster.WaitReady(ctx, g)
}

// countKeys returns the number of keys in a state.
func (s *setup) countKeys(ctx context.Context, state onced.State) (keys int, err error) {
	keeper, err := client.New(client.Config{Nodes: s.cluster.URLs()})
	if err != nil {
		return 0, err
	}
	defer keeper.Close(ctx)
	request := onced.ListRequest{AllTenants: true, State: state, Limit: onced.MaxListLimit}
	for {
		page, err := keeper.List(ctx, request)
		keys += len(page.Records)
		if err != nil || page.NextCursor == "" {
			return keys, err
		}
		request.Cursor = page.NextCursor
	}
}
