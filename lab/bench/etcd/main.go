// Command etcd runs an etcd member, or a frontend with etcd as its store. It is a separate program,
// so that the rest of the benchmark does not depend on etcd's server.
//
//	etcd member INDEX CLIENT-ADDR PEER-ADDR,... DIR
//	etcd frontend etcd ADDR CHARGE-TIME CLIENT-ADDR,...
package main

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/server/v3/embed"

	"github.com/onced/onced/lab/bench/frontend"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "etcd:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	switch {
	case len(args) == 5 && args[0] == "member":
		index, err := strconv.Atoi(args[1])
		if err != nil {
			return err
		}
		return runMember(ctx, index, args[2], strings.Split(args[3], ","), args[4])
	case len(args) == 5 && args[0] == "frontend":
		chargeTime, err := time.ParseDuration(args[3])
		if err != nil {
			return err
		}
		store, err := open(strings.Split(args[4], ","))
		if err != nil {
			return err
		}
		return frontend.Serve(ctx, args[2], store, chargeTime)
	}
	return fmt.Errorf("unexpected arguments %q", args)
}

// runMember runs a member with etcd's default settings until ctx ends.
func runMember(ctx context.Context, index int, client string, peers []string, dir string) error {
	name := func(i int) string { return fmt.Sprintf("member%d", i) }
	urls := func(addr string) []url.URL { return []url.URL{{Scheme: "http", Host: addr}} }
	cfg := embed.NewConfig()
	cfg.Name, cfg.Dir, cfg.LogLevel = name(index), dir, "warn"
	cfg.ListenClientUrls, cfg.AdvertiseClientUrls = urls(client), urls(client)
	cfg.ListenPeerUrls, cfg.AdvertisePeerUrls = urls(peers[index]), urls(peers[index])
	var members []string
	for i, peer := range peers {
		members = append(members, name(i)+"=http://"+peer)
	}
	cfg.InitialCluster = strings.Join(members, ",")
	cfg.QuotaBackendBytes = 16 << 30 // the default is too small for some workloads
	// By default, etcd keeps every revision, so expired keys would never free their space.
	cfg.AutoCompactionMode, cfg.AutoCompactionRetention = embed.CompactorModePeriodic, "30s"
	e, err := embed.StartEtcd(cfg)
	if err != nil {
		return fmt.Errorf("starting the member: %w", err)
	}
	defer e.Close()
	select {
	case <-ctx.Done():
		return nil
	case err := <-e.Err():
		return err
	}
}
