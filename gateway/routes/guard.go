package routes

import (
	"cmp"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
)

// This file compiles the options labels, once_per, and one_at_a_time (docs/guards.md).

// Guard is the option once_per or one_at_a_time.
type Guard struct {
	// The label whose values the guard compares. Required.
	Label string `yaml:"label"`
	// Routes whose guards have the same name exclude each other. The default name looks like `POST /orders/{}/pay`.
	// Default: the route's.
	Name string `yaml:"name"`
	// Declares that no two [accounts](guards.md#accounts) use the same value for different things. It is required with
	// `account: authorization` and `account: cookie:NAME`. Default: `false`.
	AcrossAccounts bool `yaml:"across_accounts"`
}

// UnmarshalYAML accepts the name of a label, or a block.
func (g *Guard) UnmarshalYAML(unmarshal func(any) error) error {
	if unmarshal(&g.Label) == nil {
		return nil
	}
	type block Guard // without this method
	return unmarshal((*block)(g))
}

// subjectRules are the compiled options labels, once_per, one_at_a_time, and pays.
type subjectRules struct {
	labels              []label     // sorted by name
	oncePer, oneAtATime onced.Guard // with their names
	pays                paymentRules
	guards              []guardOption // those that are set; stored because all pairs of routes are compared
}

// label is an entry of the option labels.
type label struct {
	name string
	fingerprint.Part
	pointer []string // of a JSON field: the names and indexes that lead to it
	guarded bool     // a guard needs its value
	integer bool     // of a path variable: see segment
}

// IsGuarded reports whether the route has a guard or pays. p can be nil.
func (p *Policy) IsGuarded() bool {
	return p != nil && (p.oncePer != onced.Guard{} || p.oneAtATime != onced.Guard{} || p.HasPays())
}

// HasOncePer reports whether the route has that guard. p can be nil.
func (p *Policy) HasOncePer() bool { return p != nil && p.oncePer != onced.Guard{} }

// RemembersRequests reports whether the cluster refuses a completed request after the route's retention (spec §3.21).
func (p *Policy) RemembersRequests() bool {
	return stored.IsRemembered(p.GuardLasts(), p.Tombstone) && !p.HasPays()
}

// GuardLasts returns how long the record of a success blocks other keys at least.
func (p *Policy) GuardLasts() time.Duration {
	retention := cmp.Or(p.retentionByStatus[2], p.Retention)
	for status, d := range p.retentionByStatus {
		if status == 3 || status/100 == 2 || status/100 == 3 { // Redirects count too, as after a form.
			retention = min(retention, d)
		}
	}
	return retention + p.Tombstone
}

// HasLabels reports whether the route has labels.
func (p *Policy) HasLabels() bool { return len(p.labels) > 0 }

// guardOption is a guard with the name of its option.
type guardOption struct {
	option string
	onced.Guard
	sources []label // of its value
}

// listGuards returns the guards that are set.
func (p *Policy) listGuards() (all []guardOption) {
	if l := p.label(p.oncePer.Label); l != nil {
		all = append(all, guardOption{routelist.SettingOncePer, p.oncePer, []label{*l}})
	}
	if l := p.label(p.oneAtATime.Label); l != nil {
		all = append(all, guardOption{routelist.SettingOneAtATime, p.oneAtATime, []label{*l}})
	}
	if p.HasPays() {
		all = append(all, guardOption{routelist.SettingPays, p.pays.guard.Guard(), p.pays.order})
	}
	return all
}

// setSubject compiles the labels and the guards. The options match and key must be compiled.
func (p *Policy) setSubject(r *Route) (err error) {
	if err := p.setLabels(r.Labels); err != nil {
		return optionErr("labels", err)
	}
	if p.oncePer, err = p.compileGuard(r.OncePer); err != nil {
		return optionErr(routelist.SettingOncePer, err)
	}
	if p.oneAtATime, err = p.compileGuard(r.OneAtATime); err != nil {
		return optionErr(routelist.SettingOneAtATime, err)
	}
	if a, b := p.oncePer, p.oneAtATime; a.Name != "" && a.Name == b.Name && a != b {
		return optionErr(routelist.SettingOneAtATime, fmt.Errorf("once_per has the same name, %q, but another label or across_accounts: "+
			"give one of them its own name, such as {label: %s, name: per-%[2]s}", a.Name, b.Label))
	}
	if err := p.setPays(r.Pays); err != nil {
		return optionErr(routelist.SettingPays, err)
	}
	p.guards = p.listGuards()
	if p.IsGuarded() && p.KeyOptional() && !p.HasPays() {
		return optionErr("key", fmt.Errorf("a request without a key would escape %s: expected key: required; "+
			"mode: observe counts such requests without refusing them", p.guards[0].option))
	}
	return nil
}

