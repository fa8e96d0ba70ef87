package keyscmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
)

type keysErase struct {
	Key        *string `arg:"" optional:"" help:"The key, without quotes or percent-encoding."`
	Scope      string  `placeholder:"NAME" help:"Scope of KEY, such as 'POST /charge'. Without it, the key is in the default scope. For a value of the Redis port in database 0, use onced:redis:0."`
	Label      string  `env:"-" placeholder:"[NAME=]VALUE" help:"Instead of KEY, all operations with this label, such as customer=c-17."`
	Everything bool    `env:"-" help:"Instead of KEY, all records and Redis values of --tenant or --account."`
	Account    string  `env:"-" placeholder:"NAME" help:"Instead of --tenant, the tenant of exactly this account. It cannot find one that is derived from a cookie or an API key."` // ONCED_ACCOUNT is for imports.
	AllTenants bool    `help:"Erase in every tenant that --label or --account finds, even if there are several."`
	cli.ClusterFlags
	Reason string `placeholder:"TEXT" help:"Reason for the history and the audit log (required). It is kept, so leave personal data out."`
	cli.ConfirmFlags
}

// Help returns the details for --help.
func (*keysErase) Help() string {
	return "The command removes responses, inputs, results of steps, checkpoints, URLs, and the values of labels. Each key stays used until it " +
		"expires, so a retry gets an error and does not run, and guards keep refusing other keys. This cannot be undone.\n\n" +
		"It returns when the content has left the files of all nodes, or names the nodes that are down. It is safe to repeat. " +
		"Without KEY, it counts first and asks for confirmation."
}

// eraseReport is the JSON that the command prints.
type eraseReport struct {
	DryRun bool `json:"dry_run"`
	onced.EraseResult
	NextCursor string               `json:"next_cursor,omitzero"` // hides that of the result
	Pending    []onced.PendingPurge `json:"pending"`
}

// Run counts, asks for confirmation, erases, and waits for the nodes.
func (c *keysErase) Run(a *cli.App, parsed *kong.Context) error {
	c.AllTenants = c.AllTenants && cli.OnCommandLine(parsed, "all-tenants") // ONCED_ALL_TENANTS is meant for lists.
	r, err := c.request(parsed)
	if err != nil {
		return err
	}
	var search *keySearch
	if c.Key != nil {
		if search, err = (&keyArgument{*c.Key, c.Scope}).search(&c.ClusterFlags, a, parsed); err != nil {
			return err
		}
	}
	isRecordKey := c.Key != nil && !cli.IsMarker(c.Scope)
	return c.WithService(a, func(ctx context.Context, k cli.KeyClient) error {
		if isRecordKey {
			if err := search.refuseGuess(ctx, k, func(onced.Record) bool { return true }); err != nil {
				if slices.ContainsFunc(search.matches, func(m onced.Record) bool { return m.Tenant != search.exact.Tenant }) {
					return fmt.Errorf("%w; a record in another tenant can belong to another customer, and an erasure cannot be undone", err)
				}
				return err
			}
		}
		r.DryRun = true
		found, err := erasePages(ctx, a, k, r)
		if err != nil {
			return err
		}
		if err := c.reportUncertain(a, found); err != nil {
			return err
		}
		if r.AllTenants && !c.AllTenants && len(found.Tenants) > 0 {
			if len(found.Tenants) > 1 {
				return severalTenants(a, found.Tenants)
			}
			r.AllTenants, r.Account, r.Tenant = false, "", found.Tenants[0] // Another tenant could get such a record in the meantime.
		}
		// The erasure removes the references, so they must be shown even if it is interrupted.
		printExternal(a.Stderr, found.External)
		if proceed, err := c.confirmErasure(a, found); err != nil || !proceed {
			if err == nil && c.JSON() {
				err = printEraseReport(a, eraseReport{DryRun: true, EraseResult: found})
			}
			return err
		}
		r.DryRun = false
		err = c.erase(ctx, a, k, r, found.External)
		if isRecordKey {
			search.warnOtherScopes(ctx, k)
		}
		return err
	})
}

