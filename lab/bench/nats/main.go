// Command nats runs a NATS server with JetStream, or a frontend with a key-value bucket as its store. It is a
// separate program, so that the rest of the benchmark does not depend on NATS.
//
//	nats member INDEX CLIENT-ADDR PEER-ADDR,... DIR
//	nats frontend nats ADDR CHARGE-TIME CLIENT-ADDR,...
//	nats version
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/onced/onced/lab/bench/frontend"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "nats:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	switch {
	case len(args) == 1 && args[0] == "version":
		fmt.Printf("NATS server %s, nats.go %s\n", server.VERSION, nats.Version)
		return nil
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
		members, err := connect(strings.Split(args[4], ","))
		if err != nil {
			return err
		}
		return frontend.Serve(ctx, args[2], &store{members: members}, chargeTime)
	}
	return fmt.Errorf("unexpected arguments %q", args)
}