func (p *Policy) setLabels(sources map[string]string) error {
	if len(sources) > onced.MaxLabels {
		return fmt.Errorf("the route has %d labels: expected at most %d", len(sources), onced.MaxLabels)
	}
	for _, name := range slices.Sorted(maps.Keys(sources)) {
		if err := onced.CheckLabelName(name); err != nil {
			return elementErr(name, errors.New(onced.AsProblem(err).Detail))
		}
		l, err := p.compileLabel(name, sources[name])
		if err != nil {
			return optionErr(name, err)
		}
		p.labels = append(p.labels, l)
	}
	return nil
}

func (p *Policy) compileLabel(name, source string) (label, error) {
	part, err := p.parseLabelSource(source)
	if err != nil {
		return label{}, err
	}
	l := label{name: name, Part: part}
	if part.Kind == fingerprint.InBody {
		l.pointer = slices.Collect(jsontext.Pointer(part.Name).Tokens())
	}
	if i := p.pattern.variable(part.Name); part.Kind == fingerprint.InPath && i < len(p.pattern.segments) {
		l.integer = p.pattern.segments[i].integer
	}
	return l, nil
}

// credentialHeaders must not become labels, which everyone who can list keys can read.
var credentialHeaders = []string{"Authorization", "Proxy-Authorization", "Cookie", "X-Api-Key", "Api-Key", "X-Auth-Token"}

func (p *Policy) parseLabelSource(text string) (fingerprint.Part, error) {
	part, err := fingerprint.ParsePart(text)
	switch {
	case err != nil:
		return part, err
	case part.Kind == fingerprint.InHeader && slices.Contains(credentialHeaders, part.Name):
		return part, fmt.Errorf("the %s contains credentials, and labels are stored as plain text: expected a part that names the order or the like", part.Describe())
	case part.Kind == fingerprint.InBody && strings.Trim(part.Name, "/") == "":
		return part, fmt.Errorf("%q: the whole body cannot be a label: expected a field, such as body:/order", text)
	case part.Kind == fingerprint.InBody:
		_, err = fingerprint.ParseFields([]string{part.Name})
		return part, err
	}
	return p.pattern.resolve(part)
}

// compileGuard returns the guard with its name, or the zero Guard for nil.
func (p *Policy) compileGuard(g *Guard) (onced.Guard, error) {
	if g == nil {
		return onced.Guard{}, nil
	}
	l := p.label(g.Label)
	switch {
	case g.Label == "":
		return onced.Guard{}, errors.New("the label is missing: expected the name of one of the route's labels, such as order or {label: order}")
	case l == nil:
		return onced.Guard{}, fmt.Errorf(`the route has no label %.80q: define it with labels, such as labels: {order: "path:order"}, and name it here`, g.Label)
	}
	l.guarded = true
	name := cmp.Or(g.Name, p.pattern.guardName())
	if err := onced.CheckGuardName(name); err != nil {
		return onced.Guard{}, optionErr("name", errors.New(onced.AsProblem(err).Detail))
	}
	return onced.Guard{Label: g.Label, Name: name, AcrossAccounts: g.AcrossAccounts}, nil
}

// label returns the label with a name, or nil.
func (p *Policy) label(name string) *label {
	if i := slices.IndexFunc(p.labels, func(l label) bool { return l.name == name }); i >= 0 {
		return &p.labels[i]
	}
	return nil
}

// guardName returns the default name of the route's guards, such as POST /orders/{}/pay. It is stored, so it must never
// change.
func (p *pattern) guardName() string {
	if name := p.name(); len(name) <= onced.MaxGuardName {
		return name
	}
	return "route " + shortDigest(nil, p.name())
}

// This part refuses configurations in which a request could escape a guard through another account or another route.

