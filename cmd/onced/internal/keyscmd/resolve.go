package keyscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/terminal"
)

type keysResolve struct {
	Key   *string `arg:"" optional:"" help:"The key, without quotes or percent-encoding. Without it, the command settles all unknown keys that the flags select. It asks for confirmation first."`
	Scope *string `placeholder:"NAME" help:"Scope of the key, such as 'POST /charge'. Without KEY, the default is all scopes."`
	Step  string  `placeholder:"NAME" help:"Settle this step of the operation KEY. Without KEY, select only the steps with this name."`
	manyKeys
	cli.ClusterFlags
	Outcome  string   `required:"" enum:"completed,released" placeholder:"OUTCOME" help:"completed: the operation happened, and retries get the response. released: it did not happen, so a retry runs it."`
	Reason   string   `required:"" placeholder:"TEXT" help:"Reason for the history and the audit log."`
	Force    bool     `help:"Settle KEY even if its operation may still be running, or accept a report that seems incomplete."`
	IfToken  uint64   `placeholder:"N" help:"Settle KEY only if it still has this fencing token, so that a later attempt is not affected. onced keys get shows the token."`
	Response string   `placeholder:"FILE" help:"Response of a completed operation: {\"status\":201,\"headers\":[[\"Name\",\"value\"]],\"body\":\"...\"}."`
	Status   int      `placeholder:"N" help:"Status of the response, instead of --response."`
	Header   []string `sep:"none" placeholder:"'NAME: VALUE'" help:"Header of the response, with --status. Can be repeated."`
	Body     string   `xor:"body" placeholder:"TEXT" help:"Body of the response, with --status."`
	BodyFile string   `xor:"body" placeholder:"FILE" help:"Like --body, from a file. JSON is stored in UTF-8 without a byte order mark, and other content as it is."`
	Result   *string  `placeholder:"JSON" help:"For a completed step, instead of a response: what its function would have returned, or null."`
	Value    *string  `placeholder:"TEXT" help:"For a completed operation of the Redis port, instead of a response: the value that the application would have stored."`
	reportFlags

	responses map[onced.ID]*onced.Response // from the report
	sameKeys  string                       // flags for a command that the report prints
	fromList  onced.ListResult             // the content of the --from file
}

// manyKeys are the flags of keysResolve that cannot be used with a key.
type manyKeys struct {
	AllTenants bool          `group:"Many keys" help:"Select keys of all tenants."`
	Group      groupFlag     `group:"Many keys" placeholder:"ID" help:"Only keys of this group from onced status."`
	Route      string        `group:"Many keys" placeholder:"ROUTE" help:"Only keys of this route, such as 'POST /charge'. onced keys list shows the routes."`
	Prefix     string        `group:"Many keys" placeholder:"TEXT" help:"Only keys that begin with this text."`
	Since      sinceFlag     `group:"Many keys" placeholder:"TIME" help:"Only keys that were first used since then: a duration such as 1h, or a time with its zone."`
	OlderThan  time.Duration `group:"Many keys" placeholder:"DURATION" help:"Only keys whose outcome has been unknown for at least this long, such as 10m."`
	From       string        `group:"Many keys" placeholder:"FILE" help:"Select keys from this file instead of the cluster: the output of 'onced keys list --output json'. For standard input, use -."`
	DryRun     bool          `group:"Many keys" help:"Only show the selected keys."`
	Yes        bool          `group:"Many keys" help:"Do not ask for confirmation. For a single key, the command asks only if the key belongs to the Redis port."`
}

// Help returns the details for --help.
func (*keysResolve) Help() string {
	return "The exit code is 1 if a record could not be settled. The command is safe to repeat with the same reason.\n\n" +
		"--from takes up to 100,000 keys and 64 MiB. You can delete lines from its file.\n\n" +
		"A row of a report completes a key if it matches in every column of --by and --succeeded. " +
		"One match of --failed marks a row as failed. In JSON, a.b is a nested field."
}

