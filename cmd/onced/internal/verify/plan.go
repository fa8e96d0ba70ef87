package verify

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced/gateway"
	"github.com/onced/onced/gateway/routes"
)

// Options describe what to test.
type Options struct {
	File
	Sample      Sample
	OtherHeader http.Header    // replaces headers of the sample for a second account; empty if there is none
	OtherURL    string         // replaces its URL; can be ""
	Orders      []string       // the values of {order}; without them, it stands for 15 new digits
	Roots       *x509.CertPool // for the gateway; nil means the system's
	Watch       time.Duration  // how long an operation has to appear after lookup_after, at least
}

// Plan contains the requests of a test.
type Plan struct {
	Options
	policy *routes.Policy // nil if no route matches
	// unprotected is the result of the route check if the file already decides it. The operations are then nil.
	unprotected *Check

	first  *gateway.Trial // goes through the gateway
	other  *gateway.Trial // the second account's, with the same key; nil if there is none
	cut    *gateway.Trial // goes directly to the service
	unused *gateway.Trial // is only looked up
	second *gateway.Trial // has another key for the order of first; nil without a guard, or if the order determines the key
}

// NewPlan prepares a test without sending anything. It returns an error if the options are not suitable.
func NewPlan(o Options) (*Plan, error) {
	p := &Plan{Options: o}
	r, err := o.Sample.request(newValues())
	if err != nil {
		return nil, err
	}
	match, err := o.Settings.MatchRetry(r)
	if err != nil {
		return nil, fmt.Errorf("the gateway would refuse the sample: %w", err)
	}
	p.policy = match.Policy
	if c := p.checkMatch(r); c.Level == Error {
		p.unprotected = &c
		return p, nil
	}
	if _, err := o.Settings.Account.Tenant(r.Header); err != nil && !o.Settings.Account.FromService() {
		return nil, fmt.Errorf("the sample has no account: %w; set it with --header, even if a proxy adds it for your clients", err)
	}
	if p.Sample, err = o.Sample.withNewKeys(o.Settings, keyHeaders(o.route(p.policy))); err != nil {
		return nil, err
	}
	if err := p.checkOrders(); err != nil {
		return nil, err
	}
	values, cutIndex := p.valuesFor(0), 1+min(len(o.OtherHeader), 1)
	var errs [3]error
	p.first, errs[0] = p.Sample.operation(o.Settings, values)
	p.cut, errs[1] = p.Sample.operation(o.Settings, p.valuesFor(cutIndex))
	p.unused, errs[2] = p.Sample.operation(o.Settings, p.valuesFor(cutIndex))
	if err := errors.Join(errs[:]...); err != nil {
		return nil, err
	}
	if p.unused.Key == p.first.Key { // The order determines the key, and there is only one.
		if p.unused, err = p.Sample.operation(o.Settings, newValues()); err != nil {
			return nil, err
		}
	}
	if err := p.planGuard(values); err != nil {
		return nil, err
	}
	if len(o.OtherHeader) > 0 {
		if p.other, err = p.otherOrder(values); err != nil {
			return nil, fmt.Errorf("the request of the second account: %w", err)
		}
	}
	return p, nil
}

