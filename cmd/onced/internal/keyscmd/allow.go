package keyscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
)

type keysAllow struct {
	Key   *string `arg:"" optional:"" help:"The key that blocks, without quotes or percent-encoding. Without it, --label finds the keys."`
	Scope string  `placeholder:"NAME" help:"Scope of KEY, such as 'POST /charge'. Without it, the key is in the default scope."`
	Label string  `placeholder:"[NAME=]VALUE" help:"Instead of KEY, all keys that block this value, such as order=A-1042."`
	Guard string  `placeholder:"NAME" help:"With --label, the name of the guard, which is usually its route, or pays:payment. It is required if several guards have the value."`
	cli.ClusterFlags
	Reason  string `required:"" placeholder:"TEXT" help:"Reason for the history and the audit log."`
	IfToken uint64 `placeholder:"N" help:"Change KEY only if it still has this fencing token, which onced keys get shows."`
}

// Help returns the details for --help.
func (*keysAllow) Help() string {
	return "The guard then ignores these completed keys, so one more operation can succeed, such as a second payment for an order. " +
		"Their retries receive the stored responses until the retention ends. After that, such a retry can run again too. This cannot be undone."
}

// Run makes a guard ignore one record, or all that block a value.
func (c *keysAllow) Run(a *cli.App, parsed *kong.Context) error {
	err := errors.Join(checkReason(c.Reason), refuseEmptyFlags(parsed, map[string]string{"tenant": c.Tenant, "label": c.Label, "guard": c.Guard}))
	switch {
	case err != nil:
		return err
	case strings.TrimSpace(c.Reason) == "":
		return errNoReason
	case (c.Key == nil) == (c.Label == ""):
		return cli.Refuse(errors.New("set either KEY or --label"))
	case c.Key != nil && c.Guard != "":
		return cli.Refuse(errors.New("--guard: only allowed with --label"))
	case c.Key != nil:
		return c.allowKey(a, parsed)
	case cli.OnCommandLine(parsed, "scope") || cli.OnCommandLine(parsed, "if-token"):
		return cli.Refuse(errors.New("--scope and --if-token: only allowed with KEY"))
	}
	name, value, err := parseLabel(c.Label)
	if err != nil {
		return err
	}
	return c.WithService(a, func(ctx context.Context, k cli.KeyClient) error {
		records, err := withValue(ctx, k, value)
		if err != nil {
			return err
		}
		guards := c.fittingGuards(records, name, value)
		q := readable(k, c.Tenant)
		q.Guard, q.Label, q.Value = upperMethod(c.Guard), name, value
		remembered, err := k.FindRemembered(ctx, q)
		if err != nil {
			fmt.Fprintf(a.Stderr, "warning: operations whose records have ended may block too, but the search for them failed: %s\n", cli.ErrorLine(err))
		}
		if len(guards) == 0 && len(remembered) > 0 {
			return c.allowOnlyRemembered(ctx, a, k, q, remembered)
		}
		g, err := c.chooseGuard(a, guards, records, name, value)
		if err != nil {
			if len(remembered) > 0 {
				fmt.Fprintln(a.Stderr, cli.ShellComment("other guards or tenants may have the value in operations whose records have ended"))
			}
			return err
		}
		blockers := g.blockers()
		if i := slices.IndexFunc(blockers, isOpen); i >= 0 {
			return fmt.Errorf("nothing was changed, because a key of this guard is %s; wait for it or settle it first: %s",
				stateName(blockers[i]), keyCommand("get", blockers[i].ID, ""))
		}
		if len(remembered) == 0 {
			return c.allow(ctx, a, k, g, blockers)
		}
		own, err := k.FindRemembered(ctx, g.remembered(k))
		if err != nil {
			return err
		}
		if len(own) < len(remembered) {
			return errRememberedGuards
		}
		if len(blockers) == 0 {
			return c.allowOnlyRemembered(ctx, a, k, g.remembered(k), own)
		}
		if _, err := c.allowRemembered(ctx, a, k, g.remembered(k)); err != nil {
			return err
		}
		return c.allow(ctx, a, k, g, blockers)
	})
}

// messages returns where the command writes for people.
func (c *keysAllow) messages(a *cli.App) io.Writer {
	if c.JSON() {
		return a.Stderr
	}
	return a.Stdout
}

func (c *keysAllow) allowKey(a *cli.App, parsed *kong.Context) error {
	search, err := (&keyArgument{*c.Key, c.Scope}).search(&c.ClusterFlags, a, parsed)
	if err != nil {
		return err
	}
	return c.WithClient(a, func(ctx context.Context, k cli.KeyClient) error {
		if c.IfToken == 0 && search.isOnlyRemembered(ctx, k) {
			return c.allowRememberedKey(ctx, a, k, search.exact)
		}
		if err := search.refuseGuess(ctx, k, nil); err != nil {
			return err
		}
		r, err := k.Get(ctx, onced.GetRequest{ID: search.exact})
		switch {
		case err != nil:
			return err
		case !r.Subject.IsGuarded() || r.Declined:
			return errors.New("nothing was changed, because this key has no guard or was declined, so it blocks no other key")
		case isOpen(r):
			return fmt.Errorf("nothing was changed, because this key is %s; wait for it, or settle it with onced keys resolve", stateName(r))
		case r.Subject.OncePer == onced.Guard{} && r.OrderStatus == onced.OrderFailed:
			return errors.New("nothing was changed, because the payment of this key has failed, so it does not block its order")
		case r.Subject.OncePer == onced.Guard{} && !r.Subject.HasOrder():
			return errors.New("nothing was changed, because this key has only one_at_a_time; if it blocks a once_per of the same name, use --label with --guard")
		case c.IfToken != 0 && c.IfToken != uint64(r.Token):
			return fmt.Errorf("nothing was changed, because this key has the token %d", r.Token)
		}
		g := guardOf(r, cli.MainGuard(r))
		g.members = []onced.Record{r}
		return c.allow(ctx, a, k, g, []onced.Record{r}) // If it is already allowed, the node says by whom.
	})
}

