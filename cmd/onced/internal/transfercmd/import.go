// Package transfercmd implements onced import and onced export. Package importer reads the sources of an import.
package transfercmd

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

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/importer"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/usertext"
	"github.com/onced/onced/internal/wire"
)

// Import is onced import.
type Import struct {
	Redis    importRedisCommand    `cmd:"" help:"Import the idempotency keys in Redis."`
	Postgres importPostgresCommand `cmd:"" help:"Import the idempotency keys in a table of PostgreSQL."`
	CSV      importCSVCommand      `cmd:"" name:"csv" help:"Import a table that psql or another program has saved as CSV."`
	JSONL    importJSONLCommand    `cmd:"" name:"jsonl" help:"Import a file in the format of onced export."`
}

// conversionFlags describe how the entries of an application become records.
type conversionFlags struct {
	For               string  `required:"" enum:"gateway,middleware,redis-port" placeholder:"TARGET" group:"Keys" help:"What will receive the retries: gateway, middleware, or redis-port."`
	Config            string  `placeholder:"FILE" group:"Keys" help:"The gateway's configuration, which determines tenants and scopes. For redis-port, pass a node's configuration with redis_in_flight."`
	GatewaySecretFile string  `placeholder:"FILE" group:"Keys" help:"Copy of the gateway's secret, for 'account: authorization' or 'account: cookie:NAME' (the file that --config names)."`
	Account           string  `env:"ONCED_ACCOUNT" placeholder:"NAME" group:"Keys" help:"Account of the entries that do not contain one."`
	Request           string  `placeholder:"'METHOD PATH'" group:"Keys" help:"Request of the entries that do not contain one."`
	Scope             *string `placeholder:"SCOPE" group:"Keys" help:"The middleware's scope, or '' if it has none. Required for the entries that do not contain one."`
	SkipUnprotected   bool    `group:"Keys" help:"Skip the entries whose request no route of the gateway protects. Their retries run again."`
	AllowEmpty        bool    `group:"Keys" help:"Succeed even if there is nothing to import."`

	InFlight            []string      `sep:"none" placeholder:"TEXT" group:"Responses" help:"Value or status of a running operation, in addition to the common ones. Can be repeated."`
	Status              int           `placeholder:"CODE" group:"Responses" help:"HTTP status of all responses, if the source has only their JSON bodies."`
	UnreadableAsUnknown bool          `group:"Responses" help:"Import a key as unknown if its response cannot be read."`
	Retention           time.Duration `placeholder:"DURATION" group:"Responses" help:"How long to keep responses that do not expire in the source, from now (the route's retention, or 24h)."`
}

// conversion checks the flags and returns what they describe.
func (c *conversionFlags) conversion(a *cli.App, f *importFlags) (target importer.Target, format importer.Format, err error) {
	method, path, _ := strings.Cut(c.Request, " ")
	target.Defaults = importer.Request{Account: c.Account, Method: method, Path: path}
	if c.Scope != nil {
		target.Defaults.Scope, target.HasScope = *c.Scope, true
	}
	format = importer.Format{InFlight: c.InFlight, Status: c.Status, UnreadableAsUnknown: c.UnreadableAsUnknown}
	f.forMiddleware = c.For == "middleware"
	target.Retention, target.SkipUnprotected = c.Retention, c.SkipUnprotected
	switch {
	case c.Request != "" && !strings.HasPrefix(path, "/"):
		err = fmt.Errorf("--request: %q is invalid; expected a method and a path, such as 'POST /charge'", c.Request)
	case c.Status != 0 && (c.Status < 200 || c.Status > 599):
		err = fmt.Errorf("--status: %d is out of range; use 200 to 599", c.Status)
	case c.Retention != 0 && (c.Retention < onced.MinRetention || c.Retention > onced.MaxRetention):
		err = fmt.Errorf("--retention: %s is out of range; use %s to %s", c.Retention, onced.MinRetention, onced.MaxRetention)
	case target.Defaults.Scope != "" && c.For != "middleware":
		err = errors.New("--scope requires --for middleware")
	case c.Account == "shared" && f.forMiddleware:
		err = errors.New("--account: the middleware keeps shared keys under the tenant of its API token; " +
			"pass that, or default for a private service or without tokens")
	case c.SkipUnprotected && c.For != "gateway":
		err = errors.New("--skip-unprotected requires --for gateway")
	case c.Account != "" && c.For == "redis-port":
		err = errors.New("--for redis-port uses --tenant instead of --account")
	}
	if err != nil {
		return target, format, cli.Refuse(err)
	}
	if !f.DryRun {
		err = f.RequireService(a)
	}
	if c.Account == onced.FullTenant(f.Service, tokens.FallbackTenant) { // The user has copied the tenant of a private service's token.
		target.Defaults.Account = tokens.FallbackTenant
	}
	if target.Service = f.ChosenService(); err == nil && c.For == "gateway" {
		target.Gateway, err = c.gatewayRoutes(a, f)
	}
	if err == nil && f.forMiddleware && c.Scope != nil && !f.DryRun {
		warnOfUnseenScope(a, f.ClusterFlags, c.Scope)
	}
	return target, format, err
}

