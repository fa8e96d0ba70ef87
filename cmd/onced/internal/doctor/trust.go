package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced/internal/admin"
)

// checkTrust finds a rotation of the cluster's secret or authority that is unfinished.
func (f *Facts) checkTrust(c *Check) {
	if s, _ := SummarizeTrust(f.Status.Members); s.Next != "" {
		c.add(Warning, "the rotation of the "+s.Title+" is unfinished: "+s.Text, s.Next)
	}
}

// This part compares the secrets and the certificate authorities that the members of a cluster accept, and says how far a
// rotation has come.

// TrustSummary describes the members' secrets or authorities.
type TrustSummary struct {
	Title string // "cluster secret" or "cluster authority"
	Text  string // what each member accepts
	Next  string // how to continue a rotation, or "" if none is unfinished
}

// group contains members with the same trust.
type group struct {
	admin.Trust
	names []string
}

// SummarizeTrust returns false if no member reports a secret or an authority.
func SummarizeTrust(members []admin.Member) (TrustSummary, bool) {
	var groups []group
	var unknown []string
	for _, m := range members {
		if m.Trust == nil {
			unknown = append(unknown, m.ID)
			continue
		}
		t := *m.Trust
		t.Accepts = append([]string{t.Uses}, slices.DeleteFunc(slices.Sorted(slices.Values(t.Accepts)), func(id string) bool { return id == t.Uses })...)
		i := slices.IndexFunc(groups, func(g group) bool { return slices.Equal(g.Accepts, t.Accepts) })
		if i < 0 {
			i, groups = len(groups), append(groups, group{Trust: t})
		}
		groups[i].names = append(groups[i].names, m.ID)
	}
	if len(groups) == 0 {
		return TrustSummary{}, false
	}
	var parts []string
	for _, g := range groups {
		parts = append(parts, g.describe(len(members)))
	}
	if len(unknown) > 0 {
		parts = append(parts, "unknown for "+series(unknown))
	}
	s := TrustSummary{Title: "cluster authority", Text: strings.Join(parts, "; ")}
	if groups[0].Setting == admin.TrustSecret {
		s.Title = "cluster secret"
	}
	s.Next = next(groups, unknown)
	return s, true
}

func (g group) describe(members int) string {
	subject, s := series(g.names), ""
	if len(g.names) == 1 {
		s = "s"
	} else if len(g.names) == members {
		subject = "all nodes"
	}
	if len(g.Accepts) == 1 {
		return fmt.Sprintf("%s accept%s only %s", subject, s, g.Uses)
	}
	return fmt.Sprintf("%s use%s %s, and also accept%[2]s %[4]s", subject, s, g.Uses, series(g.Accepts[1:]))
}

func next(groups []group, unknown []string) string {
	first := groups[0]
	otherFile := slices.ContainsFunc(groups, func(g group) bool {
		return !slices.Equal(slices.Sorted(slices.Values(g.Accepts)), slices.Sorted(slices.Values(first.Accepts)))
	})
	switch {
	case otherFile || len(groups) > 1 && first.Setting == admin.TrustSecret:
		return "copy the same " + first.Setting + " to all nodes, and send SIGHUP"
	case len(groups) > 1:
		return "give all nodes a certificate from the new authority, and send SIGHUP"
	case first.Setting != admin.TrustSecret || len(first.Accepts) == 1: // A file can have several authorities for good.
		return ""
	case len(unknown) > 0:
		return "start or upgrade " + series(unknown) + " with the same " + first.Setting
	}
	return "remove the old secret with onced secret --remove-old FILE"
}

// LackingTrust returns the names of the members that are not known to accept a secret or an authority.
func LackingTrust(members []admin.Member, id string) (names []string) {
	for _, m := range members {
		if m.Trust == nil || !slices.Contains(m.Trust.Accepts, id) {
			names = append(names, m.ID)
		}
	}
	return names
}