// allow makes a guard ignore the records, prints them, and says whether other keys still block.
func (c *keysAllow) allow(ctx context.Context, a *cli.App, k cli.KeyClient, g *guardUse, records []onced.Record) error {
	list := recordList{w: a.Stdout, json: c.JSON()}
	confirmed := 0
	for i, r := range records {
		var err error
		if records[i], err = k.Allow(ctx, onced.AllowRequest{ID: r.ID, Token: r.Token, Reason: c.Reason}); err != nil {
			fmt.Fprintf(a.Stderr, "%s: %s\n", keyName(r.ID), cli.ErrorLine(explainLost(err)))
			continue
		}
		confirmed++
	}
	if confirmed < len(records) {
		return fmt.Errorf("the cluster has confirmed the change for %d of %s", confirmed, english.Plural(len(records), "key", ""))
	}
	if err := list.printOperations(records, ""); err != nil {
		return err
	}
	w := c.messages(a)
	switch {
	case c.JSON():
		if err := list.end(""); err != nil {
			return err
		}
	case len(records) == 0:
		fmt.Fprintln(w, "Nothing was changed.")
	default:
		fmt.Fprintf(w, "\nThe guard %s now ignores %s.\n", cli.Printable(g.name), english.Plural(len(records), "key", ""))
	}
	left, err := blockersOf(ctx, k, g)
	remembered, _ := k.FindRemembered(ctx, g.remembered(k)) // The change is made, so an error must not fail the command.
	switch days := blockingDays(remembered); {
	case err != nil:
		fmt.Fprintf(a.Stderr, "warning: other keys may still block %s, but the search for them failed: %s\n", g.label, cli.ErrorLine(err))
	case len(left) > 0:
		fmt.Fprintf(w, "A new key for %s is still refused because of %s:\n", g.label, english.Plural(len(left), "other key", ""))
		for _, r := range left[:min(len(left), maxMatches)] {
			fmt.Fprintln(w, keyCommand("get", r.ID, ""))
		}
	case len(days) > 0:
		fmt.Fprintf(w, "A new key for %s is still refused because of an operation that was completed on %s. "+
			"To allow that too, use --label.\n", g.label, dayList(days))
	case !c.JSON():
		fmt.Fprintf(w, "A new key for %s can run once%s.\n", g.label, ifPayable(g.members...))
	}
	return nil
}

// fittingGuards returns the guards of the records that the flags can mean. Guards that block nothing count too. Otherwise, repeating
// the command for a payment would allow a refund.
func (c *keysAllow) fittingGuards(records []onced.Record, name, value string) []*guardUse {
	return slices.DeleteFunc(guardsOf(records, value), func(g *guardUse) bool {
		return name != "" && !slices.Contains(g.labelNames, name) || c.Guard != "" && !sameRoute(g.name, c.Guard) ||
			c.Tenant != "" && !g.hasTenant(c.Tenant)
	})
}

// chooseGuard returns the only one of the fitting guards.
func (c *keysAllow) chooseGuard(a *cli.App, guards []*guardUse, records []onced.Record, name, value string) (*guardUse, error) {
	isOther := func(r onced.Record) bool { // An unguarded operation can be the one that the operator has in mind.
		return c.Tenant == "" && guards[0].tenant != "" && r.Tenant != guards[0].tenant && r.Subject.HasLabel(name, value)
	}
	switch {
	case len(guards) == 0: // Routes that share a guard can have different names for its label.
		if strings.Contains(value, "=") {
			value = "=" + value
		}
		return nil, fmt.Errorf("nothing was changed, because no guard fits these flags; to see the keys, run onced keys list --all-tenants --label=%s", cli.ShellQuote(value))
	case len(guards) == 1 && !slices.ContainsFunc(records, isOther) &&
		(c.Guard != "" || guards[0].once || slices.ContainsFunc(guards[0].members, isOpen)): // An open key must be settled first.
		return guards[0], nil
	}
	for _, g := range guards[:min(len(guards), maxMatches)] {
		fmt.Fprintf(a.Stderr, "--tenant=%s --guard=%s  %s\n", cli.ShellQuote(g.members[0].Tenant), cli.ShellQuote(g.name), cli.ShellComment(g.describe()))
	}
	return nil, cli.Refuse(errors.New("nothing was changed, because the label alone does not say which guard and tenant you mean; add --tenant and --guard as in a line above"))
}
