package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/lab/testenv"
)

// lab holds the processes and servers that the scenarios share.
type lab struct {
	command  []string // starts a driver
	dir      string
	patience time.Duration // limits a job, and all retries of a job

	isConcurrent bool // The driver accepts arrays of jobs.
	needsBatches bool // A concurrent scenario fails unless its fault hits a batch.

	main     site
	restored site // has the backup of main from before the first scenario
	foreign  site
	provider string // URL

	serial   atomic.Int64 // numbers trials and drivers
	trials   sync.Map     // by ID
	cleanups []func()
}

// site is a cluster, and the drivers that call it through proxies.
type site struct {
	*harness.Cluster
	drivers *pool
}

func (l *lab) start(ctx context.Context) error {
	binary, err := testenv.Binary(l.dir)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	token, line, err := tokens.New("default", tokens.RoleGateway|tokens.RoleBackup, "conform")
	if err != nil {
		return err
	}
	tokensFile, backup := filepath.Join(l.dir, "tokens"), filepath.Join(l.dir, "backup")
	if err := os.WriteFile(tokensFile, []byte(line), 0o600); err != nil {
		return err
	}
	for s, count := range map[*site]int{&l.main: 3, &l.restored: 1, &l.foreign: 1} {
		dir, err := os.MkdirTemp(l.dir, "cluster")
		if err != nil {
			return err
		}
		s.Cluster, err = harness.NewCluster(harness.ClusterOptions{Binary: binary, Dir: dir, Count: count, Configure: func(n *harness.Node) {
			n.Token, n.Settings = token, harness.Settings{"no_auth": false, "tokens_file": tokensFile}
			l.cleanups = append(l.cleanups, n.Kill)
		}})
		if err != nil {
			return err
		}
	}
	l.provider = l.serve(l.provide)
	// Some scenarios keep a driver busy while they need another one, so main needs more drivers than there are of those.
	if err := l.open(ctx, &l.main, 8); err != nil {
		return err
	}
	for _, args := range [][]string{
		{binary, "backup", backup},
		{binary, "restore", "--data-dir", l.restored.Nodes[0].Data, "--node-id", "n1", backup},
	} {
		p := harness.Process{Args: args, Env: l.main.drivers.env, Log: backup + ".log"}
		if err := p.Start(); err != nil {
			return err
		}
		if p.ExitCode() != 0 {
			return fmt.Errorf("onced %s: %s", args[1], p.LogTail(5))
		}
	}
	if err := l.open(ctx, &l.restored, 1); err != nil {
		return err
	}
	return l.open(ctx, &l.foreign, 0)
}

// open starts the nodes of a site and their proxies.
func (l *lab) open(ctx context.Context, s *site, drivers int) error {
	if err := s.Start(); err != nil {
		return err
	}
	if err := s.WaitReady(ctx); err != nil {
		return err
	}
	var id string
	err := harness.Poll(ctx, func() error {
		status, err := s.Nodes[0].Status(ctx)
		id = status.ClusterID
		return err
	})
	var urls []string
	for _, n := range s.Nodes {
		urls = append(urls, l.serve(proxy{l, n, id}.serve))
	}
	s.drivers = l.newPool(drivers, "ONCED_NODES="+strings.Join(urls, ","), "ONCED_TOKEN="+s.Nodes[0].Token, "ONCED_CLUSTER_ID="+id)
	l.cleanups = append(l.cleanups, s.drivers.close)
	return err
}

func (l *lab) serve(handler http.HandlerFunc) (url string) {
	server := httptest.NewServer(handler)
	l.cleanups = append(l.cleanups, func() { server.Config.Close() })
	return server.URL
}

func (l *lab) close() {
	for _, cleanup := range l.cleanups {
		cleanup()
	}
}
