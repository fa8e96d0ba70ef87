// Package keyscmd implements onced keys, which shows, settles, erases, and deletes records. Each subcommand is a field
// of Command.
package keyscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/alecthomas/kong"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
)

// Command is onced keys.
type Command struct {
	Get     keysGet     `cmd:"" help:"Show one record with its attempts, steps, and response, or the keys of an order."`
	List    keysList    `cmd:"" help:"List the records of one tenant or of all tenants."`
	Resolve keysResolve `cmd:"" help:"Settle records whose outcome is unknown, after you have found out what happened."`
	Resume  keysResume  `cmd:"" help:"Continue named operations that wait for an operator."`
	Check   keysCheck   `cmd:"" help:"Mark unconfirmed orders as checked, after you have completed or refunded them in your service."`
	Allow   keysAllow   `cmd:"" help:"Let one more operation pass a guard, such as a second payment for an order."`
	Erase   keysErase   `cmd:"" help:"Remove the stored content of a key, a label, or a tenant from all nodes. Retries still do not run."`
	Forget  keysForget  `cmd:"" help:"Delete a record, and what is remembered of its key, so that the key can be used again. It then no longer blocks other keys either. To remove a customer's data, use erase."`
}

// keyArgument identifies a record.
type keyArgument struct {
	Key   string `arg:"" help:"The key, without quotes or percent-encoding."`
	Scope string `placeholder:"NAME" help:"Scope of the key, such as 'POST /charge'. Without it, the key is in the default scope."`
}

func (k *keyArgument) id(tenant string) (onced.ID, error) {
	key, err := onced.KeyFromPath(k.Key)
	if cli.IsMarker(k.Scope) { // Its key can be longer.
		key, err = onced.Key(k.Key), nil
	}
	if err == nil {
		err = onced.CheckScope(k.Scope)
	}
	if err != nil {
		return onced.ID{}, cli.Refuse(errors.New(onced.AsProblem(err).Detail))
	}
	return onced.ID{Tenant: tenant, Scope: k.Scope, Key: key}, nil
}

type keysGet struct {
	keyArgument
	cli.ClusterFlags
	Step  string        `placeholder:"NAME" help:"Show this step of the operation."`
	Stale bool          `help:"Read from the first node that responds, even if it has no contact with the cluster."`
	Wait  time.Duration `placeholder:"DURATION" help:"Wait up to 60s for an operation in progress to finish (0s)."`
}

// Help returns the details for --help.
func (*keysGet) Help() string {
	return "KEY can also be the plain ID that a gateway took the key from, such as evt_1. For a key of several parts, pass one " +
		"part, or all of them with a space between them. If no record has exactly this key, the command searches the scopes and tenants. " +
		"KEY can also be the number of an order, or one of its parts, if the route has 'pays' or another guard.\n\n" +
		"After a record has ended, the command says on which day its request was completed, for as long as the cluster remembers that.\n\n" +
		"The output includes the key's history, except with --output json. The exit code is 1 unless the command shows a record."
}

// Run prints a record.
func (c *keysGet) Run(a *cli.App, parsed *kong.Context) error {
	search, err := c.search(&c.ClusterFlags, a, parsed)
	if err != nil {
		return err
	}
	if c.Wait < 0 || c.Wait > onced.MaxWait {
		return cli.Refuse(fmt.Errorf("--wait: %s is out of range; use 0s to %s", c.Wait, onced.MaxWait))
	}
	if c.Step != "" && c.Stale {
		return cli.Refuse(errors.New("--step and --stale exclude each other"))
	}
	return c.WithClient(a, func(ctx context.Context, k cli.KeyClient) error {
		if c.Step != "" {
			return c.showStep(ctx, a, k, search)
		}
		missing, decided := search.invalid, false
		if missing == nil {
			if decided, missing = c.show(ctx, a, k, search.exact); onced.CodeOf(missing) != onced.CodeKeyNotFound {
				return missing
			}
		}
		// Orders have an index, while a search reads every tenant. Without --tenant, any tenant's key can be meant.
		findOrder := sync.OnceValue(func() []onced.Record { return search.findOrder(ctx, k) })
		if err := search.run(ctx, c.Tenant == "" || len(findOrder()) == 0); err != nil {
			return err
		}
		order := findOrder()
		if decided && !search.elsewhere { // The search also finds the key whose history was just printed.
			search.matches = slices.DeleteFunc(search.matches, func(r onced.Record) bool { return r.Key == search.exact.Key && r.Scope == search.exact.Scope })
		}
		switch {
		case len(order) == 0:
		case len(search.matches) == 0 && !decided:
			noteRememberedGuard(ctx, a, k, &c.ClusterFlags, "", c.Key)
			return c.showOrder(ctx, a, k, order)
		case len(order) > 1 || !slices.ContainsFunc(search.matches, func(r onced.Record) bool { return r.ID == order[0].ID }):
			fmt.Fprintf(a.Stderr, "note: this is also the number of an order; to see its keys, run %s\n", listCommand(c.Key))
		}
		switch {
		case len(search.matches) > 0:
		case decided:
			return missing
		default:
			search.findDecided(ctx, k)
		}
		if match, ok := search.only(); ok && !decided {
			_, err := c.show(ctx, a, k, match)
			return err
		}
		search.noteRemembered(ctx, k)
		return search.notFound(missing)
	})
}

