package keyscmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
)

// This file runs onced keys resolve --report. It reads the rows (reportrows.go), finds their records (reportmatch.go),
// completes those, and lists the keys that did not run (remaining.go, evidence.go). It never releases a key.

// reportFlags describe one file, so they do not come from the environment.
type reportFlags struct {
	Report    string   `group:"Report" env:"-" and:"report" placeholder:"FILE" help:"Complete the keys in this CSV or JSON Lines file. The response can contain {COLUMN}."`
	By        []string `group:"Report" env:"-" and:"report" sep:"none" placeholder:"COLUMN=TEXT" help:"What a column contains: {key}, a label such as {order}, or a text such as {tenant}:{key}."`
	Succeeded []string `group:"Report" env:"-" and:"report" sep:"none" placeholder:"COLUMN=VALUE" help:"Rows whose operation happened, or 'all'."`
	Failed    []string `group:"Report" env:"-" sep:"none" placeholder:"COLUMN=VALUE" help:"Rows that show no operation, such as final declines and fees."`
	Remaining string   `group:"Report" env:"-" and:"list" placeholder:"FILE" help:"Write the keys that did not run, for --from."`
	Covers    string   `group:"Report" env:"-" and:"list" placeholder:"START,END" help:"Times between which the report is complete."`
	Unmatched int      `group:"Report" env:"-" placeholder:"N" help:"Accept up to N rows that match no key."`
}

// report is one run of the command.
type report struct {
	*keysResolve
	app *cli.App

	match, succeeded, failed columnValues
	start, end               onced.Instant // of --covers

	rows      []*reportRow
	byID      map[string][]*reportRow // in lowercase
	selected  []onced.Record
	named     map[onced.ID]bool // the records that a row may mean, unless that row has failed
	routes    map[string]bool   // the service and the route of the records that the successful rows name
	failedIDs map[string]bool   // of the rows that have failed, in lowercase
	declined  map[onced.ID]bool // the records that such a row may mean
	unlisted  []onced.ID        // the completed records that lack a row, see mustList

	isIncomplete                  bool // The report lacks a success. A script must notice that.
	unmatched, ambiguous          int  // rows
	happened, remaining, unproven []onced.Record
	counts                        map[string]int // of rows and keys, by their line in the summary
}

func (c *keysResolve) newReport(a *cli.App, selected []onced.Record) *report {
	c.responses = map[onced.ID]*onced.Response{}
	return &report{
		keysResolve: c, app: a, selected: selected,
		byID: map[string][]*reportRow{}, named: map[onced.ID]bool{}, routes: map[string]bool{}, counts: map[string]int{},
		failedIDs: map[string]bool{}, declined: map[onced.ID]bool{},
	}
}

// maxExamples limits the responses that the command prints.
const maxExamples = 10

// checkReport checks the flags, and removes the lists of an earlier run.
func (c *keysResolve) checkReport(parsed *kong.Context) error {
	files := 0
	for _, p := range parsed.Path {
		if p.Flag != nil && p.Flag.Name == "report" {
			files++
		}
	}
	if files > 1 { // Only the last one would count.
		return cli.Refuse(errors.New("--report: join the files into one, with one header"))
	}
	if c.By == nil && c.Failed == nil && c.Remaining == "" && c.Unmatched == 0 {
		return nil
	}
	if c.Report == "" || c.Outcome != "completed" || c.Key != nil || c.From != "" || c.Value != nil {
		return cli.Refuse(errors.New("a report needs --report FILE and --outcome completed, without KEY, --from, or --value"))
	}
	if c.Remaining == "" || c.DryRun {
		return nil
	}
	c.sameKeys = sameKeysFlags(parsed)
	return errors.Join(removeOldList(c.Remaining), removeOldList(c.Remaining+unprovenSuffix))
}

// resolveReport completes those of the selected records that have succeeded according to the report.
func (c *keysResolve) resolveReport(a *cli.App, k cli.KeyClient, request onced.ResolveRequest, selected []onced.Record) error {
	p := c.newReport(a, selected)
	if err := p.readPeriod(); err != nil {
		return cli.Refuse(fmt.Errorf("--covers START,END: %w", err))
	}
	if err := p.readRows(request.Response); err != nil {
		return cli.Refuse(fmt.Errorf("%s: %w", c.Report, err))
	}
	if err := p.findRecords(k); err != nil {
		return err
	}
	p.assignRows()
	if err := p.findRemaining(k); err != nil {
		return cli.Refuse(fmt.Errorf("--remaining: %w; nothing was changed", err))
	}
	ask := cli.ConfirmFlags{DryRun: c.DryRun, Yes: c.Yes}
	if ok, err := ask.Confirm(a, &c.ClusterFlags, p.describe(), "complete the keys"); !ok {
		return err
	}
	if err := c.settle(a.Ctx, a, k, request, p.happened); err != nil || c.Remaining == "" {
		return err
	}
	if err := p.writeLists(); err != nil || !p.isIncomplete {
		return err
	}
	return errors.New("the report seems incomplete, so --remaining lists no key")
}

// describe names the keys that will be completed, and adds a sample of their responses and the counts.
func (p *report) describe() string {
	w := new(strings.Builder)
	_ = (&recordList{w: w}).printOperations(p.happened, "") // A Builder does not fail.
	fmt.Fprintln(w, "\nSample of the responses:")
	for _, r := range p.happened[:min(len(p.happened), maxExamples)] {
		response := p.responses[r.ID]
		fmt.Fprintf(w, "  %s  %d  %.200s\n", cli.Printable(string(r.Key)), response.Status, cli.Printable(string(response.Body)))
	}
	return w.String() + "\n" + p.summary()
}

func (p *report) summary() string {
	w := new(strings.Builder)
	for _, line := range slices.Sorted(maps.Keys(p.counts)) {
		fmt.Fprintf(w, "%7d  %s\n", p.counts[line], line)
	}
	return w.String()
}
