// Command bench compares onced with other stores that services use for idempotency keys: etcd,
// NATS, Redis, and PostgreSQL. Start it with lab/bench/run. docs/internals/benchmark.md describes the
// method. With the argument apps, it measures what protection costs an application. With overload,
// it measures a cluster that receives more than it can handle. With month, it measures a large table.
// With remembered, it measures a table that remembers a month of requests.
//
// The systems run one at a time and take turns, so that other load on the machine affects all of
// them equally.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/onced/onced/lab/bench/frontend"
	"github.com/onced/onced/lab/bench/frontend/postgres"
	"github.com/onced/onced/lab/bench/frontend/raftlog"
	"github.com/onced/onced/lab/bench/frontend/redis"
)

// chargeTime is how long the payment provider takes for a charge.
const chargeTime = 30 * time.Millisecond

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	var err error
	switch {
	case len(os.Args) > 1 && os.Args[1] == "frontend":
		err = serveFrontend(ctx, os.Args[2:])
	case len(os.Args) > 1 && os.Args[1] == "raft":
		err = serveRaft(ctx, os.Args[2:])
	case len(os.Args) > 1 && os.Args[1] == "apps":
		err = runApps(ctx, os.Args[2:])
	case len(os.Args) > 1 && os.Args[1] == "features":
		err = runFeatures(ctx, os.Args[2:])
	case len(os.Args) > 1 && os.Args[1] == "overload":
		err = runOverload(ctx, os.Args[2:])
	case len(os.Args) > 1 && os.Args[1] == "month":
		err = runMonth(ctx, os.Args[2:])
	case len(os.Args) > 1 && os.Args[1] == "remembered":
		err = runRemembered(ctx, os.Args[2:])
	default:
		err = run(ctx, os.Args[1:])
	}
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// serveFrontend runs the frontend as a process of its own: KIND ADDR CHARGE-TIME TARGET.
func serveFrontend(ctx context.Context, args []string) error {
	if len(args) != 4 {
		return fmt.Errorf("frontend: unexpected arguments %q", args)
	}
	charge, err := time.ParseDuration(args[2])
	if err != nil {
		return err
	}
	const connections = 64
	var store frontend.Store = frontend.NewMemory()
	switch args[0] {
	case "redis":
		store = redis.Open(args[3], connections)
	case "postgres":
		if store, err = postgres.Open(ctx, args[3], connections); err != nil {
			return err
		}
	}
	return frontend.Serve(ctx, args[1], store, charge)
}

// serveRaft runs a member of the raft system with its frontend: INDEX ADDR PEER-ADDR,... DIR.
func serveRaft(ctx context.Context, args []string) error {
	if len(args) != 4 {
		return fmt.Errorf("raft: unexpected arguments %q", args)
	}
	index, err := strconv.Atoi(args[0])
	if err != nil {
		return err
	}
	store, err := raftlog.Open(index, strings.Split(args[2], ","), args[3])
	if err != nil {
		return err
	}
	return frontend.Serve(ctx, args[1], store, chargeTime)
}
