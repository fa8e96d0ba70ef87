package keyscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
)

// This file finds the records that a guard counts (spec §3.16).

// guardID identifies a guard for one value.
type guardID struct {
	tenant      string // "" if the guard spans accounts
	name, value string
}

// guardUse is a guard for one value, with its records.
type guardUse struct {
	guardID
	label      string // as NAME=VALUE, for messages
	labelNames []string
	once       bool // a member uses it as once_per
	members    []onced.Record
}

// guardOf returns a guard of a record, without members.
func guardOf(r onced.Record, g onced.Guard) *guardUse {
	use := &guardUse{guardID: guardID{r.Tenant, g.Name, r.Subject.Labels[g.Label]}, label: cli.LabelText(r.Subject, g.Label)}
	if g.AcrossAccounts {
		use.tenant = ""
	}
	return use
}

// guardsOf returns the guards that the records have for a value. If a tenant has one both with and without across_accounts,
// those are the same guard.
func guardsOf(records []onced.Record, value string) (guards []*guardUse) {
	spans := map[guardID]bool{}
	for _, r := range records {
		for _, g := range r.Subject.Guards() {
			if g.AcrossAccounts {
				spans[guardID{r.Tenant, g.Name, r.Subject.Labels[g.Label]}] = true
			}
		}
	}
	known := map[guardID]*guardUse{}
	for _, r := range records {
		for _, g := range slices.Compact(r.Subject.Guards()) {
			use := guardOf(r, g)
			if use.value != value {
				continue
			}
			if spans[use.guardID] {
				use.tenant = ""
			}
			if known[use.guardID] == nil {
				known[use.guardID], guards = use, append(guards, use)
			}
			use = known[use.guardID]
			use.members, use.labelNames, use.once = append(use.members, r), append(use.labelNames, g.Label), use.once || g == r.Subject.OncePer
		}
	}
	return guards
}

// blockers returns the members for which once_per refuses a new key.
func (g *guardUse) blockers() []onced.Record {
	return slices.DeleteFunc(slices.Clone(g.members), func(r onced.Record) bool { return r.Declined || r.Allowed })
}

func (g *guardUse) hasTenant(tenant string) bool {
	return slices.ContainsFunc(g.members, func(r onced.Record) bool { return r.Tenant == tenant })
}

func (g *guardUse) describe() string {
	if !g.once {
		return "one_at_a_time, so its completed keys block only a once_per of the same name"
	}
	return english.Plural(len(g.blockers()), "key blocks", "keys block")
}

func isOpen(r onced.Record) bool {
	return r.State == onced.StateInProgress || r.State == onced.StateUnknown
}

// withValue returns all records that the token can read and that have a label with the value, in the order of their start.
func withValue(ctx context.Context, k cli.KeyClient, value string) (records []onced.Record, _ error) {
	r := onced.ListRequest{AllTenants: true, LabelValue: value, Limit: onced.MaxListLimit}
	for more := true; more; more = r.Cursor != "" {
		page, err := listReadable(ctx, k, &r)
		if err != nil {
			return nil, err
		}
		if records, r.Cursor = append(records, page.Records...), page.NextCursor; len(records) > maxListRecords {
			return nil, fmt.Errorf("more than %d records have this value; name a KEY instead", maxListRecords)
		}
	}
	for _, r := range records { // The guards are compared by their values, which the caller knows even if they are erased.
		for name, stored := range r.Subject.Labels {
			if onced.SameLabelValue(stored, value) {
				r.Subject.Labels[name] = onced.LabelValue(value)
			}
		}
	}
	sortByStart(records)
	return records, nil
}

// blockersOf returns the current blockers of a guard.
func blockersOf(ctx context.Context, k cli.KeyClient, g *guardUse) ([]onced.Record, error) {
	if _, erased := onced.LabelDigests(g.value); erased {
		return nil, errors.New("the value is erased; if you know it, run onced keys list --label")
	}
	records, err := withValue(ctx, k, g.value)
	for _, current := range guardsOf(records, g.value) {
		if current.guardID == g.guardID || current.name == g.name && current.hasTenant(g.tenant) {
			return current.blockers(), nil
		}
	}
	return nil, err
}

// noteOpenedGuard says what it means for other keys that a record is deleted. verb is "has opened" or "would open".
func noteOpenedGuard(w io.Writer, r onced.Record, verb string) {
	if r.Blocks() {
		g := r.Subject.Guards()[0]
		fmt.Fprintf(w, "note: deleting this record also %s the guard %s: a new key for %s can run, unless another key blocks it\n",
			verb, cli.Printable(g.Name), cli.LabelText(r.Subject, g.Label))
	}
}
