package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/admin"
)

type membersCommand struct {
	List   membersList   `cmd:"" help:"Show the members."`
	Add    membersAdd    `cmd:"" hidden:"" passthrough:""`
	Remove membersRemove `cmd:"" help:"Remove a node. Its process stops, and its data directory cannot be used again."`
}

type membersList struct {
	cli.ClusterFlags
}

// Run prints the members.
func (c *membersList) Run(a *cli.App) error {
	var status admin.ClusterStatus
	err := c.TryNodes(a, func(n cli.NodeAPI) error { return n.Call(a.Ctx, http.MethodGet, "/v1/cluster", nil, &status) })
	if err != nil {
		return err
	}
	if c.JSON() {
		return json.NewEncoder(a.Stdout).Encode(map[string][]admin.Member{"members": status.Members})
	}
	t := cli.NewTable(a.Stdout)
	fmt.Fprintln(t, "NODE\tROLE\tVOTER\tADDRESS")
	for _, m := range status.Members {
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\n", m.ID, m.Role, yesNo(m.Voter), cli.Printable(m.Address))
	}
	return t.Flush()
}

// membersAdd refuses a command of earlier releases with an explanation.
type membersAdd struct {
	Arguments []string `arg:"" optional:""`
}

// Run names the replacement.
func (*membersAdd) Run() error {
	return cli.Refuse(errors.New("onced members add no longer exists; " +
		"start the new node with --join and the cluster address of any member, and it adds itself"))
}

type membersRemove struct {
	cli.ClusterFlags
	ID     string `arg:"" help:"Name of the node to remove."`
	Force  bool   `help:"Remove the node even if no majority of the remaining nodes responds. The cluster then stops until a majority does."`
	Reason string `placeholder:"TEXT" help:"Reason for the audit log."`
}

// Run removes a member.
func (c *membersRemove) Run(a *cli.App) error {
	if err := peer.CheckNodeID(c.ID); err != nil {
		return cli.Refuse(err)
	}
	query := url.Values{}
	if c.Force {
		query.Set("force", "true")
	}
	if c.Reason != "" {
		query.Set("reason", c.Reason)
	}
	path := (&url.URL{Path: "/v1/cluster/members/" + c.ID, RawQuery: query.Encode()}).String()
	attempts := 0
	err := c.TryNodes(a, func(n cli.NodeAPI) error {
		attempts++
		err := n.Call(a.Ctx, http.MethodDelete, path, nil, nil)
		if attempts > 1 && cli.HasStatus(err, http.StatusNotFound) {
			return nil // An earlier attempt, whose response was lost, removed the node.
		}
		return err
	})
	if err != nil {
		return err
	}
	fmt.Fprintf(a.Stdout, "%s was removed.\n", c.ID)
	return nil
}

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
