package routes

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"net/textproto"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
)

// This file describes to the cluster how each route identifies requests (spec §3.11). The texts are stored. If one of
// them changes in a later release, the routes of upgraded gateways are refused.

var serviceName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

func checkService(name string) error {
	if name != "" && !serviceName.MatchString(name) {
		return fmt.Errorf("invalid name %.80q: expected 1 to %d letters, digits, dots, underscores, or hyphens, such as payments", name, onced.MaxService)
	}
	return nil
}

// Describe returns a protected route as the cluster remembers it. service is the name under which it does.
func (s *Settings) Describe(p *Policy, service string) routelist.Route {
	settings := slices.Concat([]routelist.RouteSetting{{Name: "tenant", Value: s.Account.describe()}, {Name: routelist.SettingSecret, Value: s.secretDigest}}, p.identity)
	var exceptions []string // Without them, a new route could take requests from this one, and nothing would change here.
	for _, earlier := range s.Policies[:slices.Index(s.Policies, p)] {
		if earlier.Protected() && !slices.Contains(earlier.exceptions, p) && earlier.pattern.overlaps(&p.pattern) && !slices.Equal(earlier.identity, p.identity) {
			exceptions = append(exceptions, earlier.pattern.name()+" "+shortDigest(nil, stored.Sprintf("%q", earlier.identity)))
		}
	}
	if slices.Sort(exceptions); len(exceptions) > 0 {
		settings = append(settings, setting("overlapping routes", strings.Join(exceptions, ", ")))
	}
	for _, g := range p.guards {
		settings = append(settings, setting(g.option, p.describeGuard(g)))
	}
	return routelist.Route{
		Service: service, Name: limit(p.pattern.name()), Match: p.Match, Settings: settings, Lookup: p.AsksInGap() || p.HasPays() && !p.Observes,
		SharedLookup: s.SharesLookup(p) && !p.HasPays(), RetentionMs: p.LongestRetention().Milliseconds(), LeaseMs: p.Lease.Milliseconds(),
		TimeoutMs: p.Timeout.Milliseconds(), ProbeAfterMs: p.ProbeAfter.Milliseconds(),
	}
}

// LongestRetention returns how long the route keeps a response at most, for any status.
func (p *Policy) LongestRetention() time.Duration {
	retention := p.Retention
	for _, d := range p.retentionByStatus {
		retention = max(retention, d)
	}
	return retention
}

// LookupDigest identifies the options of a route that determine what its lookup proves.
func (p *Policy) LookupDigest() string {
	text := stored.Sprintf("%q %q %d %d %t", p.pattern.name(), p.probe, p.Timeout, p.ProbeAfter, p.ProbeByAccount)
	if r := p.pays; p.HasPays() {
		text += stored.Sprintf(" %q %q %q %q %t", r.lookup, p.describeSources(r.sources), r.field, r.statuses, r.guard.Proof)
	}
	if p.pays.origin != nil {
		text += " " + p.pays.origin.String()
	}
	return shortDigest(nil, text)
}

// Overlaps reports whether a request can match both the route and the match option of another one.
func (p *Policy) Overlaps(match string) bool {
	other, ok := parsedPatterns.Load(match)
	if !ok {
		parsed, err := parsePattern(match)
		if err != nil {
			return false
		}
		other = &parsed
		parsedPatterns.Store(match, other)
	}
	return p.pattern.overlaps(other.(*pattern))
}

// parsedPatterns has a *pattern for each argument of Overlaps, because all pairs of routes are compared.
var parsedPatterns sync.Map

// setIdentity describes the options of the route itself, by their effect. The other options must be compiled.
func (p *Policy) setIdentity(f Fingerprint) {
	scope := "account"
	if p.scopeRoute {
		scope = "route " + p.pattern.path()
	}
	var sources []string
	for _, s := range p.keySources {
		sources = append(sources, cmp.Or(s.scope, s.parts[0].String()))
	}
	body := cmp.Or(f.Body, fingerprint.Auto)
	compared := "body " + string(body)
	for _, name := range f.Headers {
		compared += ", header " + textproto.CanonicalMIMEHeaderKey(name)
	}
	for _, field := range describeFields(f.IgnoreFields) {
		compared += ", ignore " + field
	}
	for _, field := range describeFields(f.OnlyFields) {
		compared += ", only " + field
	}
	numbers := "numbers as written"
	if p.Contract.JSONByValue && body == fingerprint.Auto {
		numbers = "numbers by value"
	}
	p.identity = []routelist.RouteSetting{
		setting("scope", scope), setting(routelist.SettingKeyFrom, strings.Join(sources, ", ")), setting("contract", numbers), setting("fingerprint", compared),
	}
}

// describeGuard describes a guard by its effect, so without the names of its label and of a path variable. Guards are no part
// of Policy.identity, because they do not change which record a key finds.
func (p *Policy) describeGuard(g guardOption) string {
	return routelist.DescribeGuard(p.describeSources(g.sources), g.Guard)
}

func (p *Policy) describeSources(sources []label) string {
	var texts []string
	for _, l := range sources {
		source := l.String()
		if l.Kind == fingerprint.InPath {
			source = fmt.Sprintf("path segment %d", p.pattern.variable(l.Name)+1)
		}
		if l.integer {
			source += " as an integer"
		}
		texts = append(texts, source)
	}
	return strings.Join(texts, " and ")
}

func escapePointer(pointer string) string { return (&url.URL{Path: pointer}).EscapedPath() }

func setting(name, value string) routelist.RouteSetting {
	return routelist.RouteSetting{Name: name, Value: limit(value)}
}

// limit replaces a text that is too long for the cluster by a digest.
func limit(text string) string {
	if len(text) > routelist.MaxRouteSetting {
		return "sha256:" + shortDigest(nil, text)
	}
	return text
}

func describeSecret(secret []byte) string {
	if len(secret) == 0 {
		return routelist.NoSecret
	}
	return shortDigest(secret, "onced gateway secret v1")
}

func shortDigest(key []byte, text string) string {
	return base64.RawURLEncoding.EncodeToString(keyedHash(key, text)[:6])
}

// describe returns the account option in canonical form.
func (a Account) describe() string {
	switch {
	case a.Single():
		return "single"
	case a.FromService():
		return a.describeService()
	case a.tokens != nil:
		return limit("jwt:" + url.PathEscape(a.tokens.claim))
	case a.FromCookie():
		return "cookie:" + a.cookie
	case a.key != nil:
		return "authorization"
	}
	return limit("header:" + a.Header)
}

// name returns a text that is the same for all spellings of the pattern.
func (p *pattern) name() string {
	return strings.Join(p.methods, ",") + " " + strings.ToLower(p.path())
}

// path returns the pattern's path without the names of its variables.
func (p *pattern) path() string {
	var parts []string
	for _, s := range p.segments {
		if s.name != "" {
			parts = append(parts, "{}")
		} else {
			parts = append(parts, url.PathEscape(s.literal))
		}
	}
	if p.rest {
		parts = append(parts, "*")
	}
	return "/" + strings.Join(parts, "/")
}

// overlaps reports whether a request can match both patterns.
func (p *pattern) overlaps(other *pattern) bool {
	short, long := p, other
	if len(short.segments) > len(long.segments) {
		short, long = long, short
	}
	if len(short.segments) < len(long.segments) && !short.rest {
		return false
	}
	for i, s := range short.segments {
		if o := long.segments[i]; s.name == "" && o.name == "" && !strings.EqualFold(s.literal, o.literal) {
			return false
		}
	}
	return slices.ContainsFunc(p.methods, func(m string) bool { return slices.Contains(other.methods, m) })
}