// checkGuards compares the guards of a new route with the account option and with the routes before it.
func (s *Settings) checkGuards(p *Policy) error {
	for _, g := range p.guards {
		if s.Account.key != nil && !g.AcrossAccounts {
			return optionErr(g.option, fmt.Errorf("with account: %s, a new login is a new account, which would escape the guard; "+
				"if no two customers can have the same value of %s, write %s: {label: %[2]s, across_accounts: true}; "+
				"otherwise, set account to header:NAME or jwt:CLAIM, or let the service name the account with authorize", s.Account.describe(), g.Label, g.option))
		}
	}
	for i, earlier := range s.Policies {
		if err := p.checkSharedNames(earlier, i); err != nil {
			return err
		}
		first, second := earlier, p
		if slices.Contains(earlier.exceptions, p) {
			first, second = p, earlier
		}
		for _, g := range second.guards {
			if first.bypasses(second, g) {
				return optionErr("match", fmt.Errorf("the route %q takes some requests of %q, which would escape its %s: "+
					"give both routes the guard under the same name, or change their matches or their order", first.Match, second.Match, g.option))
			}
		}
	}
	return nil
}

// checkKeyless returns an error if a route accepts payments without a key, but cannot make them safe (spec §4.1).
func (s *Settings) checkKeyless(p *Policy) error {
	switch {
	case !p.HasPays() || !p.KeyOptional():
	case !p.pays.guard.Proof:
		return errors.New("optional requires pays.proof, because only the lookup can tell whether a request without a key repeats a charge: " +
			"let the lookup ask the payment provider and then set proof: true, or require a key")
	case s.Account.Single():
		return errors.New("with pays, optional excludes account: single, because a customer could get the response of another one: " +
			"set account to what tells customers apart, such as cookie:NAME")
	case p.CanProbe():
		return errors.New("with pays, optional excludes a lookup by key, because the service cannot find a request that had no key: " +
			"remove the route's lookup, and keep pays.lookup")
	}
	return nil
}

// checkSharedNames returns an error if a guard of p has the name of one in routes[i], but would not see all of its operations.
func (p *Policy) checkSharedNames(other *Policy, i int) error {
	for _, g := range p.guards {
		for _, o := range other.guards {
			readAlike := func(a, b label) bool { return a.Kind != b.Kind || a.integer == b.integer }
			if g.Name == o.Name && len(g.sources) == len(o.sources) && !slices.EqualFunc(g.sources, o.sources, readAlike) {
				return optionErr(g.option, fmt.Errorf("routes[%d] (%s) also has the guard %q, but only one of the two reads 007 as 7: "+
					"expected int in both placeholders or in neither", i, other.Match, g.Name))
			}
			if g.Name == o.Name && g.AcrossAccounts != o.AcrossAccounts {
				return optionErr(g.option, fmt.Errorf("routes[%d] (%s) has the guard %q with across_accounts: %t, so the two would not exclude each other across accounts: "+
					"expected the same across_accounts", i, other.Match, g.Name, o.AcrossAccounts))
			}
		}
	}
	return nil
}

// bypasses reports whether p, which takes precedence, lets requests for the endpoint of guarded run without such a guard. A
// route for another endpoint does not. It has a word in place of the guard's value, as in /orders/search, or after the last
// word of guarded, as /orders/{order}/refund has for /orders/{order}/*.
func (p *Policy) bypasses(guarded *Policy, g guardOption) bool {
	hasGuard := p.HasPays() || p.HasOncePer() && g.option == routelist.SettingOncePer || p.IsGuarded() && g.option == routelist.SettingOneAtATime
	if !p.pattern.overlaps(&guarded.pattern) || hasGuard {
		return false
	}
	hasValue := func(l label) bool {
		i := guarded.pattern.variable(l.Name)
		return l.Kind != fingerprint.InPath || i >= len(p.pattern.segments) || p.pattern.segments[i].name != ""
	}
	return slices.ContainsFunc(g.sources, hasValue) && p.pattern.lastLiteral() <= guarded.pattern.lastLiteral()
}

// lastLiteral returns the index of the last segment that is not a variable, or -1.
func (p *pattern) lastLiteral() int {
	for i, s := range slices.Backward(p.segments) {
		if s.name == "" {
			return i
		}
	}
	return -1
}
