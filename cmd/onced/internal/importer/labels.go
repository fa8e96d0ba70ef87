package importer

import (
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/protect"
)

// Unguarded describes entries that the guards of their route do not count.
type Unguarded struct {
	Route   string `json:"route"`
	Lacks   string `json:"lacks"` // what each entry would need
	Entries int    `json:"entries"`
}

// labelNames returns the labels of all routes.
func (t Target) labelNames() (names []string) {
	if t.Gateway != nil {
		for _, p := range t.Gateway.Policies {
			names = append(names, p.LabelNames()...)
		}
	}
	return names
}

// label gives an entry the labels and the guards that its request would have got from the gateway, or else sets Unguarded.
// policies are the routes that can have received the request. The path of r includes its query.
func (t Target) label(e *Entry, r Request, columns row, policies []*routes.Policy) error {
	header := http.Header{}
	if a := t.Gateway.Account; !a.Single() && !a.FromCredentials() {
		header.Set(a.Header, r.Account)
	}
	stored := func(label string) string { return strings.TrimSpace(string(columns[labelColumn(label)])) }
	var subject *onced.Subject
	var missing []string
	agree := true
	for i, p := range policies {
		s, names, err := p.StoredSubject(r.Path, header, stored)
		if err != nil && len(policies) == 1 {
			return err
		}
		agree = agree && err == nil && (i == 0 || reflect.DeepEqual(s, subject) && slices.Equal(names, missing))
		subject, missing = s, names
	}
	declined := isDeclined(e.Item.Response, policies)
	if agree && subject != nil {
		e.Item.Subject, e.Item.Declined = subject, declined
		return nil
	}
	lack := "the columns method and path, which decide between several routes"
	if agree {
		lack = "a valid value in " + describeColumns(missing)
	}
	for _, p := range policies {
		if p.IsGuarded() && !declined && (e.Item.Response == nil || t.Gateway.BlocksAfterSuccess(p)) {
			e.Unguarded = append(e.Unguarded, Unguarded{Route: p.Match, Lacks: lack, Entries: 1})
		}
	}
	return nil
}

// isDeclined reports whether a response, which can be nil, shows that its operation had no effect.
func isDeclined(response *onced.Response, policies []*routes.Policy) bool {
	if response == nil || !response.Declines() {
		return false
	}
	_, marked := response.Mark()
	return marked || !slices.ContainsFunc(policies, func(p *routes.Policy) bool {
		outcome, _ := p.Outcome(response.Status, nil)
		return outcome == protect.Unknown
	})
}

func describeColumns(labels []string) string {
	names := slices.Clone(labels)
	for i, name := range names {
		if knownColumn(name) != "" {
			names[i] = labelPrefix + name
		}
	}
	if len(names) == 1 {
		return "the column " + names[0]
	}
	return "each of the columns " + strings.Join(names, ", ")
}