// warnOtherScopes names the records of the same tenant and key that still have content. A gateway in front of a middleware
// stores one response twice.
func (s *keySearch) warnOtherScopes(ctx context.Context, k cli.KeyClient) {
	page, err := k.List(ctx, onced.ListRequest{Tenant: s.exact.Tenant, Prefix: string(s.exact.Key), Exact: true, Limit: maxMatches})
	if err != nil {
		fmt.Fprintf(s.app.Stderr, "warning: cannot tell whether other scopes have this key too: %s\n", cli.ErrorLine(err))
		return
	}
	others := slices.DeleteFunc(page.Records, func(r onced.Record) bool { return r.ErasedAt != 0 || r.Scope == s.exact.Scope })
	if len(others) > 0 {
		fmt.Fprintln(s.app.Stderr, "warning: other scopes of this tenant have the same key, and can have the same content; to erase that too:")
	}
	for _, r := range others {
		s.printMatch(s.app.Stderr, r)
	}
}

// request returns what the flags select.
func (c *keysErase) request(parsed *kong.Context) (r onced.EraseRequest, err error) {
	err = errors.Join(checkReason(c.Reason), checkTenantFlags(parsed, c.AllTenants),
		refuseEmptyFlags(parsed, map[string]string{"tenant": c.Tenant, "label": c.Label, "account": c.Account}))
	r = onced.EraseRequest{Scope: c.Scope, Everything: c.Everything, Account: c.Account, Reason: c.Reason}
	r.AllTenants = c.AllTenants || c.Account != "" || c.Label != "" && c.Tenant == ""
	var wrong string
	switch byKey, byLabel := c.Key != nil, c.Label != ""; {
	case err != nil:
		return r, err
	case byKey && byLabel, c.Everything == (byKey || byLabel):
		wrong = "set exactly one of KEY, --label, and --everything"
	case strings.TrimSpace(c.Reason) == "" && !c.DryRun:
		wrong = "--reason: the flag is required, and its text must not be empty"
	case !byKey && cli.OnCommandLine(parsed, "scope"):
		wrong = "--scope: only allowed with KEY"
	case c.Account != "" && cli.OnCommandLine(parsed, "tenant"):
		wrong = "--tenant and --account exclude each other"
	case byKey && r.AllTenants:
		wrong = "--account and --all-tenants: not allowed with KEY; use --tenant"
	case c.Everything && c.Account == "" && !cli.OnCommandLine(parsed, "tenant"): // A default in the environment is too easy to overlook.
		wrong = "--everything: add --tenant or --account"
	case byKey && *c.Key == "":
		wrong = "the key is empty"
	case byKey:
		r.Key = onced.Key(*c.Key)
	case byLabel:
		r.Label, r.LabelValue, err = parseLabel(c.Label)
	}
	if wrong != "" {
		err = cli.Refuse(errors.New(wrong))
	}
	if c.Key == nil {
		r.Scope = ""
	}
	return r, err
}

// reportUncertain prints a command for each tenant that may be the account's. It refuses an erasure that has no other tenant.
func (c *keysErase) reportUncertain(a *cli.App, found onced.EraseResult) error {
	if len(found.Uncertain) == 0 {
		return nil
	}
	fmt.Fprintf(a.Stderr, "note: skipping %s with a similar name. Such a tenant is another customer's, unless it comes from a JWT "+
		"whose issuer the cluster does not know. Run its command only if its keys show that it is this account's:\n",
		english.Plural(len(found.Uncertain), "tenant", ""))
	what := "--everything"
	if c.Label != "" {
		what = "--label=" + cli.ShellQuote(c.Label)
	}
	what += cli.ServiceFlag(c.Service)
	for _, tenant := range found.Uncertain[:min(len(found.Uncertain), maxMatches)] {
		fmt.Fprintf(a.Stderr, "onced keys erase %s --tenant=%s --reason=%s\n", what, cli.ShellQuote(tenant), cli.ShellQuote(c.Reason))
	}
	if len(found.Uncertain) > maxMatches {
		fmt.Fprintln(a.Stderr, "# --dry-run --output json lists all of them")
	}
	if len(found.Tenants) == 0 && !c.DryRun {
		return cli.Refuse(errors.New("nothing was changed, because no tenant certainly belongs to the account"))
	}
	return nil
}