// identity returns a text that changes with the flags and with the content of their files.
func (c *conversionFlags) identity(target importer.Target) string {
	routes, _ := usertext.ReadBytes(c.Config, usertext.MaxSize) // conversion fails if it needs a file that cannot be read.
	var tenant string
	if target.Gateway != nil {
		tenant, _ = target.Gateway.Account.TenantOf("Bearer example") // changes with the secret
	}
	flags, _ := json.Marshal(c) // It never fails for these types. Unlike fmt, it follows the pointer Scope.
	return fmt.Sprintf("%s %q %q", flags, routes, tenant)
}

// emptyError returns the error for a source without entries, or nil if that is allowed.
func (c *conversionFlags) emptyError(reason string) error {
	if c.AllowEmpty {
		return nil
	}
	return errors.New(reason + "; if you expect no entries, set --allow-empty")
}

type importRedisCommand struct {
	URL     string `arg:"" optional:"" env:"ONCED_SOURCE_URL" help:"redis:// or rediss:// URL. If it has a password, set ONCED_SOURCE_URL instead."`
	Pattern string `default:"idem:{method}:{path}:{key}" placeholder:"PATTERN" group:"Keys" help:"Form of the Redis keys, with {key} and any of {account}, {method}, {path}, and {scope} (${default})."`
	Match   string `placeholder:"GLOB" group:"Keys" help:"Redis keys to read (idem:*, or all with the prefix of --pattern)."`

	SourceCA   string `name:"source-ca" placeholder:"FILE" group:"Redis with TLS" help:"CA certificates of the Redis server, in PEM (the system's)."`
	SourceCert string `and:"client" placeholder:"FILE" group:"Redis with TLS" help:"Client certificate for the Redis server, in PEM."`
	SourceKey  string `and:"client" placeholder:"FILE" group:"Redis with TLS" help:"Private key of --source-cert, in PEM."`

	conversionFlags
	importFlags
}

