package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/doctor"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/terminal"
)

type statusCommand struct {
	Ready        bool `help:"Only check whether each node in --nodes is ready. The exit code is 1 unless all are. No API token is required."`
	Certificates bool `help:"Also list the certificates that each node uses."`
	cli.ClusterFlags
}

// Help returns the details for --help.
func (*statusCommand) Help() string {
	return "The output begins with 'healthy' (exit code 0), 'degraded:' (3), or 'NO MAJORITY:' (1). The exit code is also 1 if no node responds. " +
		"With --output json, the output has the fields of 'GET /v1/cluster'."
}

// Run prints the health of the cluster, followed by its members.
func (c *statusCommand) Run(a *cli.App) error {
	if c.Ready {
		return c.printReadiness(a)
	}
	r, err := fetchStatus(a, &c.ClusterFlags)
	if err != nil {
		return err
	}
	if c.JSON() {
		err = json.NewEncoder(a.Stdout).Encode(r)
	} else if err = r.print(a.Stdout); err == nil && c.Certificates {
		err = r.printCertificates(a.Stdout)
	}
	if err != nil {
		return err
	}
	return healthExit[r.Health]
}

// fetchStatus returns the status according to the best-informed node of the chosen cluster.
func fetchStatus(a *cli.App, c *cli.ClusterFlags) (statusReport, error) {
	ctx, cancel := context.WithTimeout(a.Ctx, cli.StatusTimeout)
	defer cancel()
	survey, err := c.Survey(ctx)
	if err != nil {
		return statusReport{}, err
	}
	r, ok := newStatusReport(survey)
	if ok {
		return r, nil
	}
	for i, err := range survey.Errs {
		if cli.IsFinal(err) {
			return r, a.CallError(err)
		} else if s := survey.Statuses[i]; err == nil {
			survey.Errs[i] = fmt.Errorf("%s at %s does not belong to the cluster", s.NodeID, survey.Nodes[i].URL)
		}
	}
	return r, fmt.Errorf("NO NODE RESPONDS\n%w", errors.Join(survey.Errs...))
}

// healthExit contains the errors with which onced status ends.
var healthExit = map[admin.Health]error{admin.Degraded: cli.ExitCode(cli.ExitDegraded), admin.NoMajority: cli.ExitCode(cli.ExitFailed)}

// statusReport is the output of onced status.
type statusReport struct {
	admin.ClusterStatus

	notes   []string // why nodes did not respond
	refusal error    // why other commands refuse to choose a cluster; the status may then be that of a stray node
}

// newStatusReport returns false if no node of the chosen cluster has responded. Without a choice, it shows the first cluster.
func newStatusReport(survey cli.Survey) (r statusReport, ok bool) {
	nodes, statuses, errs := survey.Nodes, survey.Statuses, survey.Errs
	var shown string
	shown, r.refusal = survey.Choose()
	empty := emptyNodes(survey)
	if len(empty) > 0 {
		shown = "" // With --cluster-id, no node would be left to say what it is waiting for.
	}
	for _, s := range statuses {
		shown = cmp.Or(shown, s.ClusterID)
	}
	for i, s := range statuses {
		if s.Health == "" { // An older release must not look healthy by omission.
			s.Assess(time.Now())
		}
		if errs[i] == nil && s.ClusterID == shown && (!ok || knowledge(s) > knowledge(r.ClusterStatus)) {
			r.ClusterStatus, ok = s, true
		}
	}
	if !ok {
		return r, false
	}
	if len(r.Members) == 0 {
		r.Members = []admin.Member{{ID: r.NodeID, Role: r.Role}}
	}
	if len(empty) > 0 {
		r.Problems = append(r.Problems, "no node that responds has any data: "+strings.Join(empty, ", "))
	}
	if r.refusal != nil {
		r.Problems = slices.Insert(r.Problems, 0, r.refusal.Error())
		if survey.Pin != "" { // The cluster is known, and none of its nodes responds.
			r.Health = admin.NoMajority
		}
	}
	if twins := survey.Twins(shown); twins != "" {
		r.Problems = slices.Insert(r.Problems, 0, twins)
	}
	for i, s := range statuses {
		switch {
		case errs[i] != nil:
			r.notes = append(r.notes, "no response: "+cli.ErrorLine(errs[i]))
			if !slices.ContainsFunc(r.Members, admin.Member.Down) { // otherwise, it is probably the address of that member
				r.Problems = append(r.Problems, nodes[i].URL+" does not respond")
			}
		case s.ClusterID == r.ClusterID && isVoter(s, s.NodeID) && !slices.ContainsFunc(r.Members, cli.Named(s.NodeID)):
			r.Problems = append(r.Problems, fmt.Sprintf("%s at %s counts itself as a member, but %s does not: unless %[1]s was just removed, "+
				"%[3]s has returned with old data; keep all data directories", s.NodeID, nodes[i].URL, r.NodeID))
		case s.ClusterID == r.ClusterID, r.refusal != nil:
		case s.ClusterID == "":
			r.Problems = append(r.Problems, fmt.Sprintf("%s at %s belongs to no cluster yet: its log says what it is waiting for", s.NodeID, nodes[i].URL))
		default:
			r.Problems = append(r.Problems, fmt.Sprintf("%s at %s belongs to another cluster, %s: check the address; if it is right, "+
				"stop that node, and keep its data directory, because it may hold keys that this cluster lacks", s.NodeID, nodes[i].URL, s.ClusterID))
		}
	}
	slices.SortFunc(r.Members, func(a, b admin.Member) int { return cmp.Compare(a.ID, b.ID) })
	if len(r.Problems) > 0 && r.Health == admin.Healthy {
		r.Health = admin.Degraded
	}
	return r, true
}