// showStep prints a step of the operation that the search names.
func (c *keysGet) showStep(ctx context.Context, a *cli.App, k cli.KeyClient, search *keySearch) error {
	if err := search.refuseGuess(ctx, k, nil); err != nil {
		return err
	}
	id, err := findStep(ctx, k, search.exact, c.Step)
	if err == nil {
		_, err = c.show(ctx, a, k, id)
	}
	return err
}

// show prints a record. If the record is gone, it prints the key's history instead, and decided reports whether there is one.
func (c *keysGet) show(ctx context.Context, a *cli.App, k cli.KeyClient, id onced.ID) (decided bool, err error) {
	record, err := k.Get(ctx, onced.GetRequest{ID: id, Wait: c.Wait, Stale: c.Stale})
	missing := onced.CodeOf(err) == onced.CodeKeyNotFound
	var history admin.KeyHistory
	if (err == nil || missing) && !c.Stale {
		history, _ = fullHistory(ctx, k, id) // The record is useful without it.
	}
	hasPast := len(history.Decisions)+len(history.Attempts)+len(history.Remembered) > 0
	switch {
	case missing && hasPast: // The record was released or deleted, or has expired.
		return true, errors.Join(printRecord(a, &c.ClusterFlags, onced.Record{ID: c.withTenant(a, id), Step: history.Step}, history), err)
	case missing:
		return false, err
	case err != nil:
		return false, suggestFlag(err)
	}
	return false, printRecord(a, &c.ClusterFlags, record, history)
}

// withTenant returns the ID with the tenant of the token, if it names none.
func (c *keysGet) withTenant(a *cli.App, id onced.ID) onced.ID {
	if id.Tenant == "" {
		var caller struct{ Tenant string }
		_ = c.TryNodes(a, func(n cli.NodeAPI) error { return n.Call(a.Ctx, http.MethodGet, "/v1/whoami", nil, &caller) }) // The history is useful without it.
		id.Tenant = caller.Tenant
	}
	return id
}

type keysForget struct {
	keyArgument
	cli.ClusterFlags
	Reason string `placeholder:"TEXT" help:"Reason for the history and the audit log."`
	Force  bool   `help:"Delete a record that is in progress or unknown. Its operation can then run a second time."`
}

// Help returns the details for --help.
func (*keysForget) Help() string {
	return "A retry then runs the operation again, and the response stays in the files of the nodes for a while. onced keys erase has neither effect."
}

// Run deletes a record.
func (c *keysForget) Run(a *cli.App, parsed *kong.Context) error {
	search, err := c.search(&c.ClusterFlags, a, parsed)
	if err == nil {
		err = checkReason(c.Reason)
	}
	if err != nil {
		return err
	}
	return c.WithClient(a, func(ctx context.Context, k cli.KeyClient) error {
		if !search.isOnlyRemembered(ctx, k) {
			if err := search.refuseGuess(ctx, k, nil); err != nil {
				return err
			}
		}
		id := search.exact
		record, _ := k.Get(ctx, onced.GetRequest{ID: id}) // It is only for the note.
		if err := k.Forget(ctx, onced.ForgetRequest{ID: id, Force: c.Force, Reason: c.Reason}); err != nil {
			noteOpenedGuard(a.Stderr, record, "would open")
			return suggestFlag(err)
		}
		noteOpenedGuard(a.Stderr, record, "has opened")
		return printRecord(a, &c.ClusterFlags, onced.Record{ID: id, State: onced.StateAbsent}, admin.KeyHistory{})
	})
}

var errNoReason = cli.Refuse(errors.New("--reason: the text must not be empty"))

func checkReason(reason string) error {
	if len(reason) > onced.MaxReason {
		return cli.Refuse(fmt.Errorf("--reason: the text is %d bytes long; use at most %d", len(reason), onced.MaxReason))
	}
	return nil
}

// suggestFlag adds the flag that may help to an error.
func suggestFlag(err error) error {
	switch onced.CodeOf(err) {
	case onced.CodeKeyNotFound:
		return fmt.Errorf("%w (check --tenant and --scope; for a key of the Redis port, use GET there)", err)
	case onced.CodeRequestInProgress, onced.CodeOutcomeUnknown:
		return fmt.Errorf("%w (with --force, the operation can run a second time)", err)
	}
	return err
}

