package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/terminal"
)

type compareCommand struct {
	cli.ClusterFlags
}

// Help returns the details for --help.
func (*compareCommand) Help() string {
	return "The exit code is 1 if keys differ, and 3 if a node is left out. With --output json, each key is one line. See " + replicas.Guide + "."
}

// Run compares one range after the other. It prints each difference at once, because there can be millions.
func (c *compareCommand) Run(a *cli.App) error {
	bar := terminal.NewBar(a.Stderr)
	bar.Begin("compare", "keys")
	var page replicas.Page
	var cursor string
	var compared, differences int
	// Another node continues at the same cursor.
	err := c.TryNodes(a, func(n cli.NodeAPI) error {
		for {
			page = replicas.Page{}
			err := n.CallWithin(a.Ctx, cli.WriteTimeout, http.MethodGet, "/v1/cluster/comparison?cursor="+cursor, nil, &page)
			if err != nil {
				return err
			}
			if len(page.Differences) > 0 {
				bar.Finish()
			}
			for _, d := range page.Differences {
				c.print(a, d)
			}
			compared += page.Compared
			differences += len(page.Differences)
			cursor = page.NextCursor
			if cursor == "" {
				return nil
			}
			bar.Step(compared, max(page.Total, compared+1))
		}
	})
	bar.Finish()
	if err != nil {
		return err
	}
	fmt.Fprintf(a.Stderr, "Compared %s keys on %s. Keys that differ: %s.\n",
		terminal.Thousands(compared), strings.Join(page.Nodes, ", "), terminal.Thousands(differences))
	if len(page.LeftOut) > 0 {
		fmt.Fprintf(a.Stderr, "Not compared in full: %s. Such a node is down or far behind.\n", strings.Join(page.LeftOut, ", "))
	}
	switch {
	case differences > 0:
		return fmt.Errorf("the tables differ, and the majority can be wrong: replace no node before you have read %s", replicas.Guide)
	case len(page.LeftOut) > 0:
		return cli.ExitCode(cli.ExitDegraded)
	}
	return nil
}

func (c *compareCommand) print(a *cli.App, d replicas.Difference) {
	if c.JSON() {
		_ = json.NewEncoder(a.Stdout).Encode(d) // The exit code reports the difference anyway.
		return
	}
	fmt.Fprintf(a.Stdout, "tenant %q, scope %q, key %q\n", d.Tenant, d.Scope, d.Key)
	for _, node := range slices.Sorted(maps.Keys(d.Holds)) {
		fmt.Fprintf(a.Stdout, "  %s: %s\n", node, d.Holds[node])
	}
}

type incidentCommand struct {
	Clear incidentClear `cmd:"" help:"End the alert about tables that differed, after you have checked the keys in doubt."`
}

type incidentClear struct {
	cli.ClusterFlags
}

// Run clears the incident, and prints it a last time.
func (c *incidentClear) Run(a *cli.App) error {
	var response struct {
		Cleared string `json:"cleared"`
	}
	err := c.TryNodes(a, func(n cli.NodeAPI) error {
		return n.Call(a.Ctx, http.MethodDelete, "/v1/cluster/incident", nil, &response)
	})
	switch {
	case err != nil:
		return err
	case c.JSON():
		return json.NewEncoder(a.Stdout).Encode(response)
	case response.Cleared == "":
		fmt.Fprintln(a.Stdout, "The cluster has no incident.")
	default:
		fmt.Fprintf(a.Stdout, "Cleared: %s.\n", response.Cleared)
	}
	return nil
}