// checkMatch returns whether the file protects the sample.
func (p *Plan) checkMatch(r *http.Request) Check {
	request := r.Method + " " + r.URL.Path
	if u, err := url.Parse(p.Sample.URL); err == nil { // The advice needs {order}, not its random value.
		request = r.Method + " " + u.Path
	}
	switch {
	case p.policy == nil:
		return result(Error, "no route matches %s", request).fix("add a route with match: %s, or correct the one that is meant", request)
	case !p.policy.Protected():
		return result(Error, "%s has key: off, so it protects nothing", p.policy.Match).fix("remove key: off, or put a route for %s before it", request)
	case p.policy.Observes:
		return result(Error, "%s only observes, so duplicates reach the service", p.policy.Match).fix("remove mode: %s", p.route(p.policy).Mode)
	case r.URL.Host == p.Settings.Upstream.Host:
		return result(Error, "%s is the service itself, so the request bypasses the gateway", r.URL.Host).fix("send requests to the gateway's address")
	}
	// If withNewKeys added the right header to such a sample, it would hide the mistake.
	if _, err := p.Sample.operation(p.Settings, newValues()); err != nil {
		expected := keyHeaders(p.route(p.policy))
		present := slices.ContainsFunc(expected, func(name string) bool { return r.Header[name] != nil })
		for _, name := range slices.Sorted(maps.Keys(r.Header)) {
			if strings.Contains(name, "Idempoten") && !present && len(expected) > 0 {
				return result(Error, "%s does not read the sample's %s header", p.policy.Match, name).fix("send %s, or add header:%s to key_from", expected[0], name)
			}
		}
	}
	return result(OK, "")
}

// otherOperation returns the second account's operation with the values of the first.
func (p *Plan) otherOperation(values placeholders) (*gateway.Trial, error) {
	s := p.Sample
	s.Header = s.Header.Clone()
	maps.Copy(s.Header, p.OtherHeader)
	if p.OtherURL != "" {
		s.URL = p.OtherURL
	}
	other, err := s.operation(p.Settings, values)
	if err != nil {
		return nil, err
	}
	account := p.Settings.Account
	first, _ := account.Tenant(p.first.Request.Header)
	second, err := account.Tenant(other.Request.Header)
	switch {
	case err != nil && !account.FromService():
		return nil, err
	case origin(other) != origin(p.first) || other.Match.Policy != p.policy || other.Key != p.first.Key:
		return nil, errors.New("it must have the same gateway, route, and key as the sample")
	case first == second && p.OtherHeader[account.Header] != nil && !account.FromToken() && !account.FromService():
		return nil, fmt.Errorf("it has the same %s as the sample; set --other-account to that of another account", account.Header)
	}
	return other, nil
}

// origin returns the address to which an operation goes through the gateway.
func origin(t *gateway.Trial) string { return t.Request.URL.Scheme + "://" + t.Request.URL.Host }

// Effects describes what Run causes, and where. It returns nil if Run sends nothing.
func (p *Plan) Effects() []string {
	if p.unprotected != nil {
		return nil
	}
	target := func(address string, t *gateway.Trial) string {
		return t.Request.Method + " " + address + t.Request.URL.EscapedPath()
	}
	operations := []string{fmt.Sprintf("  %s with the key %s", target(origin(p.first), p.first), p.first.Key)}
	if p.other != nil && !p.paysAgain(p.other, p.first) {
		operations = append(operations, fmt.Sprintf("  %s with the same key, for the second account", target(origin(p.other), p.other)))
	}
	rest := []string{"It also repeats the first request. If the gateway fails to stop that, one more operation runs."}
	switch {
	case p.second != nil && p.oncePer() != "":
		rest = append(rest, fmt.Sprintf("It sends a second key for the first %s. If the guard fails to stop that, it runs, too.", p.oncePer()))
	case p.second != nil:
		operations = append(operations, fmt.Sprintf("  %s with the key %s, for the same %s as the first", target(origin(p.second), p.second), p.second.Key, p.guardLabels()))
	}
	service := p.Settings.Upstream.String()
	if p.policy.CanProbe() || p.pays() {
		if !p.cutPaysAgain() {
			operations = append(operations, fmt.Sprintf("  %s with the key %s, directly, and cuts the connection", target(service, p.cut), p.cut.Key))
		}
		rest = append(rest, "Lookups go to "+cmp.Or(lookupURL(p.route(p.policy)), service)+".")
	}
	rest = append(rest, "To find a proxy, it sends one invalid request to "+service+".")
	intro := fmt.Sprintf("This test causes %s. Use it only with a staging service.", english.Plural(len(operations), "real operation", ""))
	return slices.Concat([]string{intro}, operations, rest)
}
