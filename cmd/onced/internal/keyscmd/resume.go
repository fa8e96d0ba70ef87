package keyscmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
)

type keysResume struct {
	Key        *string `arg:"" optional:"" help:"The key, without quotes or percent-encoding. Without it, the command resumes all stopped operations that the flags select. It asks for confirmation first."`
	Scope      *string `placeholder:"NAME" help:"Scope of the key. Without KEY, the default is all scopes."`
	AllTenants bool    `group:"Many keys" help:"Select operations of all tenants."`
	Route      string  `group:"Many keys" placeholder:"ROUTE" help:"Only operations of this route, which is their name by default."`
	cli.ClusterFlags
	Reason string `placeholder:"TEXT" help:"Reason for the history and the audit log (required)."`
	cli.ConfirmFlags
}

// Run resumes one named operation or many.
func (c *keysResume) Run(a *cli.App, parsed *kong.Context) error {
	err := errors.Join(checkReason(c.Reason), checkScopeFlag(c.Scope), checkTenantFlags(parsed, c.AllTenants),
		refuseEmptyFlags(parsed, map[string]string{"tenant": c.Tenant, "route": c.Route}))
	switch {
	case err != nil:
		return err
	case strings.TrimSpace(c.Reason) == "" && !c.DryRun:
		return errNoReason
	case c.Key == nil:
		return c.WithService(a, func(ctx context.Context, k cli.KeyClient) error { return c.resumeMany(ctx, a, k) })
	case c.AllTenants || c.Route != "":
		return cli.Refuse(errors.New("KEY cannot be used with --all-tenants or --route"))
	}
	key := keyArgument{Key: *c.Key}
	if c.Scope != nil {
		key.Scope = *c.Scope
	}
	search, err := key.search(&c.ClusterFlags, a, parsed)
	if err != nil {
		return err
	}
	return c.WithClient(a, func(ctx context.Context, k cli.KeyClient) error {
		if err := search.refuseGuess(ctx, k, nil); err != nil {
			return err
		}
		return c.resumeOne(ctx, a, k, search.exact)
	})
}

func (c *keysResume) resumeOne(ctx context.Context, a *cli.App, k cli.KeyClient, id onced.ID) error {
	r, err := k.Get(ctx, onced.GetRequest{ID: id})
	if err != nil {
		return suggestFlag(err)
	}
	if r.Operation == nil || !r.Unfinished {
		return fmt.Errorf("only an interrupted named operation can be resumed, and this key is %s; to see what it needs, run %s",
			r.State, keyCommand("get", r.ID, ""))
	}
	if proceed, err := c.confirm(a, 1); !proceed {
		return err
	}
	if r, err = k.Resolve(ctx, onced.ResolveRequest{ID: id, Token: r.Token, Resume: true, Reason: c.Reason}); err != nil {
		return explainLost(err)
	}
	history, _ := fullHistory(ctx, k, id) // Without it, only the states of the steps are missing.
	return printRecord(a, &c.ClusterFlags, r, history)
}

func (c *keysResume) resumeMany(ctx context.Context, a *cli.App, k cli.KeyClient) error {
	many := keysResolve{Scope: c.Scope, manyKeys: manyKeys{AllTenants: c.AllTenants, Route: c.Route}, ClusterFlags: c.ClusterFlags}
	records, err := many.find(ctx, a, k)
	if err != nil {
		return err
	}
	records = slices.DeleteFunc(records, func(r onced.Record) bool { return !r.Unfinished || stopReason(r) == "" })
	if c.DryRun || !c.JSON() {
		list := recordList{w: a.Stdout, json: c.JSON(), tenants: c.AllTenants, oneState: true}
		if err := errors.Join(list.print(records), list.end("")); err != nil || len(records) == 0 {
			return err
		}
	}
	printSummary(a.Stderr, records)
	if proceed, err := c.confirm(a, len(records)); !proceed {
		return err
	}
	return many.settle(ctx, a, k, onced.ResolveRequest{Resume: true, Reason: c.Reason}, records)
}

// confirm reports whether to resume the operations. It does not ask for KEY.
func (c *keysResume) confirm(a *cli.App, count int) (bool, error) {
	if c.Key != nil && !c.DryRun {
		return true, nil
	}
	return c.Confirm(a, &c.ClusterFlags, "This runs the remaining steps of "+english.Plural(count, "operation", "")+".\n", "resume")
}

// stopReason returns "" unless the record is a named operation that waits for a person.
func stopReason(r onced.Record) onced.StopReason {
	if r.Operation == nil {
		return ""
	}
	return r.Operation.Stopped
}

// printNamedAdvice prints how an interrupted named operation goes on, and the command that it needs.
func printNamedAdvice(row func(name, value string), r onced.Record, h admin.KeyHistory, now time.Time) {
	stopped := r.Operation.Stopped
	row("next", cli.OneLine(admin.UnknownAdvice(stopped)))
	if strings.Contains(r.UnknownReason, "result was not kept") { // All clients say so. The history has no responses.
		row("", lostResultAdvice(r.ID, "NAME"))
	}
	if stopped == "" || stopped == onced.StoppedUnclaimed {
		return
	}
	needsResume := stopped != onced.StoppedByErasure
	for _, s := range h.Steps {
		if s.Record.State == onced.StateUnknown && (s.Record.Lookup == nil || stopped == onced.StoppedByAge) {
			// An imported step does not name its operation, and no retry gets to a lookup.
			s.Record.Step, s.Record.Lookup = &onced.Step{Name: s.Name, Scope: r.Scope, Key: r.Key}, nil
			row("", stepAdvice(s.Record, now))
			needsResume = needsResume && stopped != onced.StoppedByStep
		}
	}
	if needsResume {
		row("", "to resume it, run "+keyCommand("resume", r.ID, " --reason TEXT"))
	}
}