// Run imports the keys of a Redis database.
func (c *importRedisCommand) Run(a *cli.App) error {
	target, format, err := c.conversion(a, &c.importFlags)
	if err != nil {
		return err
	}
	pattern, err := importer.ParsePattern(c.Pattern)
	if err != nil {
		return cli.Refuse(fmt.Errorf("--pattern: %w", err))
	}
	source := &importer.Redis{Match: cmp.Or(c.Match, pattern.Glob()), Pattern: pattern, Target: target, Format: format}
	source.TLS = importer.RedisTLS{CAFile: c.SourceCA, CertFile: c.SourceCert, KeyFile: c.SourceKey}
	if c.For == "redis-port" {
		if source.PortTenant = c.Tenant; onced.CheckFullTenant(c.Tenant) != nil {
			return cli.Refuse(errors.New("--tenant: set it to the tenant of the application's token, or to default if the nodes have no tokens"))
		}
		if c.Token != "" {
			fmt.Fprintf(a.Stderr, "note: the application finds these keys only if its token has the tenant %s; "+
				"the user name default in its URL stands for the token's tenant\n", c.Tenant)
		}
		if source.Markers, err = config.ReadMarkers(c.Config); err != nil {
			return cli.Refuse(err)
		}
	}
	if err := source.Open(a.Ctx, c.URL); err != nil {
		return cli.Refuse(err)
	}
	if c.For == "redis-port" && c.Match == "" && source.Match == "idem:*" {
		if err := checkDefaultMatch(source); err != nil {
			return err
		}
	}
	if warning := source.Warning(); warning != "" {
		fmt.Fprintln(a.Stderr, "warning:", warning)
	}
	return c.run(a, source, c.emptyError("no key matches "+source.Match+"; check the database in the URL, and --pattern or --match"),
		c.identity(target), c.Pattern, source.Match)
}

// checkDefaultMatch refuses to guess which keys a client of the Redis port needs, because it runs again without them.
func checkDefaultMatch(source *importer.Redis) error {
	other, err := source.KeyOutside("idem:")
	if err != nil {
		return fmt.Errorf("reading from Redis: %w", err)
	}
	if other != "" {
		return cli.Refuse(fmt.Errorf("--match: required, because the database has keys outside of idem:*, such as %.60q; "+
			"set it to the keys that your application needs, or to '*'", other))
	}
	return nil
}

type importPostgresCommand struct {
	URL   string `arg:"" optional:"" env:"ONCED_SOURCE_URL" help:"postgres:// URL. If it has a password, set ONCED_SOURCE_URL instead."`
	Table string `xor:"rows" required:"" placeholder:"NAME" group:"Keys" help:"Table with the columns key, response, status, and created_at."`
	Query string `xor:"rows" required:"" placeholder:"SQL" group:"Keys" help:"Query that returns the same columns as --table, and optionally account, method, path, scope, expires_at, and the labels of the routes."`
	conversionFlags
	importFlags
}

// table checks the flags for a source with rows.
func (c *conversionFlags) table(a *cli.App, f *importFlags) (importer.Table, error) {
	if c.For == "redis-port" {
		return importer.Table{}, cli.Refuse(errors.New("--for: the rows of a table can be imported for the gateway or the middleware"))
	}
	target, format, err := c.conversion(a, f)
	return importer.Table{Target: target, Format: format}, err
}

// Run imports the rows of a table or a query.
func (c *importPostgresCommand) Run(a *cli.App) error {
	table, err := c.table(a, &c.importFlags)
	if err != nil {
		return err
	}
	source := &importer.Postgres{Query: cmp.Or(c.Query, importer.TableQuery(c.Table)), Table: table}
	if err := source.Open(a.Ctx, c.URL); err != nil {
		return cli.Refuse(err)
	}
	return c.run(a, source, c.emptyError("there are no rows; check the database in the URL, and --table or --query"),
		c.identity(table.Target), source.Query)
}

type importCSVCommand struct {
	File string `arg:"" help:"File with a header and the columns of onced import postgres, or - for standard input."`
	conversionFlags
	importFlags
}

// Run imports the rows of a file.
func (c *importCSVCommand) Run(a *cli.App) error {
	table, err := c.table(a, &c.importFlags)
	if err != nil {
		return err
	}
	file, err := importer.OpenFile(a.Ctx, c.File, a.Stdin)
	if err != nil {
		return cli.Refuse(err)
	}
	return c.run(a, &importer.CSV{File: file, Table: table}, c.emptyError("the file has no rows"), c.identity(table.Target))
}

type importJSONLCommand struct {
	File          string `arg:"" help:"File with one record or value in each line, or - for standard input. --tenant applies to lines without a tenant."`
	ReportRepeats bool   `xor:"mode" help:"Also list the keys that have started again in the cluster, and the orders that have another key there."`
	importFlags
}

