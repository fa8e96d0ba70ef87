package main

import (
	"context"
	"fmt"
	"net/url"

	"github.com/nats-io/nats-server/v2/server"
)

// memberConfig has the default settings, except that each write to a Raft log is synced.
const memberConfig = `
server_name: %q
listen: %q
jetstream { store_dir: %q, sync_interval: always }
cluster { name: bench, listen: %q }
`

func memberName(index int) string { return fmt.Sprintf("member%d", index) }

// runMember runs a server until ctx ends.
func runMember(ctx context.Context, index int, client string, peers []string, dir string) error {
	options := &server.Options{NoSigs: true}
	config := fmt.Sprintf(memberConfig, memberName(index), client, dir, peers[index])
	if err := options.ProcessConfigString(config); err != nil {
		return fmt.Errorf("configuring the server: %w", err)
	}
	for _, peer := range peers {
		options.Routes = append(options.Routes, &url.URL{Scheme: "nats", Host: peer})
	}
	s, err := server.NewServer(options)
	if err != nil {
		return fmt.Errorf("creating the server: %w", err)
	}
	s.ConfigureLogger()
	s.Start()
	defer context.AfterFunc(ctx, s.Shutdown)()
	s.WaitForShutdown()
	return nil
}
