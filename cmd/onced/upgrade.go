package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
)

type upgradeCommand struct {
	Check upgradeCheckCommand `cmd:"" help:"Check whether it is safe to upgrade a node now."`
}

type upgradeCheckCommand struct {
	Node string        `arg:"" optional:"" help:"The node that you want to stop. It does not have to be healthy."`
	Wait time.Duration `placeholder:"DURATION" help:"How long to wait for the check to pass."`
	cli.ClusterFlags
}

// Help returns the details for --help.
func (*upgradeCheckCommand) Help() string {
	return "Run this command with the binary that you want to install. The exit code is 0 if this binary can run in the " +
		"cluster and the cluster keeps working while one node is stopped. Otherwise, it is 1, or 2 if the command cannot tell which cluster to use."
}

// Run prints whether a node can be upgraded to the release of this binary.
func (c *upgradeCheckCommand) Run(a *cli.App) error {
	r, err := c.waitUntilSafe(a)
	if err != nil {
		return err
	}
	if c.JSON() {
		err = json.NewEncoder(a.Stdout).Encode(r)
	} else {
		err = r.print(a.Stdout, c.Node)
	}
	if err == nil && !r.Safe {
		return cli.ExitCode(cli.ExitFailed)
	}
	return err
}

// waitUntilSafe repeats the check until it passes or --wait has elapsed, and returns the last result.
func (c *upgradeCheckCommand) waitUntilSafe(a *cli.App) (upgradeReport, error) {
	deadline, shown := time.Now().Add(c.Wait), ""
	for {
		status, err := fetchStatus(a, &c.ClusterFlags)
		if err = cmp.Or(err, status.refusal); err != nil {
			return upgradeReport{}, err
		}
		if c.Node != "" && !slices.ContainsFunc(status.Members, func(m admin.Member) bool { return m.ID == c.Node }) {
			return upgradeReport{}, cli.Refuse(fmt.Errorf("the cluster has no member %q; onced members list shows their names", c.Node))
		}
		r := checkUpgrade(status.ClusterStatus, c.Node)
		if r.Safe || time.Now().After(deadline) {
			return r, nil
		}
		if problems := strings.Join(r.Problems, "; "); problems != shown {
			fmt.Fprintln(a.Stderr, "waiting:", problems)
			shown = problems
		}
		select {
		case <-time.After(250 * time.Millisecond):
		case <-a.Ctx.Done():
			return r, nil
		}
	}
}

// upgradeReport is the output of onced upgrade check.
type upgradeReport struct {
	Safe            bool     `json:"safe"`
	Problems        []string `json:"problems"`
	Version         string   `json:"version"`           // of this binary
	MaxFeatureLevel uint32   `json:"max_feature_level"` // of this binary
	FeatureLevel    uint32   `json:"feature_level"`     // of the cluster
	Remaining       []string `json:"remaining"`         // the members that run another version or are down, the leader last

	members []admin.Member
}

// checkUpgrade determines whether a node can be stopped and started with this binary. If node is "", that must be true
// for every node.
func checkUpgrade(s admin.ClusterStatus, node string) upgradeReport {
	version, _ := build()
	r := upgradeReport{
		Problems: s.StopProblems(node), Version: version, MaxFeatureLevel: fsm.Version,
		FeatureLevel: max(s.FeatureLevel, firstLevel), Remaining: []string{}, members: s.Members,
	}
	r.Problems = append(r.Problems, unknownReleases(s, node)...)
	r.Safe = len(r.Problems) == 0
	var leader []string
	for _, m := range s.Members {
		switch {
		case m.Version == version && m.MaxFeatureLevel == fsm.Version: // Builds from source can have equal versions.
		case m.ID == s.Leader:
			leader = append(leader, m.ID)
		default:
			r.Remaining = append(r.Remaining, m.ID)
		}
	}
	r.Remaining = append(r.Remaining, leader...)
	return r
}

// firstLevel is the feature level of 0.1.0. Nodes of that release do not report a level.
const firstLevel = 1

// unknownReleases returns a problem unless this binary can run in the cluster, and beside each member that responds. The release
// of the node that it replaces may be too old.
func unknownReleases(s admin.ClusterStatus, node string) (problems []string) {
	if s.FeatureLevel < fsm.BaseLevel {
		return []string{"the cluster runs onced 0.1.0, which cannot be upgraded node by node: " +
			"stop all nodes, and run onced migrate for each one"}
	}
	if err := fsm.CheckLevel(s.FeatureLevel); err != nil {
		return []string{err.Error()}
	}
	var old []string
	for _, m := range s.Members {
		switch {
		case m.Down():
		case m.MaxFeatureLevel < fsm.BaseLevel, m.MaxFeatureLevel > fsm.Version:
			version := cmp.Or(cli.Printable(m.Version), "no version")
			problems = append(problems, fmt.Sprintf("%s runs a release that this binary does not know (%s)", m.ID, version))
		case m.ID != node && admin.IsTooOld(m.Version, m.MaxFeatureLevel):
			old = append(old, m.ID)
		}
	}
	if len(old) > 0 {
		problems = append(problems, fmt.Sprintf("this binary cannot run beside a release before %s, as on %s: "+
			"upgrade all nodes to %[1]s first, or stop all of them and start them with this binary; see %[3]s",
			admin.OldestRelease, strings.Join(old, ", "), admin.UpgradeGuide))
	}
	return problems
}

// print prints the report as text.
func (r *upgradeReport) print(w io.Writer, node string) error {
	if r.Safe {
		fmt.Fprintf(w, "safe: you can stop %s now, and start it with onced %s\n", cmp.Or(node, "one node"), r.Version)
	} else {
		fmt.Fprintf(w, "NOT SAFE: %s\n", cli.OneLine(strings.Join(r.Problems, "; ")))
	}
	t := cli.NewTable(w)
	fmt.Fprintln(t, "\nNODE\tROLE\tVERSION\tSUPPORTS LEVEL")
	for _, m := range r.members {
		level := "-"
		if m.MaxFeatureLevel != 0 {
			level = fmt.Sprint(m.MaxFeatureLevel)
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\n", m.ID, m.Role, cmp.Or(cli.Printable(m.Version), "-"), level)
	}
	err := t.Flush()
	fmt.Fprintf(w, "\nThe cluster has feature level %d.\n", r.FeatureLevel)
	if r.MaxFeatureLevel > r.FeatureLevel && r.FeatureLevel != firstLevel {
		fmt.Fprintf(w, "It rises to %d when all nodes run this version. After that, you cannot downgrade.\n", r.MaxFeatureLevel)
	}
	switch {
	case len(r.Remaining) == 0:
		fmt.Fprintln(w, "All nodes run this version.")
	case r.Safe && len(r.Remaining) == 1:
		fmt.Fprintf(w, "%s is the last node to upgrade.\n", r.Remaining[0])
	case r.Safe:
		fmt.Fprintf(w, "Upgrade in this order, and repeat the check before each node: %s\n", strings.Join(r.Remaining, ", "))
	}
	return err
}
