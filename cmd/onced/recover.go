package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cmd/onced/internal/cli"
)

type recoverCommand struct {
	offlineFlags
	Before *uint64 `placeholder:"INDEX" help:"Discard this log entry and all later ones, if no node can apply it."`
	Yes    string  `placeholder:"CLUSTER_ID" help:"Confirm with the cluster's ID instead of typing it."`
}

// Run describes the consequences, asks for confirmation, and creates the new cluster.
func (c *recoverCommand) Run(a *cli.App) (err error) {
	settings, err := c.config(a)
	if err != nil {
		return err
	}
	settings.Before = c.Before
	recovery, err := cluster.PlanRecovery(settings)
	if err != nil {
		return cli.OfflineError(err)
	}
	defer func() { err = errors.Join(err, recovery.Close()) }()
	printPlan(a.Stdout, recovery.Plan)
	if lost, err := recovery.HasLostEntries(); err != nil {
		return err
	} else if lost {
		fmt.Fprint(a.Stdout, `
WARNING: This node has keys that its cluster has lost, and lacks the cluster's
later keys. If the cluster still runs, do not recover this node. See
docs/backup.md#bring-back-lost-keys.
`)
	}
	confirmed := c.Yes
	if confirmed == "" {
		fmt.Fprint(a.Stdout, "\nType the cluster's ID to continue: ")
		confirmed = a.ReadLine()
	}
	if confirmed != recovery.Plan.ClusterID {
		return cli.Refuse(fmt.Errorf("nothing was changed, because %.80q is not the cluster's ID", confirmed))
	}
	id, origin, err := recovery.Run()
	if err != nil {
		return err
	}
	fmt.Fprintf(a.Stdout, "\nCreated the new cluster %s with node %s as its only member.\n", id, c.NodeID)
	printNewGap(a.Stdout, origin.Routes)
	printSuspendedTokens(a, origin.SuspendedTokens)
	fmt.Fprint(a.Stdout, nextSteps)
	return nil
}

// printPlan prints what a person must know before a recovery.
func printPlan(w io.Writer, p cluster.RecoveryPlan) {
	members := []string{}
	for _, m := range p.Members {
		members = append(members, m.ID+" at "+m.Address)
	}
	t := cli.NewTable(w)
	fmt.Fprintf(t, "cluster\t%s\n", p.ClusterID)
	fmt.Fprintf(t, "this node\t%s\n", p.NodeID)
	fmt.Fprintf(t, "last known members\t%s\n", strings.Join(members, ", "))
	fmt.Fprintf(t, "last log entry\tterm %d, index %d, written at %s\n", p.LastTerm, p.LastIndex, p.LastStamp.Format(time.RFC3339))
	fmt.Fprintf(t, "last entry in the table\tindex %d\n", p.Applied)
	for _, call := range p.Calls {
		fmt.Fprintf(t, "first discarded entry\t%s\n", call)
	}
	t.Flush()
	if p.Removed {
		fmt.Fprintln(w, "\nWARNING: This node was removed from the cluster. It does not have later records.")
	}
	if p.Discarded > 0 {
		fmt.Fprintf(w, `
Continue only if EVERY node says that entry %d cannot be applied.

  - That entry and all later ones, %d in total, are DISCARDED. If any node has
    applied them, acknowledged keys are lost.
  - Stop the call that caused it, or the new cluster fails too.
`, p.LastIndex+1-p.Discarded, p.Discarded)
	} else {
		fmt.Fprintf(w, `
Recover a cluster only if a majority of its nodes is lost for good.

  - Records that other nodes have acknowledged and this node does not have are
    LOST. If clients retry those requests, the operations run again, except on
    routes with a lookup. Choose the node whose last log entry has the highest
    term and, within it, the highest index.
  - The last %d log entries of this node may not have been acknowledged. All of
    them take effect.
`, p.Undecided)
	}
	fmt.Fprint(w, `  - This node becomes a new cluster with a new ID. The old nodes must never
    start again with their data directories: a majority of them would continue
    the old cluster.
`)
}