// emptyNodes returns the names of the nodes that respond, but only if none of them belongs to a cluster.
func emptyNodes(survey cli.Survey) (names []string) {
	survey.Pin = ""
	if id, err := survey.Choose(); id != "" || err != nil {
		return nil
	}
	for i, s := range survey.Statuses {
		if survey.Errs[i] == nil && s.Role == "starting" {
			names = append(names, s.NodeID)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func isVoter(s admin.ClusterStatus, id string) bool {
	i := slices.IndexFunc(s.Members, cli.Named(id))
	return i >= 0 && s.Members[i].Voter
}

// knowledge rates how much a node knows about the cluster. The leader knows most. A node that cannot reach the others
// knows little.
func knowledge(s admin.ClusterStatus) int {
	switch {
	case s.Role == "leader":
		return 3
	case s.Leader != "":
		return 2
	case len(s.Members) > 0:
		return 1
	}
	return 0
}

// stuckKeys describes the unknown keys and the unfinished operations on routes where no lookup or retry ends them.
func (r *statusReport) stuckKeys() (texts []string) {
	unknown, unfinished, resuming, stopped := 0, 0, 0, 0
	for _, keys := range r.UnknownKeys {
		stopped += keys.Stopped
		if admin.StaysUnknown(keys.Since, time.Now()) {
			unknown += keys.Count - keys.Unfinished
			unfinished += awaitingRetry(keys)
			resuming += keys.Resuming
		}
	}
	if unknown > 0 {
		texts = append(texts, english.Plural(unknown, "operation", "")+" must be settled by hand")
	}
	if unfinished > 0 {
		texts = append(texts, english.Plural(unfinished, "operation is", "operations are")+" unfinished")
	}
	if stopped > 0 {
		texts = append(texts, english.Plural(stopped, "operation waits", "operations wait")+" for a person")
	}
	if resuming > 0 {
		texts = append(texts, english.Plural(resuming, "operation is", "operations are")+" still being resumed")
	}
	return texts
}

// awaitingRetry counts the unfinished operations without a name.
func awaitingRetry(k admin.UnknownKeys) int { return k.Unfinished - k.Resuming - k.Stopped }

// print prints the report for people.
func (r *statusReport) print(w io.Writer) error {
	switch r.Health {
	case admin.NoMajority:
		fmt.Fprintln(w, "NO MAJORITY: protected requests are refused")
		for _, problem := range r.Problems {
			fmt.Fprintln(w, cli.OneLine(problem))
		}
	case admin.Degraded:
		fmt.Fprintf(w, "degraded: %s\n", cli.OneLine(strings.Join(r.Problems, "; ")))
	default:
		fmt.Fprint(w, "healthy")
		if stuck := r.stuckKeys(); len(stuck) > 0 {
			fmt.Fprintf(w, ", but %s", strings.Join(stuck, ", and "))
		}
		fmt.Fprintln(w)
	}
	var hints []string
	for _, hint := range r.Hints {
		if strings.HasPrefix(hint, reports.HintWarning) { // It comes first, because operations can run twice.
			fmt.Fprintf(w, "\n%s\n", cli.OneLine(hint))
		} else {
			hints = append(hints, hint)
		}
	}
	fmt.Fprintf(w, "\ncluster %s · leader %s · term %d · seen by %s\n\n",
		cmp.Or(r.ClusterID, "unknown"), cmp.Or(r.Leader, "none"), r.Term, r.NodeID)
	t := cli.NewTable(w)
	fmt.Fprintln(t, "NODE\tROLE\tVOTER\tADDRESS\tAPPLIED\tLAG\tDISK FREE\tVERSION")
	for _, m := range r.Members {
		applied, lag := "-", "-"
		if m.AppliedIndex > 0 {
			applied, lag = fmt.Sprint(m.AppliedIndex), fmt.Sprint(r.Lag(m))
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n",
			m.ID, m.Role, yesNo(m.Voter), cmp.Or(cli.Printable(m.Address), "-"), applied, lag, formatSize(m.DiskFreeBytes), cmp.Or(cli.Printable(m.Version), "-"))
	}
	err := t.Flush()
	r.printTrust(w)
	r.printMemory(w)
	r.printBackup(w)
	r.printEncryption(w)
	r.printUnknownKeys(w)
	r.printUnconfirmedOrders(w)
	r.printReports(w)
	if len(hints)+len(r.notes) > 0 {
		fmt.Fprintln(w)
	}
	for _, hint := range hints {
		fmt.Fprintln(w, "hint:", cli.OneLine(hint))
	}
	for _, note := range r.notes {
		fmt.Fprintln(w, note)
	}
	return err
}

// formatSize returns a number of bytes with its unit, or "-" for 0, which means that it is unknown.
func formatSize(bytes uint64) string {
	if bytes == 0 {
		return "-"
	}
	return humanize.IBytes(bytes)
}

// printMemory prints how far back the cluster refuses late retries.
func (r *statusReport) printMemory(w io.Writer) {
	m := r.Remembered
	if m == nil {
		return
	}
	fmt.Fprintf(w, "\nremembers requests since %s (%s) · remembered keys: %s",
		m.Since, english.Plural(m.Days, "day", ""), terminal.Thousands(int(m.Keys)))
	if m.Limit != 0 {
		fmt.Fprintf(w, " of at most %s", terminal.Thousands(int(m.Limit)))
	}
	fmt.Fprintln(w)
}

// printBackup prints the age of the newest backup if backups are scheduled.
func (r *statusReport) printBackup(w io.Writer) {
	switch at, interval := r.NewestBackup(); {
	case at != 0:
		fmt.Fprintf(w, "\nnewest backup: %s ago\n", cli.FormatDuration(max(0, time.Since(at.Time()))))
	case interval != 0:
		fmt.Fprintln(w, "\nnewest backup: none yet")
	}
}

// printUnknownKeys prints the numbers of unknown keys and of unfinished operations by route, and the commands that list them.
func (r *statusReport) printUnknownKeys(w io.Writer) {
	r.printByRoute(w, "UNKNOWN KEYS", func(k admin.UnknownKeys) int { return k.Count - k.Unfinished },
		"These operations may or may not have happened.", "--state unknown")
	r.printGroups(w)
	r.printByRoute(w, "UNFINISHED", awaitingRetry,
		"These operations have started some of their steps, and continue when a client retries.", "--unfinished")
	r.printByRoute(w, "RESUMING", func(k admin.UnknownKeys) int { return k.Resuming },
		"These operations are being resumed. If one keeps failing, the log of its service says why.", "--unfinished")
	r.printByRoute(w, "STOPPED", func(k admin.UnknownKeys) int { return k.Stopped },
		"These operations wait for a person, and onced keys get says what each one needs.", "--unfinished")
}

// printGroups prints the keys that wait for an operator. Its commands only list them, because their outcomes can differ.
func (r *statusReport) printGroups(w io.Writer) {
	if len(r.UnknownGroups) > 0 {
		fmt.Fprintln(w, "\nThese groups wait for an operator. To settle them from your provider's report,\n"+
			"see docs/troubleshooting.md#many-keys-are-stuck")
	}
	for _, g := range r.UnknownGroups {
		fmt.Fprintf(w, "\n  %s · %s · %s to %s UTC\n  %s\n", english.Plural(g.Count, "key", ""), cmp.Or(cli.Printable(g.Route), "-"),
			g.First.Time().Format(time.DateTime), g.Last.Time().Format(time.DateTime), cli.Printable(g.Reason))
		if g.ID != "" {
			fmt.Fprintln(w, "    onced keys list"+r.serviceFlag(g.Service), "--all-tenants --group", cli.ShellQuote(g.ID))
		}
	}
}

// serviceFlag returns the flag that chooses a private service, or the default one for "". It is "" if there is no choice.
func (r *statusReport) serviceFlag(private string) string {
	if len(r.Services.Private) == 0 {
		return ""
	}
	return cli.ServiceFlag(cmp.Or(private, r.Services.DefaultName()))
}

// printByRoute prints the routes whose count is not 0. filter is the flag with which onced keys list shows their keys.
func (r *statusReport) printByRoute(w io.Writer, title string, count func(admin.UnknownKeys) int, meaning, filter string) {
	routes := slices.DeleteFunc(slices.Clone(r.UnknownKeys), func(k admin.UnknownKeys) bool { return count(k) == 0 })
	if len(routes) == 0 {
		return
	}
	fmt.Fprintln(w)
	t := cli.NewTable(w)
	fmt.Fprintf(t, "%s\tOLDEST\tROUTE\n", title)
	for _, keys := range routes {
		age := cli.FormatDuration(time.Since(keys.Since.Time()))
		if count(keys) < keys.Count { // The oldest key of the route can be of the other kind.
			age = "up to " + age
		}
		fmt.Fprintf(t, "%d\t%s\t%s\n", count(keys), age, cmp.Or(cli.Printable(keys.Route), "-"))
	}
	t.Flush()
	fmt.Fprintf(w, "\n%s The numbers can be 10 seconds old. To list them:\n\n  onced keys list %s --all-tenants\n", meaning, filter)
}

// printUnconfirmedOrders points to the list of unconfirmed orders. They leave the first line alone, because scripts wait for it.
func (r *statusReport) printUnconfirmedOrders(w io.Writer) {
	if n := r.UnconfirmedOrders.Count; n > 0 {
		fmt.Fprintf(w, "\nwarning: %s unconfirmed; see docs/troubleshooting.md#an-order-is-unconfirmed\n"+
			"To list the orders, and to mark them as checked afterward:\n\n"+
			"  onced keys list --unconfirmed\n  onced keys check --all --reason TEXT\n", english.Plural(n, "order is", "orders are"))
	}
}

// readiness is the response of a node's /readyz.
type readiness struct {
	Node  string `json:"node"` // URL
	Ready bool   `json:"ready"`
	Why   string `json:"why,omitempty"`
}

// printReadiness serves as the health check of containers, which have no shell.
func (c *statusCommand) printReadiness(a *cli.App) error {
	nodes, err := c.NodeAPIs()
	if err != nil {
		return err
	}
	_, errs := cli.GetAll[struct{}](a.Ctx, nodes, "/readyz")
	all, notReady := make([]readiness, len(nodes)), 0
	for i, err := range errs {
		all[i] = readiness{Node: nodes[i].URL, Ready: err == nil}
		if err != nil {
			all[i].Why = cli.ErrorLine(err)
			notReady++
		}
	}
	if c.JSON() {
		if err := json.NewEncoder(a.Stdout).Encode(all); err != nil {
			return err
		}
	} else {
		t := cli.NewTable(a.Stdout)
		for _, r := range all {
			if r.Ready {
				fmt.Fprintf(t, "%s\tready\n", r.Node)
			} else {
				fmt.Fprintf(t, "%s\tnot ready: %s\n", r.Node, r.Why)
			}
		}
		t.Flush()
	}
	if notReady > 0 {
		return fmt.Errorf("%d of %d nodes not ready", notReady, len(all))
	}
	return nil
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// printEncryption prints the state of each encryption key, unless the cluster has none.
func (r *statusReport) printEncryption(w io.Writer) {
	e := r.Encryption
	if e == nil {
		return
	}
	switch {
	case e.Key == "":
		fmt.Fprintln(w, "\nencryption at rest: NOT ON YET")
	case e.Complete:
		fmt.Fprintln(w, "\nencryption at rest: on, and all files of the nodes have the current key")
	default:
		fmt.Fprintln(w, "\nencryption at rest: on, but some nodes may still have older files")
	}
	t := cli.NewTable(w)
	for _, key := range e.Keys {
		for i, line := range strings.Split(e.Describe(key), "; ") {
			name := ""
			if i == 0 {
				name = cmp.Or(cli.Printable(key.ID), "plain data")
			}
			fmt.Fprintf(t, "  %s\t%s\n", name, cli.OneLine(line))
		}
	}
	t.Flush()
	if e.Waiting != "" {
		fmt.Fprintln(w, cli.OneLine(e.Waiting))
	}
}

// printReports prints the routes that only observe, and the requests that match no route.
func (r *statusReport) printReports(w io.Writer) {
	if len(r.Observing) > 0 {
		fmt.Fprint(w, "\nThese routes only observe (mode: observe or emergency), so duplicates reach the service. Their requests in the last 24 hours:\n\n")
		t := cli.NewTable(w)
		fmt.Fprintln(t, "FIRST\tWOULD REPLAY\tSTILL RUNNING\tUNKNOWN\tWOULD REFUSE\tGUARD WOULD REFUSE\tNOT RECORDED\tROUTE")
		for _, route := range r.Observing {
			count := func(result reports.ObservedResult) (n uint64) {
				for _, o := range r.Observed {
					if o.Route == route && o.Result == result {
						n += o.Count
					}
				}
				return n
			}
			fmt.Fprintf(t, "%d\t%d\t%d\t%d\t%d\t%d\t%d\t%s\n", count(reports.ObservedFirst), count(reports.ObservedReplayed), count(reports.ObservedRunning),
				count(reports.ObservedUnknown), count(reports.ObservedRefused), count(reports.ObservedGuarded), count(reports.ObservedUnrecorded), cli.Printable(route))
		}
		t.Flush()
		for _, o := range r.Observed {
			if o.Result == reports.ObservedUnrecorded && o.Count > 0 {
				fmt.Fprintln(w, "\nBefore you protect a route with unrecorded requests, run onced gap start; see docs/rollout.md#sell-without-a-majority.")
				break
			}
		}
	}
	if len(r.Unmatched) > 0 {
		fmt.Fprint(w, "\nIn the last 24 hours, these requests had an Idempotency-Key, but matched no route, so nothing protected them:\n\n")
		t := cli.NewTable(w)
		fmt.Fprintln(t, "COUNT\tREQUEST")
		for _, u := range r.Unmatched {
			fmt.Fprintf(t, "%d\t%s\n", u.Count, cli.Printable(u.Request))
		}
		t.Flush()
	}
}

// printTrust prints which secrets or authorities the members accept.
func (r *statusReport) printTrust(w io.Writer) {
	s, ok := doctor.SummarizeTrust(r.Members)
	if !ok {
		return
	}
	fmt.Fprintf(w, "\n%s: %s\n", s.Title, cli.OneLine(s.Text))
	if s.Next != "" {
		fmt.Fprintf(w, "to continue the rotation, %s\n", cli.OneLine(s.Next))
	}
}

// printCertificates prints the certificates that the members use.
func (r *statusReport) printCertificates(w io.Writer) error {
	fmt.Fprintln(w)
	t := cli.NewTable(w)
	fmt.Fprintln(t, "NODE\tCERTIFICATE\tFINGERPRINT\tEXPIRES\tISSUER")
	for _, m := range r.Members {
		switch {
		case m.Down():
			fmt.Fprintf(t, "%s\tunknown\t-\t-\t-\n", m.ID)
		case len(m.Certificates) == 0:
			fmt.Fprintf(t, "%s\tnone\t-\t-\t-\n", m.ID)
		}
		for _, c := range m.Certificates {
			fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", m.ID, cli.Printable(c.Name), cmp.Or(cli.Printable(c.Fingerprint), "-"),
				c.ExpiresAt.Time().Format(time.RFC3339), cmp.Or(cli.Printable(c.Issuer), "-"))
		}
	}
	return t.Flush()
}