// Run settles one record or many.
func (c *keysResolve) Run(a *cli.App, parsed *kong.Context) error {
	err := errors.Join(c.checkReport(parsed), checkReason(c.Reason), checkScopeFlag(c.Scope), checkTenantFlags(parsed, c.AllTenants), c.checkEmptyFlags(parsed))
	if err != nil {
		return err
	}
	if strings.TrimSpace(c.Reason) == "" {
		return errNoReason
	}
	response, err := c.response()
	if err != nil {
		return cli.Refuse(err)
	}
	request := onced.ResolveRequest{Reason: c.Reason, Force: c.Force && c.Key != nil, Response: response}
	if c.Key == nil && c.Result != nil && c.Step == "" {
		return cli.Refuse(errors.New("--result: name the steps that get this result with --step"))
	}
	if c.Step != "" && response != nil {
		if err := checkStepResponse(response); err != nil {
			return err
		}
	}
	if c.Key == nil {
		return c.resolveMany(a, request)
	}
	marker := c.Scope != nil && cli.IsMarker(*c.Scope)
	many := c.manyKeys
	if marker {
		many.Yes, many.DryRun = false, false
	}
	switch {
	case many != manyKeys{}:
		return cli.Refuse(errors.New("KEY cannot be used with the flags for many keys, such as --all-tenants and --prefix"))
	case response != nil && marker != (c.Value != nil):
		return cli.Refuse(errors.New("--value: required for a key of the Redis port, and not allowed for other keys"))
	case marker: // Its application may still be running, so the command shows it and asks.
		return c.resolveMany(a, request)
	}
	k := keyArgument{Key: *c.Key}
	if c.Scope != nil {
		k.Scope = *c.Scope
	}
	search, err := k.search(&c.ClusterFlags, a, parsed)
	if err != nil {
		return err
	}
	request.ID, request.Token = search.exact, onced.Token(c.IfToken)
	var keep func(onced.Record) bool
	if c.Outcome == "released" && c.Force && c.IfToken != 0 && c.Step == "" { // This succeeds without a record, so that it can be repeated.
		keep = func(r onced.Record) bool { return r.Key != request.Key || r.Token == request.Token }
	}
	return c.WithClient(a, func(ctx context.Context, k cli.KeyClient) error {
		if err := search.refuseGuess(ctx, k, keep); err != nil {
			history, _ := k.KeyHistory(ctx, request.ID) // It only explains the error.
			if c.Outcome == "released" && c.Step == "" && history.WasFreedByLookup() {
				return printRecord(a, &c.ClusterFlags, onced.Record{ID: request.ID}, history)
			}
			if len(history.Decisions) == 0 {
				return err
			}
			if request.Token == 0 { // With a token, the node can tell whether the call is a repetition.
				return fmt.Errorf("%s: %w", history.Decisions[0].Sentence(), err)
			}
		}
		if c.Step != "" {
			if request.ID, err = findStep(ctx, k, request.ID, c.Step); err != nil {
				return err
			}
		}
		if err := c.checkSteps(ctx, k, request); err != nil {
			return err
		}
		record, err := k.Get(ctx, onced.GetRequest{ID: request.ID})
		if err != nil && (request.Token == 0 || onced.CodeOf(err) != onced.CodeKeyNotFound) {
			return suggestFlag(err)
		}
		request.Token = cmp.Or(request.Token, record.Token)
		if now := time.Now(); c.Outcome == "released" && !c.Force && mayRun(record, now) {
			return fmt.Errorf("the operation may still be running until %s; wait until then (with --force, it can run a second time)",
				formatInstant(protect.MayRunUntil(record), now))
		}
		if record, err = k.Resolve(ctx, request); err != nil {
			return explainLost(suggestFlag(err))
		}
		story := storyOf(record, admin.KeyHistory{}, time.Now())
		if history, _ := k.KeyHistory(ctx, request.ID); history.Story != nil { // The change stands without it.
			story.Retry = history.Story.Retry
		}
		return printRecord(a, &c.ClusterFlags, record, admin.KeyHistory{Story: story})
	})
}