// Run imports the lines of a file.
func (c *importJSONLCommand) Run(a *cli.App) error {
	file, err := importer.OpenFile(a.Ctx, c.File, a.Stdin)
	if err != nil {
		return cli.Refuse(err)
	}
	c.findRepeats = c.ReportRepeats
	source := &importer.JSONL{File: file, Tenant: c.Tenant}
	if !c.DryRun {
		if err := c.chooseService(a, source); err != nil {
			return errors.Join(err, file.Close())
		}
	}
	err = c.run(a, source, nil) // An export can be empty.
	return errors.Join(err, c.importSettings(a, source.Routes))
}

// chooseService says where the lines go that are not from an export. Without --service, an export covers all services.
func (c *importJSONLCommand) chooseService(a *cli.App, source *importer.JSONL) error {
	if c.Service != "" || onced.ServiceOf(c.Tenant) != "" {
		err := c.RequireService(a)
		source.Service = c.ChosenService()
		return err
	}
	services, err := c.Services(a)
	source.NeedsService = len(services.Private) > 0
	c.UseAllServices()
	return err
}

// importFlags are the flags of all sources.
type importFlags struct {
	DryRun      bool   `xor:"mode" help:"Read all entries and show how some of them are understood. The cluster is not used."`
	Resume      bool   `xor:"mode" help:"Continue an interrupted import instead of starting at the beginning."`
	StateFile   string `default:"onced-import.json" placeholder:"FILE" help:"Where the import saves its position until it has ended (${default})."`
	AllFailures bool   `help:"Show every entry that fails, instead of the first 20."`
	cli.ClusterFlags

	forMiddleware bool
	findRepeats   bool
	conflicts     int // the failures that count as repeats
}

const (
	shownFailures   = 20
	samplesPerState = 3
	startAgain      = "repeat the command without --resume, which is always safe"
)

// run imports a source and closes it. errEmpty is the error for a source without entries, or nil. options must be the same to resume.
func (c *importFlags) run(a *cli.App, source importer.Source, errEmpty error, options ...string) error {
	defer source.Close()
	var repeats *repeatFinder
	job := &importer.Import{Source: source, State: &importer.State{}}
	if !c.DryRun {
		cluster, clusterID, err := transferClient(a, c.ClusterFlags)
		if err != nil {
			return err
		}
		defer cluster.Close(a.Ctx)
		guards := &guardFinder{Transfer: cluster}
		defer guards.warn(a.Ctx, a.Stderr, cluster)
		job.Cluster, job.State = guards, importer.NewState(c.StateFile, append(options, c.Service+c.Tenant, clusterID, source.Version())...)
		if c.findRepeats {
			repeats = newRepeatFinder(guards, cluster)
			job.Cluster = repeats
		}
		if err := c.prepare(a, job); err != nil {
			return cli.Refuse(err)
		}
	}
	samples, err := c.runWithProgress(a, job)
	if err != nil && a.Ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	switch {
	case errors.Is(err, importer.ErrOtherInput):
		return cli.Refuse(fmt.Errorf("cannot resume: %w; "+startAgain, err))
	case err != nil && job.State.Position != "":
		return fmt.Errorf("%s; the import is incomplete: to continue, repeat the command with --resume", escapeInvisible(err.Error()))
	case err != nil: // The error of a query can contain stored values.
		return errors.New(escapeInvisible(err.Error()))
	case job.State.Read == 0 && errEmpty != nil:
		return errEmpty
	case job.State.Read == job.State.Skipped && errEmpty != nil:
		return errors.New("no route of the gateway protects any of the entries; check the routes in --config; if you expect this, set --allow-empty")
	}
	if redis, ok := source.(*importer.Redis); ok {
		warnOfOtherKeys(a.Stderr, redis, job.State.Read)
	}
	noteIgnoredColumns(a.Stderr, source)
	warnOfUnguarded(a.Stderr, job.State)
	if c.forMiddleware {
		fmt.Fprintln(a.Stderr, middlewareNote)
	}
	if err = c.report(a.Stdout, job.State, samples); err == nil && repeats != nil {
		err = repeats.report(a.Ctx, a.Stderr)
	}
	if job.State.Failed == 0 {
		return err
	}
	if err != nil {
		fmt.Fprintln(a.Stderr, err)
	}
	if c.conflicts == job.State.Failed {
		return fmt.Errorf("%s of the keys have a different record in the cluster; check in your service whether their operations ran twice",
			terminal.Thousands(c.conflicts))
	}
	return fmt.Errorf("%s of the entries failed, and their retries could run again; fix the causes, and repeat the command from the beginning",
		terminal.Thousands(job.State.Failed))
}