// severalTenants refuses to guess, because the same order number or name in another tenant can belong to another person.
func severalTenants(a *cli.App, tenants []string) error {
	for _, tenant := range tenants[:min(len(tenants), maxMatches)] {
		fmt.Fprintf(a.Stderr, "--tenant=%s\n", cli.ShellQuote(tenant))
	}
	return cli.Refuse(fmt.Errorf("nothing was changed, because %d tenants match, which can be different customers; "+
		"use --tenant as in a line above, or add --all-tenants", len(tenants)))
}

func (c *keysErase) confirmErasure(a *cli.App, found onced.EraseResult) (bool, error) {
	if isNew := found.Records+found.Values > found.Already; !c.DryRun && (c.Key != nil || !isNew) {
		return true, nil
	}
	text := fmt.Sprintf("This erases the content of %s. Retries then get an error, and do not run, unless their key is free. It cannot be undone.\n", describeErased(found))
	if found.Open > 0 {
		text += fmt.Sprintf("%s running or unknown. No retry or lookup continues an erased operation, so you may have to settle it yourself.\n",
			english.Plural(int(found.Open), "record is", "records are"))
	}
	if found.Records+found.Values == 0 {
		text = "No record or value matches.\n"
	}
	return c.Confirm(a, &c.ClusterFlags, text, "erase the content")
}

func describeErased(r onced.EraseResult) string {
	var parts []string
	if r.Records > 0 {
		parts = append(parts, english.Plural(int(r.Records), "record", ""))
	}
	if r.Values > 0 {
		parts = append(parts, english.Plural(int(r.Values), "Redis value", ""))
	}
	text := strings.Join(parts, " and ") + " of " + english.Plural(len(r.Tenants), "tenant", "")
	if len(r.Tenants) == 1 {
		text = strings.Join(parts, " and ") + " of the tenant " + cli.Printable(r.Tenants[0])
	}
	if r.Already > 0 {
		text += " (" + humanize.Comma(r.Already) + " already erased)"
	}
	return text
}

// erase erases, waits for the nodes, and reports the result. shown are the external bodies that have been printed.
func (c *keysErase) erase(ctx context.Context, a *cli.App, k cli.KeyClient, r onced.EraseRequest, shown []onced.ExternalBody) error {
	result, err := erasePages(ctx, a, k, r)
	known := map[onced.ExternalBody]bool{}
	for _, body := range shown {
		known[body] = true
	}
	added := slices.DeleteFunc(result.External, func(body onced.ExternalBody) bool { return known[body] })
	printExternal(a.Stderr, added)
	result.External = append(shown, added...)
	if err != nil {
		fmt.Fprintln(a.Stderr, "The erasure is not complete. Run the command again to finish it.")
		return err
	}
	matched := result.Records+result.Values > 0
	if matched && !c.JSON() {
		fmt.Fprintf(a.Stdout, "Erased %s.\n", describeErased(result))
	}
	if result.Open > 0 {
		fmt.Fprintf(a.Stderr, "note: %s running or unknown, which no retry or lookup will change; to see what you must settle, run onced keys list --all-tenants --state unknown\n",
			english.Plural(int(result.Open), "erased record is", "erased records are"))
	}
	if result.Values > result.Already {
		fmt.Fprintln(a.Stderr, "note: an operation that is still running can store its result in a Redis value again; if so, repeat the command when it has ended")
	}
	pending, err := awaitPurge(ctx, a, k)
	if err != nil {
		fmt.Fprintln(a.Stderr, "The content may still be in the files of the nodes. They remove it by themselves; to check, run the command again.")
		return err
	}
	if c.JSON() {
		err = printEraseReport(a, eraseReport{EraseResult: result, Pending: pending})
	} else if matched && len(pending) == 0 {
		fmt.Fprintln(a.Stdout, "The content has left the files of all nodes. Backups and exports from before still have it.")
	}
	return errors.Join(err, unfinishedErasure(result, pending))
}

