package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced"
)

// MarkRepeats sets the Repeats of records that a list has found by the value of a label. A record repeats the latest
// earlier one with which it shares an identity.
//
// The identities depend on which guards and labels both records have. So MarkRepeats groups the records by that, and
// compares all pairs of these few groups instead of all pairs of records.
func MarkRepeats(records []onced.Record, value string) {
	var byTime []*operation
	uses := map[string]int{} // of the names of labels
	for i, r := range records {
		if r.Subject == nil {
			continue
		}
		o := &operation{Record: &records[i], digests: map[string]string{}}
		for name, text := range r.Subject.Labels {
			o.digests[name] = onced.LabelValueDigest(text)
			uses[name]++
		}
		byTime = append(byTime, o)
	}
	slices.SortStableFunc(byTime, func(a, b *operation) int {
		return cmp.Or(cmp.Compare(a.CreatedAt, b.CreatedAt), cmp.Compare(a.Token, b.Token))
	})
	groups := map[string][]*operation{}
	for i, o := range byTime {
		o.number = i + 1
		s := o.Subject
		o.names = slices.DeleteFunc(s.LabelNames(), func(name string) bool { return uses[name] == 1 })
		shape := fmt.Sprint(o.names, s.HasOrder(), s.OncePer.Label != "", s.OncePer.AcrossAccounts)
		groups[shape] = append(groups[shape], o)
	}
	digest := onced.LabelValueDigest(value)
	for _, later := range groups {
		for _, earlier := range groups {
			findRepeated(later, earlier, digest)
		}
	}
	for _, o := range byTime {
		if o.repeats > 0 {
			earlier := byTime[o.repeats-1].Record
			o.Repeats = &onced.Repeat{Of: earlier.ID, Cause: causeAfter(o.Record, earlier)}
		}
	}
}

// operation is a record that MarkRepeats compares.
type operation struct {
	*onced.Record
	digests map[string]string // of the values of its labels
	names   []string          // of the labels that other records also have
	number  int               // in the order of time, from 1
	repeats int               // the number of the latest operation that it repeats, or 0
}

// findRepeated raises the repeats of one group to the operations of another one. Both are in the order of time.
func findRepeated(later, earlier []*operation, digest string) {
	a, b := later[0], earlier[0]
	latest := map[string]int{}
	for _, o := range later {
		for ; len(earlier) > 0 && earlier[0].number < o.number; earlier = earlier[1:] {
			for _, identity := range earlier[0].identities(a, b, digest) {
				latest[identity] = earlier[0].number
			}
		}
		for _, identity := range o.identities(a, b, digest) {
			o.repeats = max(o.repeats, latest[identity])
		}
	}
}

// identities returns what the same kind of operation for the same thing would share with o. A guard knows that best.
// Without one, another value of any label makes them different things. later and earlier stand for the two groups, and
// digest is that of the list's value.
func (o *operation) identities(later, earlier *operation, digest string) []string {
	join := func(parts ...string) string { return strings.Join(parts, "\x00") }
	s, service := o.Subject, onced.ServiceOf(o.Tenant)
	if later.Subject.HasOrder() && earlier.Subject.HasOrder() {
		return []string{join(service, s.Pays.Name, o.digests[s.Pays.Label])}
	}
	if later.Subject.OncePer.Label != "" && earlier.Subject.OncePer.Label != "" {
		owner := o.Tenant
		if later.Subject.OncePer.AcrossAccounts {
			owner = service
		}
		return []string{join(owner, s.OncePer.Name, o.digests[s.OncePer.Label])}
	}
	thing := []string{service, o.Route}
	for _, name := range later.names {
		if slices.Contains(earlier.names, name) {
			thing = append(thing, o.digests[name])
		}
	}
	if !slices.Contains(thing[2:], digest) {
		return nil
	}
	if o.Route == "" {
		thing = append(thing, o.Request, o.Scope)
	}
	same := join(thing...)
	if o.Request == "" {
		return []string{join("tenant", o.Tenant, same)}
	}
	return []string{join("tenant", o.Tenant, same), join("request", o.Request, same)}
}

func causeAfter(r, earlier *onced.Record) onced.RepeatCause {
	wasUnknown := func(a onced.Attempt) bool { return a.UnknownAt != 0 && a.UnknownAt <= r.CreatedAt }
	hadEnded := earlier.CompletedAt != 0 && earlier.CompletedAt <= r.CreatedAt
	switch {
	case earlier.Allowed && hadEnded:
		return onced.RepeatAllowed
	case (earlier.Declined || earlier.OrderStatus == onced.OrderFailed) && hadEnded:
		return onced.RepeatAfterDecline
	case earlier.State == onced.StateUnknown && earlier.UnknownSince() <= r.CreatedAt, !hadEnded && slices.ContainsFunc(earlier.Attempts, wasUnknown):
		return onced.RepeatAfterUnknown
	case !hadEnded:
		return onced.RepeatWhileRunning
	case r.Tenant != earlier.Tenant:
		return onced.RepeatOtherAccount
	case r.ErasedAt != 0 || earlier.ErasedAt != 0:
		return onced.RepeatErased
	case r.Fingerprint == earlier.Fingerprint:
		return onced.RepeatSameRequest
	}
	return onced.RepeatOtherRequest
}