// checkEmptyFlags returns an error if a flag that selects keys has an empty value, for example from an unset variable
// in a script. The command would otherwise settle more keys than intended.
func (c *keysResolve) checkEmptyFlags(parsed *kong.Context) error {
	return refuseEmptyFlags(parsed, map[string]string{"tenant": c.Tenant, "route": c.Route, "prefix": c.Prefix, "from": c.From, "body-file": c.BodyFile, "step": c.Step})
}

// response returns the response that retries will get, or nil for a released key.
func (c *keysResolve) response() (*onced.Response, error) {
	parts := c.Status != 0 || len(c.Header) > 0 || c.Body != "" || c.BodyFile != ""
	switch {
	case c.Outcome == "released":
		if parts || c.Response != "" || c.Value != nil || c.Result != nil {
			return nil, errors.New("--outcome: a released key has no response")
		}
		return nil, nil
	case c.Result != nil:
		if parts || c.Response != "" || c.Value != nil {
			return nil, errors.New("--result: not allowed together with --response, --status, --header, --body, or --value")
		}
		return resultResponse(*c.Result)
	case c.Value != nil:
		if parts || c.Response != "" {
			return nil, errors.New("--value: not allowed together with --response, --status, --header, or --body")
		}
		return &onced.Response{Body: []byte(*c.Value)}, nil
	case (c.Response != "") == parts:
		return nil, errors.New("--outcome: set the response of the completed operation, with either --response or --status, --result for a step, or --value for a key of the Redis port")
	case c.Response != "":
		response, err := readResponse(c.Response)
		if err != nil {
			return nil, fmt.Errorf("--response: %w", err)
		}
		return response, nil
	case c.Status < 100 || c.Status > 599:
		return nil, fmt.Errorf("--status: %d is out of range; use 100 to 599", c.Status)
	}
	response := &onced.Response{Status: c.Status}
	for _, line := range c.Header {
		name, value, ok := strings.Cut(line, ":")
		if !ok || strings.TrimSpace(name) == "" {
			return nil, fmt.Errorf("--header: %.80q is not of the form 'NAME: VALUE'", line)
		}
		response.Headers = append(response.Headers, onced.Header{Name: strings.TrimSpace(name), Value: strings.TrimSpace(value)})
	}
	var err error
	response.Body, err = c.body(response.Headers)
	return response, err
}

// resolveMany asks for confirmation and settles the selected records. It skips those that have changed since they were
// selected.
func (c *keysResolve) resolveMany(a *cli.App, request onced.ResolveRequest) error {
	switch {
	case c.Force && c.Key != nil:
		return cli.Refuse(errors.New("--force: not allowed for a key of the Redis port; wait until its lease ends"))
	case c.Force && c.Remaining == "":
		return cli.Refuse(errors.New("--force: only allowed with KEY or --remaining"))
	case c.IfToken != 0 && c.Key == nil:
		return cli.Refuse(errors.New("--if-token: only allowed with KEY"))
	case !c.Yes && !c.DryRun && (c.JSON() || !cli.IsTerminal(a.Stdin)):
		return cli.Refuse(errors.New("--yes: required without a terminal or with --output json; to only show the keys, use --dry-run"))
	}
	if c.From != "" { // A bad file is refused before any call to the cluster.
		list, err := readList(a.Stdin, c.From)
		if err != nil {
			return cli.Refuse(fmt.Errorf("--from: %w", err))
		}
		c.fromList = list
	}
	with := c.WithService
	if c.Key != nil {
		with = c.WithClient
	}
	return with(a, func(ctx context.Context, k cli.KeyClient) error {
		records, err := c.find(ctx, a, k)
		if err != nil {
			return err
		}
		records = c.Since.leaveOutEarlier(a.Stderr, records)
		records = c.leaveOutSteps(a, records)
		if c.Report != "" {
			return c.resolveReport(a, k, request, records)
		}
		if c.Outcome == "released" {
			records = c.leaveOutRunning(a, records)
		}
		if c.Key != nil && len(records) == 0 {
			return errors.New("this key does not have the state unknown, or it has another token; to see its state, run onced keys get")
		}
		if c.DryRun || !c.JSON() {
			if err := c.review(a, records); err != nil {
				return err
			}
		}
		if c.Key == nil {
			printSummary(a.Stderr, records)
		}
		if c.DryRun || len(records) == 0 {
			return nil
		}
		if !c.Yes {
			if err := c.confirm(a, len(records)); err != nil {
				return err
			}
		}
		return c.settle(ctx, a, k, request, records)
	})
}