// unfinishedErasure returns an error unless the content is known to be gone from the cluster and its gateways.
func unfinishedErasure(r onced.EraseResult, pending []onced.PendingPurge) error {
	var problems []string
	if r.Records+r.Values == 0 {
		problems = append(problems, "nothing was erased, because no record or value matches: check the key or the label, which are case-sensitive, and --tenant and --scope")
		if len(pending) == 0 {
			problems = append(problems, "if the record has already been deleted or has expired, its content has now left the files of all nodes")
		}
	}
	for _, p := range pending {
		if p.Down {
			problems = append(problems, fmt.Sprintf("%s is down or cut off, so it still has the content, and can replay it, until it is back in the cluster", cli.Printable(p.Node)))
		} else {
			problems = append(problems, fmt.Sprintf("the files of %s still have the content: %s", cli.Printable(p.Node), cli.OneLine(p.Reason)))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return errors.New(strings.Join(problems, "; "))
}

func printEraseReport(a *cli.App, r eraseReport) error {
	r.Tenants, r.External, r.Pending = append([]string{}, r.Tenants...), append([]onced.ExternalBody{}, r.External...), append([]onced.PendingPurge{}, r.Pending...)
	return json.NewEncoder(a.Stdout).Encode(r)
}

func printExternal(w io.Writer, bodies []onced.ExternalBody) {
	if len(bodies) > 0 {
		fmt.Fprintf(w, "warning: onced cannot erase %s outside of the cluster; delete each one where it is stored:\n", english.Plural(len(bodies), "body", "bodies"))
	}
	for _, body := range bodies {
		if body.Blob != "" {
			fmt.Fprintf(w, "  unencrypted large response in the gateway's store: %s\n", cli.Printable(body.Blob))
		} else {
			fmt.Fprintf(w, "  reference of a client: %s\n", cli.Printable(body.Reference))
		}
	}
}

const eraseProgressInterval = 2 * time.Second

// outlastElection repeats a call while the cluster is briefly unavailable, unless it is the first call of the command. That one
// fails quickly, because --nodes is probably wrong.
func outlastElection(ctx context.Context, repeat bool, call func() error) error {
	for deadline := time.Now().Add(cli.WriteTimeout); ; {
		err := call()
		if !repeat || onced.CodeOf(err) != onced.CodeUnavailable || onced.AsProblem(err).Advice() == onced.RetryStop || time.Now().After(deadline) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(time.Second):
		}
	}
}

// erasePages runs a request page by page, and adds up the results. After an error, it returns the total so far.
func erasePages(ctx context.Context, a *cli.App, k cli.KeyClient, r onced.EraseRequest) (total onced.EraseResult, _ error) {
	verb := "erased"
	if r.DryRun {
		verb = "counted"
	}
	for reported := time.Now(); ; r.Cursor = total.NextCursor {
		var page onced.EraseResult
		err := outlastElection(ctx, r.Cursor != "" || !r.DryRun, func() (err error) {
			page, err = k.Erase(ctx, r)
			return err
		})
		if err != nil {
			return total, err
		}
		if total.Add(page); total.NextCursor == "" {
			return total, nil
		}
		if time.Since(reported) >= eraseProgressInterval {
			fmt.Fprintf(a.Stderr, "%s %s records and %s Redis values so far\n", verb, humanize.Comma(total.Records), humanize.Comma(total.Values))
			reported = time.Now()
		}
	}
}

// awaitPurge returns the nodes that cannot purge their files now, once all others have done so.
func awaitPurge(ctx context.Context, a *cli.App, k cli.KeyClient) ([]onced.PendingPurge, error) {
	start := time.Now()
	for reported := start; ; {
		var status onced.PurgeStatus
		err := outlastElection(ctx, true, func() (err error) {
			status, err = k.AwaitPurge(ctx) // It waits for a moment.
			return err
		})
		if err != nil {
			return nil, err
		}
		var working []string
		for _, p := range status.Pending {
			if p.Working() {
				working = append(working, cli.Printable(p.Node)+" ("+cli.OneLine(p.Reason)+")")
			}
		}
		if len(working) == 0 {
			return status.Pending, nil
		}
		if time.Since(reported) >= eraseProgressInterval+time.Since(start)/10 {
			fmt.Fprintf(a.Stderr, "after %s, waiting for %s\n", cli.FormatDuration(time.Since(start)), strings.Join(working, ", "))
			reported = time.Now()
		}
	}
}
