package main

import (
	"fmt"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
)

type moveCommand struct {
	config.Serve
}

// Help returns the details for --help.
func (*moveCommand) Help() string {
	return "Run it as the node's user while the node is stopped, with the settings that onced serve will have at the new address. " +
		"It refuses while the node responds at its old address.\n\n" +
		"Move only the data directory that the node used last. An older copy has forgotten votes, which can lose keys."
}

// Run allows the node to start at the address in its settings.
func (c *moveCommand) Run(a *cli.App, parsed *kong.Context) error {
	s, err := config.Load(c.Serve, isSet(parsed))
	if err != nil {
		return cli.Refuse(err)
	}
	cfg := cluster.Config{
		NodeID: s.NodeID, DataDir: s.DataDir, ClusterAdvertise: s.ClusterAdvertise,
		EncryptionKeys: s.EncryptionKeys, Logger: a.NewLogger("warn", "text"),
	}
	if cfg.TLS, err = s.ClusterTLS(nil); err != nil {
		return cli.Refuse(err)
	}
	from, err := cluster.Move(a.Ctx, cfg)
	switch {
	case cluster.Refused(err):
		return cli.Refuse(err)
	case err != nil:
		return err
	case len(from) == 0:
		fmt.Fprintf(a.Stdout, "%s is already at %s. To move it, first put the new address into peers, or into cluster_advertise if it has no peers.\n", s.NodeID, s.ClusterAdvertise)
	default:
		fmt.Fprintf(a.Stdout, "%s moves from %s to %s when you start it.\n", s.NodeID, strings.Join(from, " or "), s.ClusterAdvertise)
	}
	return nil
}