// warnOfOtherKeys reports the keys that the import did not read. The number is an estimate, because keys are added and
// expire during the import.
func warnOfOtherKeys(w io.Writer, source *importer.Redis, read int) {
	const advice = "if any of them are idempotency keys, import them with --match or --pattern"
	if size, err := source.Size(); err != nil {
		fmt.Fprintf(w, "warning: keys that do not match %s were not read; %s\n", source.Match, advice)
	} else if size > read {
		fmt.Fprintf(w, "warning: about %s of the %s keys did not match %s; %s\n", terminal.Thousands(size-read), terminal.Thousands(size), source.Match, advice)
	}
}

// prepare verifies that the cluster accepts imports, and loads or creates the file of the state.
func (c *importFlags) prepare(a *cli.App, job *importer.Import) error {
	if _, err := job.Cluster.Import(a.Ctx, admin.ImportRequest{}); err != nil {
		return err
	}
	if c.Resume {
		if err := job.State.Load(); err != nil {
			return fmt.Errorf("cannot resume: %w; "+startAgain, err)
		}
	}
	if err := job.State.Save(); err != nil {
		return fmt.Errorf("--state-file: %w", err)
	}
	return nil
}

// runWithProgress runs an import, and shows its progress and its failures. For a dry run, it returns some entries.
func (c *importFlags) runWithProgress(a *cli.App, job *importer.Import) (samples []importer.Entry, _ error) {
	bar := terminal.NewBar(a.Stderr)
	bar.Begin("import", "entries")
	defer bar.Finish()
	failures, sampled := 0, map[onced.State]int{}
	job.Progress = func(done float64) {
		bar.Show(done, fmt.Sprintf("%.0f%%, %s read", 100*done, terminal.Thousands(job.State.Read)))
	}
	job.Failed = func(e importer.Entry, err error) {
		if c.findRepeats && errors.Is(err, importer.ErrConflict) { // Deleting the record would allow a third run.
			c.conflicts++
			err = fmt.Errorf("tenant %s, scope %q, key %q: the cluster keeps its own, different record, so the operation may have run twice",
				e.Item.Tenant, e.Item.Scope, e.Item.Key)
		}
		if failures++; failures <= shownFailures || c.AllFailures {
			bar.Printf("failed: %s: %s", e.Name, escapeInvisible(fmt.Sprintf("%.1000v", err)))
		} else if failures == shownFailures+1 {
			bar.Printf("more entries fail; --all-failures shows them")
		}
	}
	warned := false
	job.Understood = func(e importer.Entry) {
		if !warned && e.Item.HasForeignFingerprint() {
			warned = true
			bar.Printf("warning: %s: the fingerprint is not one that onced computes, so a retry gets a conflict unless your code sends the same text; "+
				"if it does not, delete these keys, and import them without a fingerprint", e.Name)
		}
		if c.DryRun && sampled[e.Item.State] < samplesPerState {
			sampled[e.Item.State]++
			samples = append(samples, e)
		}
	}
	err := job.Run(a.Ctx)
	slices.SortStableFunc(samples, func(a, b importer.Entry) int { return cmp.Compare(a.Item.State, b.Item.State) })
	return samples, err
}