type keysList struct {
	cli.ClusterFlags
	AllTenants  bool    `help:"List the records of all tenants."`
	State       string  `enum:",in_progress,completed,unknown,expired" default:"" placeholder:"STATE" help:"Only records in this state: in_progress, completed, unknown, or expired."`
	Unfinished  bool    `help:"Only interrupted operations that have steps or a name."`
	Unconfirmed bool    `help:"List all paid orders that an operator still has to check. Without --tenant, it searches all tenants."`
	Label       string  `placeholder:"[NAME=]VALUE" help:"Only operations with this label, such as order=A-1042, in the order of time. Without --tenant, it searches all tenants. For a value with an equals sign and any name, use =VALUE."`
	Account     string  `env:"-" placeholder:"NAME" help:"Only keys of the tenants that are derived from this account, in the order of time."` // ONCED_ACCOUNT is for imports.
	Prefix      string  `placeholder:"TEXT" help:"Only keys that begin with this text."`
	Digest      string  `placeholder:"DIGEST" help:"Only the key with this key_digest from a log line."`
	Scope       *string `placeholder:"NAME" help:"Only keys in this scope. For the default scope, use --scope= with no name. For onced's own records, use --scope=onced:gateway."`
	Limit       int     `default:"100" placeholder:"N" help:"Number of records, 1 to 1000. With --all, the number for each request (${default})."`
	All         bool    `help:"List all records."`
	Cursor      string  `placeholder:"CURSOR" help:"Continue an earlier list."`

	Group groupFlag `placeholder:"ID" help:"List all keys of this group from onced status."`
}

// Run prints one page or all pages. It does not hold a long list in memory.
func (c *keysList) Run(a *cli.App, parsed *kong.Context) error {
	if err := checkTenantFlags(parsed, c.AllTenants); err != nil {
		return err
	}
	r := onced.ListRequest{AllTenants: c.AllTenants, Scope: c.Scope, Prefix: c.Prefix, Digest: c.Digest, Limit: c.Limit, Cursor: c.Cursor}
	if c.Limit < 1 || c.Limit > onced.MaxListLimit {
		return cli.Refuse(fmt.Errorf("--limit: %d is out of range; use 1 to %d", c.Limit, onced.MaxListLimit))
	}
	if err := checkScopeFlag(c.Scope); err != nil {
		return err
	}
	if c.State != "" {
		var err error
		if r.State, err = onced.ParseState(c.State); err != nil {
			return cli.Refuse(err)
		}
	}
	if c.Unfinished {
		if c.State != "" && r.State != onced.StateUnknown {
			return cli.Refuse(errors.New("--unfinished and --state exclude each other"))
		}
		r.State, r.Unfinished = onced.StateUnknown, true
	}
	if err := refuseEmptyFlags(parsed, map[string]string{"label": c.Label, "account": c.Account}); err != nil {
		return err
	}
	if c.Group != (groupFlag{}) {
		if c.Label != "" || c.Account != "" || c.Unconfirmed || cmp.Or(c.State, "unknown") != "unknown" {
			return cli.Refuse(errors.New("--group: not allowed with --label, --account, --unconfirmed, or a state other than unknown"))
		}
		r.State = onced.StateUnknown
		c.All = true
	}
	if c.Unconfirmed {
		r.Unconfirmed, c.All = true, true
	}
	if c.Label != "" || c.Account != "" || c.Unconfirmed {
		return c.listOperations(a, parsed, r)
	}
	list := recordList{w: a.Stdout, json: c.JSON(), tenants: c.AllTenants, oneState: r.State != onced.StateAbsent}
	return c.WithClient(a, func(ctx context.Context, k cli.KeyClient) error {
		for {
			page, err := k.List(ctx, r)
			if err != nil {
				return err
			}
			records := slices.DeleteFunc(page.Records, func(r onced.Record) bool {
				unwanted := c.Unfinished && !r.Unfinished
				return unwanted || !inScope(r, c.Scope) || !c.Group.Selects(r)
			})
			if err := list.print(records); err != nil {
				return err
			}
			r.Cursor = page.NextCursor
			if r.Cursor == "" || !c.All && list.count >= c.Limit {
				return list.end(r.Cursor)
			}
			if !c.All { // The server can return less than a full page.
				r.Limit = c.Limit - list.count
			}
		}
	})
}

// inScope reports whether a record is in the scope. A nil scope stands for all scopes except that of onced's own
// records.
func inScope(r onced.Record, scope *string) bool {
	if scope == nil {
		return r.Scope != protect.InternalScope
	}
	return r.Scope == *scope
}

// checkTenantFlags returns an error if --tenant is used with --all-tenants, which would ignore it. A tenant in the
// environment is only a default.
func checkTenantFlags(parsed *kong.Context, allTenants bool) error {
	if allTenants && cli.OnCommandLine(parsed, "tenant") {
		return cli.Refuse(errors.New("--tenant and --all-tenants exclude each other"))
	}
	return nil
}

func checkScopeFlag(scope *string) error {
	if scope == nil {
		return nil
	}
	if err := onced.CheckScope(*scope); err != nil {
		return cli.Refuse(fmt.Errorf("--scope: %s", onced.AsProblem(err).Detail))
	}
	return nil
}