// mayRun reports whether the operation of an unknown record may still be running. Releasing its key could run it twice.
func mayRun(r onced.Record, now time.Time) bool {
	return now.Before(protect.MayRunUntil(r).Time())
}

// leaveOutSteps returns the records without unfinished operations, which can be resumed, and without steps unless the
// command names them. It prints the number of the others.
func (c *keysResolve) leaveOutSteps(a *cli.App, records []onced.Record) []onced.Record {
	all := len(records)
	records = slices.DeleteFunc(records, func(r onced.Record) bool { return r.Unfinished || r.Operation != nil })
	if n := all - len(records); n > 0 {
		fmt.Fprintf(a.Stderr, "skipped %s; to see what one needs, run onced keys get KEY\n", english.Plural(n, "unfinished operation", ""))
	}
	all = len(records)
	records = slices.DeleteFunc(records, func(r onced.Record) bool { return isStep(r.ID) && c.Step == "" })
	if n := all - len(records); n > 0 {
		fmt.Fprintf(a.Stderr, "skipped %s; to settle steps, add --step NAME\n", english.Plural(n, "step", ""))
	}
	return records
}

// leaveOutRunning returns the records whose operations have ended, and prints the number of the others.
func (c *keysResolve) leaveOutRunning(a *cli.App, records []onced.Record) []onced.Record {
	now := time.Now()
	ended := slices.DeleteFunc(slices.Clone(records), func(r onced.Record) bool { return mayRun(r, now) })
	if n := len(records) - len(ended); n > 0 {
		fmt.Fprintf(a.Stderr, "skipped %s whose operation may still be running; to see how long to wait, run onced keys get KEY\n", english.Plural(n, "key", ""))
	}
	if slices.ContainsFunc(ended, func(r onced.Record) bool { return cli.IsMarker(r.Scope) }) {
		fmt.Fprintln(a.Stderr, "Applications may still be running the operations of the Redis port. Make sure that they are not.")
	}
	return ended
}

// find returns the selected records.
func (c *keysResolve) find(ctx context.Context, a *cli.App, k cli.KeyClient) (found []onced.Record, err error) {
	now := time.Now()
	young := 0
	defer func() {
		if young > 0 {
			fmt.Fprintf(a.Stderr, "skipped %s younger than --older-than; repeat the command later\n", english.Plural(young, "key", ""))
		}
	}()
	add := func(page onced.ListResult) {
		for _, r := range page.Records {
			if c.selects(r, now) {
				found = append(found, r)
			} else if c.selects(r, r.UnknownSince().Add(c.OlderThan).Time()) {
				young++
			}
		}
	}
	if c.From != "" {
		add(c.fromList)
		return found, markNamed(ctx, k, found)
	}
	r := onced.ListRequest{AllTenants: c.AllTenants, State: onced.StateUnknown, Scope: c.Scope, Prefix: c.Prefix, Limit: onced.MaxListLimit}
	if c.Key != nil {
		r.Prefix = *c.Key
	}
	for {
		page, err := k.List(ctx, r)
		if err != nil {
			return nil, err
		}
		add(page)
		if r.Cursor = page.NextCursor; r.Cursor == "" {
			return found, nil
		}
	}
}

// markNamed sets the Operation of records from a file, from which a filter can have removed it.
func markNamed(ctx context.Context, k cli.KeyClient, records []onced.Record) error {
	named := map[onced.Token]*onced.Progress{}
	unknown := onced.ListRequest{AllTenants: true, State: onced.StateUnknown}
	err := eachPage(ctx, k, unknown, func(page []onced.Record) error {
		for _, record := range page {
			named[record.Token] = record.Operation
		}
		return nil
	})
	for i := range records {
		records[i].Operation = named[records[i].Token]
	}
	return err
}