func (c *importFlags) report(w io.Writer, s *importer.State, samples []importer.Entry) error {
	if c.JSON() {
		items := map[string]json.RawMessage{}
		for _, e := range samples {
			items[e.Name] = json.RawMessage(escapeInvisible(string(wire.EncodeItem(e.Item))))
		}
		return json.NewEncoder(w).Encode(struct {
			importer.Counts
			Samples map[string]json.RawMessage `json:"samples,omitempty"`
		}{s.Counts, items})
	}
	for _, e := range samples {
		fmt.Fprintf(w, "%s\n  tenant %s, scope %q, key %q\n  %s\n", e.Name, e.Item.Tenant, e.Item.Scope, e.Item.Key, describeItem(e.Item))
		cli.PrintSubject(onced.Record{State: e.Item.State, Subject: e.Item.Subject, Declined: e.Item.Declined, Allowed: e.Item.Allowed, OrderStatus: e.Item.OrderStatus}, "",
			func(name, value string) { fmt.Fprintf(w, "  %s: %s\n", name, value) })
	}
	n := terminal.Thousands
	if s.Skipped > 0 {
		fmt.Fprintf(w, "Skipped %s of the entries, because no route protects their requests.\n", n(s.Skipped))
	}
	if s.Expired > 0 {
		defer fmt.Fprintln(w, "An expired entry of the last 30 days can still refuse its retry: see docs/import.md#what-retries-get")
	}
	if c.DryRun {
		fmt.Fprintf(w, "%s read: %s with a result, %s unknown, %s expired, %s failed. This dry run changed nothing.\n",
			n(s.Read), n(s.Read-s.Unknown-s.Expired-s.Skipped-s.Failed), n(s.Unknown), n(s.Expired), n(s.Failed))
		return nil
	}
	fmt.Fprintf(w, "%s read: %s added, %s updated, %s already present, %s expired, %s failed.\n",
		n(s.Read), n(s.Added), n(s.Updated), n(s.Present), n(s.Expired), n(s.Failed))
	if s.Unknown > 0 {
		fmt.Fprintf(w, "%s had no result. To list the unknown keys of all imports: onced keys list --all-tenants --state unknown\n", n(s.Unknown))
	}
	if c.Resume {
		fmt.Fprintf(w, "If the source has changed since %s, import it again without --resume.\n", s.StartedAt.UTC().Format(time.RFC3339))
	}
	return nil
}

// describeItem describes what a retry will receive, and for how long.
func describeItem(item admin.Item) string {
	kept := "for " + wire.FormatDuration(cmp.Or(item.Retention, onced.DefaultRetention).Round(time.Second))
	if item.ExpiresAt == admin.MaxInstant || item.ExpiresAt == 0 && item.Value != nil && item.Retention == 0 {
		kept = "forever"
	} else if item.ExpiresAt != 0 {
		kept = "until " + item.ExpiresAt.Time().Format(time.RFC3339)
	}
	switch {
	case admin.IsMemoID(item.ID):
		return fmt.Sprintf("hashes of remembered keys, kept %s: retries get key_expired, and do not run", kept)
	case item.OrderStatus == onced.OrderPaid && item.State == onced.StateCompleted:
		if !item.Checked && !item.Declined && !item.Erased {
			kept = "until an operator checks it"
		}
		return fmt.Sprintf("order paid, kept %s: retries get guard_already_done, and do not run", kept)
	case item.Erased && item.State == onced.StateCompleted:
		return fmt.Sprintf("erased, kept %s: retries get an error, and do not run", kept)
	case item.Value != nil && item.State == onced.StateUnknown:
		return fmt.Sprintf("marker in database %s, kept %s: %s", item.Scope, kept, excerpt(*item.Value))
	case item.Value != nil:
		return fmt.Sprintf("value in database %s, kept %s: %s", item.Scope, kept, excerpt(*item.Value))
	case item.Response != nil:
		return fmt.Sprintf("completed, kept %s: status %d, body %s", kept, item.Response.Status, excerpt(string(item.Response.Body)))
	case item.State == onced.StateUnknown:
		return "unknown: retries are refused until the key is settled"
	}
	return "expired: retries are refused until the tombstone ends"
}

