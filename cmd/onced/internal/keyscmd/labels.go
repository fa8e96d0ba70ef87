package keyscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
)

// This file finds operations by a label or an account, and lists them in the order of their start.

// maxSorted limits the records that a list holds in memory to sort them.
const maxSorted = 10_000

// parseLabel returns the name and the value in the text of --label. The name is "" if any label counts.
func parseLabel(text string) (name, value string, err error) {
	name, value, found := strings.Cut(text, "=")
	if !found || name != "" && onced.CheckLabelName(name) != nil {
		name, value = "", text
	}
	if err := onced.CheckLabelValue(name, value); err != nil {
		return "", "", cli.Refuse(fmt.Errorf("--label: %s", onced.AsProblem(err).Detail))
	}
	return name, value, nil
}

// refuseEmptyFlags returns an error if one of the flags, given with their values, is set but empty.
func refuseEmptyFlags(parsed *kong.Context, values map[string]string) error {
	for flag, value := range values {
		if value == "" && cli.OnCommandLine(parsed, flag) {
			return cli.Refuse(fmt.Errorf("--%s: the value must not be empty", flag))
		}
	}
	return nil
}

// listReadable returns a page. If the token cannot list all tenants, it changes r to list the token's own.
func listReadable(ctx context.Context, k cli.KeyClient, r *onced.ListRequest) (onced.ListResult, error) {
	r.AllTenants = r.AllTenants && !k.Limits().OneTenant
	page, err := k.Client.List(ctx, *r)                              // Markers have neither labels nor accounts.
	if r.Released && onced.CodeOf(err) == onced.CodeInvalidRequest { // The node is of an older release.
		r.Released = false
		page, err = k.Client.List(ctx, *r)
	}
	if r.AllTenants && onced.CodeOf(err) == onced.CodeForbidden {
		r.AllTenants = false
		page, err = k.Client.List(ctx, *r)
	}
	return page, err
}

// eachPage calls use with all pages of a list, until one of them fails. See listReadable.
func eachPage(ctx context.Context, k cli.KeyClient, r onced.ListRequest, use func([]onced.Record) error) error {
	r.Limit = onced.MaxListLimit
	for {
		page, err := listReadable(ctx, k, &r)
		if err == nil {
			err = use(page.Records)
		}
		if err != nil || page.NextCursor == "" {
			return err
		}
		r.Cursor = page.NextCursor
	}
}

// listOperations prints the records that have the label and the account of the flags. r has the other filters.
func (c *keysList) listOperations(a *cli.App, parsed *kong.Context, r onced.ListRequest) (err error) {
	if c.Label != "" {
		if r.Label, r.LabelValue, err = parseLabel(c.Label); err != nil {
			return err
		}
	}
	r.Account, r.Released = c.Account, !c.JSON() // Programs expect only records.
	r.AllTenants = r.AllTenants || c.Tenant == "" || c.Account != "" && !cli.OnCommandLine(parsed, "tenant")
	return c.WithClient(a, func(ctx context.Context, k cli.KeyClient) error {
		list := recordList{w: a.Stdout, json: c.JSON(), account: c.Account}
		var records []onced.Record
		for {
			page, err := listReadable(ctx, k, &r)
			switch {
			case err != nil:
				return err
			case c.AllTenants && !r.AllTenants:
				return errors.New("--all-tenants requires a token with the role operator or gateway, or support for all tenants")
			}
			records = append(records, slices.DeleteFunc(page.Records, func(r onced.Record) bool { return !inScope(r, c.Scope) })...)
			r.Cursor = page.NextCursor
			last := r.Cursor == "" || !c.All && len(records) >= c.Limit
			if !c.All {
				r.Limit = c.Limit - len(records)
			}
			if !last && len(records) < maxSorted {
				continue
			}
			if !last && list.count == 0 {
				fmt.Fprintf(a.Stderr, "note: the list is long, so only each part of about %d records is in the order of time\n", maxSorted)
			}
			if err := list.printOperations(records, r.LabelValue); err != nil {
				return err
			}
			if records = nil; last {
				list.tenants = r.AllTenants || c.Tenant == ""
				if r.LabelValue != "" && c.Account == "" {
					defer noteRememberedGuard(ctx, a, k, &c.ClusterFlags, r.Label, r.LabelValue)
				}
				return list.end(r.Cursor)
			}
		}
	})
}

func sortByStart(records []onced.Record) {
	slices.SortStableFunc(records, func(a, b onced.Record) int {
		return cmp.Or(cmp.Compare(a.CreatedAt, b.CreatedAt), cmp.Compare(a.Token, b.Token))
	})
}

// printOperations prints records in the order of their start. value is that of the label which they were found by, or "".
func (l *recordList) printOperations(records []onced.Record, value string) error {
	sortByStart(records)
	canCompare := slices.ContainsFunc(records, func(r onced.Record) bool { return r.Fingerprint != "" }) // The role support gets none.
	if value != "" && canCompare {
		admin.MarkRepeats(records, value) // A node compares only the records of one page.
	}
	if l.json || len(records) == 0 {
		return l.print(records)
	}
	rows := [][]string{{"#", "STARTED (UTC)", "TENANT", "KEY", "SCOPE", "ROUTE", "STATE", "LABELS", ""}} // Only the last column is shortened.
	numbers := map[onced.ID]int{}
	var causes strings.Builder
	for _, r := range records {
		l.count++
		numbers[r.ID] = l.count
		rows = append(rows, []string{fmt.Sprint(l.count), r.CreatedAt.Time().Format(time.DateTime), l.owner(r),
			cli.ShortenKey(cli.Printable(string(r.Key))), cli.Printable(r.Scope),
			cli.ShortenKey(cli.Printable(routeOf(r))), strings.Join(standing(r), ", "), strings.Join(cli.LabelTexts(r.Subject), " "), ""})
		for _, sentence := range admin.EarlierAttempts(r) {
			fmt.Fprintf(&causes, "\n#%d: %s", l.count, sentence.Text)
		}
		if r.Repeats != nil {
			fmt.Fprintf(&causes, "\n#%d repeats #%d. %s", l.count, numbers[r.Repeats.Of], r.Repeats.Cause.Text())
		}
	}
	t := cli.NewTable(l.w)
	for _, line := range tableLines(rows) {
		fmt.Fprintln(t, strings.TrimSuffix(line, "\t"))
	}
	if err := t.Flush(); err != nil || causes.Len() == 0 {
		return err
	}
	_, err := io.WriteString(l.w, causes.String()+"\n")
	return err
}
