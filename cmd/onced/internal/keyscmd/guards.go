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
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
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
	service    string
	label      string // as NAME=VALUE, for messages
	labelNames []string
	once       bool // a member uses it as once_per or pays
	pays       bool // it is an order
	members    []onced.Record
}

// guardOf returns a guard of a record, without members.
func guardOf(r onced.Record, g onced.Guard) *guardUse {
	use := &guardUse{guardID: guardID{r.Tenant, g.Name, r.Subject.Labels[g.Label]}, label: cli.LabelText(r.Subject, g.Label)}
	use.service = stored.ServiceName(r.Tenant)
	use.pays = r.Subject.HasOrder() && g == r.Subject.Pays.Guard()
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
			use.members, use.labelNames, use.once = append(use.members, r), append(use.labelNames, g.Label), use.once || use.pays || g == r.Subject.OncePer
		}
	}
	return guards
}

// blockers returns the members for which once_per or pays refuses a new key.
func (g *guardUse) blockers() []onced.Record {
	return slices.DeleteFunc(slices.Clone(g.members), func(r onced.Record) bool {
		return r.Declined || r.Allowed || g.pays && r.OrderStatus == onced.OrderFailed
	})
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
func withValue(ctx context.Context, k cli.KeyClient, r onced.ListRequest) (records []onced.Record, _ error) {
	value := r.LabelValue
	r.AllTenants = true
	err := eachPage(ctx, k, r, func(page []onced.Record) error {
		records = append(records, page...)
		if len(records) > maxListRecords {
			return fmt.Errorf("more than %d records have this value; name a KEY instead", maxListRecords)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, r := range records { // The guards are compared by their values, which the caller knows even if they are erased.
		for name, have := range r.Subject.Labels {
			if onced.SameLabelValue(have, value) {
				r.Subject.Labels[name] = onced.LabelValue(value)
			}
		}
	}
	sortByStart(records)
	return records, nil
}

// blockersOf returns the current blockers of a guard. If a route has both once_per and pays, a new key must pass both.
func blockersOf(ctx context.Context, k cli.KeyClient, g *guardUse) ([]onced.Record, error) {
	if _, erased := onced.LabelDigests(g.value); erased {
		return nil, errors.New("the value is erased; if you know it, run onced keys list --label")
	}
	records, err := withValue(ctx, k, onced.ListRequest{LabelValue: g.value})
	records = slices.DeleteFunc(records, func(r onced.Record) bool { return !stored.InService(r.Tenant, g.service) })
	blocks := map[onced.ID]bool{}
	isShared := func(r onced.Record) bool {
		return r.Subject.HasOrder() && slices.ContainsFunc(g.members, func(m onced.Record) bool { return m.ID == r.ID })
	}
	for _, current := range guardsOf(records, g.value) {
		if current.guardID == g.guardID || current.name == g.name && current.hasTenant(g.tenant) || current.once && slices.ContainsFunc(current.members, isShared) {
			for _, r := range current.blockers() {
				blocks[r.ID] = true
			}
		}
	}
	return slices.DeleteFunc(records, func(r onced.Record) bool { return !blocks[r.ID] }), err
}

// ifPayable returns the condition under which a new key runs once the records no longer block it, or "" if there is none.
func ifPayable(records ...onced.Record) string {
	if slices.ContainsFunc(records, func(r onced.Record) bool { return r.Subject.HasOrder() }) {
		return " if the lookup says unpaid or failed"
	}
	return ""
}

// noteOpenedGuard says what it means for other keys that a record is deleted. verb is "has opened" or "would open".
func noteOpenedGuard(w io.Writer, r onced.Record, verb string) {
	if r.Blocks() {
		g := admin.MainGuard(r)
		fmt.Fprintf(w, "note: deleting this record also %s the guard %s: a new key for %s can run%s, unless another key blocks it\n",
			verb, cli.Printable(g.Name), cli.LabelText(r.Subject, g.Label), ifPayable(r))
	}
}
