package routes

import (
	"errors"
	"fmt"
	"slices"

	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/routelist"
)

// This file refuses configurations in which a request could escape a guard through another account or another route.

// checkGuards compares the guards of a new route with the account option and with the routes before it.
func (s *Settings) checkGuards(p *Policy) error {
	for _, g := range p.guards() {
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
		for _, g := range second.guards() {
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
	for _, g := range p.guards() {
		for _, o := range other.guards() {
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