// This part reports what an import has left out, although no entry has failed.

// noteIgnoredColumns names the columns of a table that the import has not read.
func noteIgnoredColumns(w io.Writer, source importer.Source) {
	if table, ok := source.(interface{ IgnoredColumns() []string }); ok && table.IgnoredColumns() != nil {
		fmt.Fprintf(w, "note: the import ignores the columns %.80q; if one of them has the account, the status, the request, or a label, "+
			"rename it as in docs/import.md#postgresql\n", table.IgnoredColumns())
	}
}

// warnOfUnguarded names the routes whose guards do not count all entries.
func warnOfUnguarded(w io.Writer, s *importer.State) {
	for _, u := range s.Unguarded {
		fmt.Fprintf(w, "warning: the guards of the route %q are blind to %s of the entries, so a new key can repeat their operations: each lacks %s; "+
			"import them again from a table that has this, which adds their labels\n", u.Route, terminal.Thousands(u.Entries), u.Lacks)
	}
}

// middlewareNote is the only thing that the import can say about guards that are in the code of a service.
const middlewareNote = "note: these keys get no labels, so if your middleware has a guard or pays, they block no new key for the same order; " +
	"see docs/import.md#labels-and-guards"

// escapeInvisible replaces what a terminal would interpret or hide by escapes. A line of JSON keeps its meaning.
func escapeInvisible(text string) string {
	var escaped strings.Builder
	fmt.Fprint(terminal.NewWriter(&escaped), strings.ReplaceAll(text, "\n", `\n`))
	return escaped.String()
}

// excerpt returns the start of stored bytes in quotes. It prefers backquotes, which keep JSON readable.
func excerpt(stored string) string {
	if start := fmt.Sprintf("%.100s", stored); escapeInvisible(start) == start {
		return fmt.Sprintf("%#q", start)
	}
	return fmt.Sprintf("%.100q", stored)
}

// maxGuards limits the guards that a warning lists.
const maxGuards = 20

// guardFinder notes the guards that someone has written into the lines of an import. With a typo, they protect no order.
type guardFinder struct {
	admin.Transfer
	guards []onced.Guard // without their labels, and at most maxGuards
}

// Import implements importer.Cluster.
func (f *guardFinder) Import(ctx context.Context, r admin.ImportRequest) ([]admin.ImportOutcome, error) {
	for _, item := range r.Items {
		for _, g := range item.Subject.Guards() {
			isExport := item.Attempt != 0
			if g.Label = ""; !isExport && len(f.guards) < maxGuards && !slices.Contains(f.guards, g) {
				f.guards = append(f.guards, g)
			}
		}
	}
	return f.Transfer.Import(ctx, r)
}

// warn names the guards that no route has, if gateways use any. That is no error, because the cluster does not know those of
// middleware.
func (f *guardFinder) warn(ctx context.Context, w io.Writer, table routelist.RouteTable) {
	if len(f.guards) == 0 {
		return
	}
	l, err := table.ListRoutes(ctx)
	if err != nil {
		fmt.Fprintf(w, "warning: the names of the guards were not compared with the routes: %s\n", cli.ErrorLine(err))
		return
	}
	guarded := cli.RoutesWhere(&l, func(s *routelist.RouteState) bool { return s.Status == routelist.RouteActive && s.IsGuarded() })
	for _, g := range f.guards {
		if len(guarded) > 0 && !slices.ContainsFunc(guarded, func(s *routelist.RouteState) bool { return s.HasGuard(g) }) {
			fmt.Fprintf(w, "warning: no gateway has the guard %+q with across_accounts: %t; unless middleware has it, these orders can be paid again: "+
				"import them with new keys and a guard from onced routes --settings\n", g.Name, g.AcrossAccounts)
		}
	}
}
