package keyscmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
)

type keysCheck struct {
	Orders []string `arg:"" optional:"" name:"order" help:"The numbers or keys of the orders."`
	All    bool     `help:"Check all unconfirmed orders instead."`
	cli.ClusterFlags
	Reason string `placeholder:"TEXT" help:"Reason for the history and the audit log (required)."`
	cli.ConfirmFlags
}

// Run shows the orders, asks for confirmation, and marks them as checked.
func (c *keysCheck) Run(a *cli.App, parsed *kong.Context) error {
	if err := errors.Join(checkReason(c.Reason), refuseEmptyFlags(parsed, map[string]string{"tenant": c.Tenant})); err != nil {
		return err
	}
	if c.All == (len(c.Orders) > 0) { // An unset variable in a script must not select all.
		return cli.Refuse(errors.New("name the orders, or use --all"))
	}
	if strings.TrimSpace(c.Reason) == "" && !c.DryRun {
		return errNoReason
	}
	return c.WithService(a, func(ctx context.Context, k cli.KeyClient) error {
		records, err := c.find(ctx, k)
		if err != nil {
			return err
		}
		if c.DryRun || !c.JSON() {
			list := recordList{w: a.Stdout, json: c.JSON(), tenants: c.Tenant == "" || len(records) == 0}
			if err := errors.Join(list.printOperations(records, ""), list.end("")); err != nil || len(records) == 0 {
				return err
			}
		}
		effect := "This marks " + english.Plural(len(records), "order", "") + " as checked. It allows no payment.\n"
		if proceed, err := c.Confirm(a, &c.ClusterFlags, effect, "confirm"); !proceed {
			return err
		}
		b := &bulkChange{verb: "check", doing: "checking", done: "checked"}
		return b.run(ctx, a, c.JSON(), records, func(r onced.Record) (onced.Record, error) {
			return k.Check(ctx, admin.CheckRequest{ID: r.ID, Token: r.Token, Reason: c.Reason})
		})
	})
}

// find returns the records of the named orders, or all unconfirmed ones. A named order may already be checked, so that the
// node can say by whom.
func (c *keysCheck) find(ctx context.Context, k cli.KeyClient) (found []onced.Record, _ error) {
	if c.All {
		return c.listPaid(ctx, k, onced.ListRequest{Unconfirmed: true})
	}
	for _, name := range c.Orders {
		if err := onced.CheckLabelValue("", name); err != nil {
			return nil, cli.Refuse(err)
		}
		records, err := c.listPaid(ctx, k, onced.ListRequest{LabelValue: name})
		records = slices.DeleteFunc(records, func(r onced.Record) bool { return !isForOrder(r, name) })
		if err == nil && len(records) == 0 {
			records, err = c.listPaid(ctx, k, onced.ListRequest{Prefix: name, Exact: true})
		}
		if err != nil {
			return nil, err
		}
		if len(records) == 0 {
			return nil, fmt.Errorf("nothing was changed, because %s is not an unconfirmed order", cli.Printable(name))
		}
		found = append(found, records...)
	}
	sortByStart(found)
	return slices.CompactFunc(found, func(a, b onced.Record) bool { return a.ID == b.ID }), nil
}

// listPaid returns the records of a list that the answer paid has completed.
func (c *keysCheck) listPaid(ctx context.Context, k cli.KeyClient, r onced.ListRequest) (paid []onced.Record, _ error) {
	r.AllTenants = c.Tenant == ""
	err := eachPage(ctx, k, r, func(records []onced.Record) error {
		for _, record := range records {
			if record.OrderStatus == onced.OrderPaid {
				paid = append(paid, record)
			}
		}
		return nil
	})
	return paid, err
}