func (c *keysResolve) selects(r onced.Record, now time.Time) bool {
	return r.State == onced.StateUnknown &&
		(c.Key == nil || string(r.Key) == *c.Key && (c.IfToken == 0 || uint64(r.Token) == c.IfToken)) &&
		(c.Outcome == "released" || cli.IsMarker(r.Scope) == (c.Value != nil)) &&
		(c.AllTenants || c.Tenant == "" || r.Tenant == c.Tenant) &&
		stored.InService(r.Tenant, c.ChosenService()) &&
		c.selectsName(r) &&
		c.Group.Selects(r) &&
		(c.Route == "" || sameRoute(routeOf(r), c.Route)) &&
		(c.OlderThan == 0 || now.Sub(r.UnknownSince().Time()) >= c.OlderThan) // this machine's clock can be behind
}

// selectsName reports whether a record fits --scope, --step, and --prefix.
func (c *keysResolve) selectsName(r onced.Record) bool {
	isStep := r.Step != nil && r.Step.Name == c.Step
	return inScope(r, c.Scope) && (c.Step == "" || isStep) && strings.HasPrefix(string(r.Key), c.Prefix)
}

// review prints the selected records and the number for each route. With --output json, --from can read the output.
func (c *keysResolve) review(a *cli.App, records []onced.Record) error {
	list := recordList{w: a.Stdout, json: c.JSON(), tenants: c.AllTenants || c.From != "", oneState: true}
	if err := list.print(records); err != nil {
		return err
	}
	if c.JSON() {
		return list.end("")
	}
	if len(records) == 0 {
		if !list.tenants {
			fmt.Fprintln(a.Stderr, "note: only one tenant was searched; to search all, add --all-tenants")
		}
		_, err := fmt.Fprintln(a.Stdout, "No unknown keys match.")
		return err
	}
	byRoute, tenants := map[string]int{}, map[string]bool{}
	for _, r := range records {
		byRoute[cmp.Or(routeOf(r), "(no route)")]++
		tenants[r.Tenant] = true
	}
	t := cli.NewTable(a.Stdout)
	fmt.Fprintf(t, "\n%s of %s:\n", english.Plural(len(records), "unknown key", ""), english.Plural(len(tenants), "tenant", ""))
	for _, route := range slices.Sorted(maps.Keys(byRoute)) {
		fmt.Fprintf(t, "  %s\t%s\n", cli.Printable(route), terminal.Thousands(byRoute[route]))
	}
	return t.Flush()
}

// confirm asks whether to settle n records.
func (c *keysResolve) confirm(a *cli.App, n int) error {
	effect := "Retries will run these operations again."
	if c.Outcome == "completed" {
		effect = "Retries will all receive the same response."
	}
	fmt.Fprintf(a.Stdout, "\n%s Type yes or %d to settle the keys as %s: ", effect, n, c.Outcome)
	if answer := a.ReadLine(); answer != "yes" && answer != strconv.Itoa(n) {
		return cli.Refuse(fmt.Errorf("nothing was changed, because %.80q is neither yes nor %d", answer, n))
	}
	return nil
}

// settle settles the records that still have the same token.
func (c *keysResolve) settle(ctx context.Context, a *cli.App, k cli.KeyClient, request onced.ResolveRequest, records []onced.Record) error {
	b := &bulkChange{verb: "settle", doing: "settling", done: "settled"}
	if request.Resume {
		b.verb, b.doing, b.done = "resume", "resuming", "resumed"
	}
	return b.run(ctx, a, c.JSON(), records, func(r onced.Record) (onced.Record, error) {
		request := request
		request.ID, request.Token = r.ID, r.Token
		request.Response = cmp.Or(c.responses[r.ID], request.Response)
		return k.Resolve(ctx, request)
	})
}
