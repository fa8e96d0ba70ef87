package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/doctor"
	"github.com/onced/onced/internal/admin"
)

type doctorCommand struct {
	cli.ClusterFlags
}

// Help returns the details for --help.
func (*doctorCommand) Help() string {
	return "The API token needs the admin role. List all nodes in --nodes, so that they are checked even if they cannot reach each other.\n\n" +
		"The exit code is 0 if there is nothing to change, 3 if there are only warnings, and 1 if there are errors."
}

// Run prints the result of each check, followed by what to change.
func (c *doctorCommand) Run(a *cli.App) error {
	survey, err := c.Survey(a.Ctx)
	if err != nil {
		return err
	}
	report := doctor.Examine(collectFacts(a.Ctx, survey))
	switch {
	case a.Ctx.Err() != nil:
		return errors.New("interrupted")
	case c.JSON():
		err = json.NewEncoder(a.Stdout).Encode(report)
	default:
		err = printDoctorReport(a.Stdout, report)
	}
	return cmp.Or(err, doctorExit[report.Level])
}

// doctorExit contains the errors that set the exit code of onced doctor.
var doctorExit = map[doctor.Level]error{doctor.Warning: cli.ExitCode(cli.ExitDegraded), doctor.Error: cli.ExitCode(cli.ExitFailed)}

// collectFacts requests a diagnosis from each node that is not covered yet. The first one usually covers all nodes.
func collectFacts(ctx context.Context, survey cli.Survey) doctor.Facts {
	nodes, statuses, errs := survey.Nodes, survey.Statuses, slices.Clone(survey.Errs)
	status, _ := newStatusReport(survey)
	f := doctor.Facts{Now: time.Now(), Status: status.ClusterStatus}
	_, f.NoChoice = survey.Choose()
	f.AddFindings(statuses)
	f.Twins = survey.Twins(status.ClusterID)
	for i, node := range nodes {
		var d admin.Diagnosis
		if errs[i] == nil && !f.HasNode(statuses[i].ClusterID, statuses[i].NodeID) {
			d, errs[i] = diagnose(ctx, node)
		}
		for _, n := range d.Nodes {
			if !f.HasNode(n.ClusterID, n.NodeID) {
				f.Nodes = append(f.Nodes, n)
			}
		}
		f.APIs = append(f.APIs, doctor.API{URL: node.URL, Err: withoutURL(errs[i])})
	}
	slices.SortStableFunc(f.Nodes, func(a, b admin.NodeDiagnosis) int { return cmp.Compare(a.NodeID, b.NodeID) })

	var others []cli.NodeAPI
	for _, m := range f.Status.Members {
		listed := slices.ContainsFunc(statuses, func(s admin.ClusterStatus) bool { return s.NodeID == m.ID }) ||
			slices.ContainsFunc(nodes, func(n cli.NodeAPI) bool { return n.URL == m.API })
		if m.API != "" && !listed {
			others = append(others, nodes[0].Other(m.API)) // The token goes only to --nodes.
		}
	}
	_, errs = cli.GetAll[struct{}](ctx, others, "/healthz")
	for i, node := range others {
		f.APIs = append(f.APIs, doctor.API{URL: node.URL, Err: withoutURL(errs[i]), Discovered: true})
	}
	return f
}

// diagnose returns what a node and the other members have measured.
func diagnose(ctx context.Context, n cli.NodeAPI) (d admin.Diagnosis, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second) // twice the node's own limit
	defer cancel()
	response, err := n.Open(ctx, http.MethodGet, "/v1/cluster/diagnosis", nil)
	if err != nil {
		return d, err
	}
	defer response.Body.Close()
	err = n.Decode(response, &d)
	return d, err
}

// withoutURL returns the cause of an error of the HTTP client.
func withoutURL(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return errors.New("it did not respond in time")
	}
	if request := (*url.Error)(nil); errors.As(err, &request) {
		return request.Err
	}
	return err
}

func printDoctorReport(w io.Writer, r doctor.Report) error {
	t := cli.NewTable(w)
	findings := map[doctor.Level][]doctor.Finding{}
	for _, c := range r.Checks {
		fmt.Fprintf(t, "%s\t%s\t%s\n", c.Name, c.Level, cli.Printable(c.Summary))
		for _, f := range c.Findings {
			findings[f.Level] = append(findings[f.Level], f)
		}
	}
	t.Flush()
	errs, warnings := findings[doctor.Error], findings[doctor.Warning]
	for _, f := range slices.Concat(errs, warnings, findings[doctor.Note]) {
		fmt.Fprintf(w, "\n%s: %s\n", f.Level, cli.Printable(cli.OneLine(f.Problem)))
		if f.Fix != "" {
			fmt.Fprintf(w, "  fix: %s\n", cli.OneLine(f.Fix))
		}
	}
	_, err := fmt.Fprintf(w, "\n%s, %s\n", english.Plural(len(errs), "error", ""), english.Plural(len(warnings), "warning", ""))
	return err
}
