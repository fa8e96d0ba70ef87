package routes

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/textproto"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// setProbe compiles the lookup option. It also validates a lookup that is not used.
func (p *Policy) setProbe(text string, used bool) error {
	if text == "" {
		if used {
			return errors.New(`required with on_unknown: lookup: expected a lookup, such as "GET /charges?key={key}"`)
		}
		return nil
	}
	if len(p.keySources) == 0 { // key_from is invalid
		return nil
	}
	parsed, err := p.parseProbe(text)
	identified := parsed
	if err == nil {
		identified, err = p.identifyOperation(parsed)
	}
	switch {
	case err != nil:
		return fmt.Errorf("invalid lookup %q: %w", text, err)
	case !used:
		return nil
	}
	if p.probe = identified; p.scopeRoute {
		return checkProbeScope(parsed, &p.pattern)
	}
	return nil
}

// probeVariable matches a variable of a lookup.
var probeVariable = regexp.MustCompile(`{([^{}]*)}`)

// parseProbe returns the path and query of a lookup, such as "GET /charges?key={key}". The variables are
// {key}, the parts of the key, and those of the route's match.
func (p *Policy) parseProbe(text string) (string, error) {
	method, target, _ := strings.Cut(text, " ")
	if strings.Contains(target, "{"+partMark) {
		return "", errors.New("the name of a variable cannot begin with " + partMark)
	}
	target, err := p.numberParts(target)
	if err == nil {
		target, err = withBraces(target, &p.pattern)
	}
	if err != nil {
		return "", err
	}
	var unknown error
	for _, v := range probeVariable.FindAllStringSubmatch(target, -1) {
		if !namesKey(v[1]) && p.pattern.variable(v[1]) < 0 {
			unknown = fmt.Errorf("unknown variable %s: expected {key}, a part of the key such as {body:/id}, or a {name} of the route's match", v[0])
		}
	}
	return target, checkLookup(method, target, "GET /charges?key={key}", unknown)
}

// checkLookup returns an error unless a lookup, whose variables are in braces, is a valid request. unknown is the error for one
// of its variables, or nil.
func checkLookup(method, target, example string, unknown error) error {
	_, err := renderProbe(target, func(string) string { return "x" })
	switch {
	case !strings.HasPrefix(target, "/"):
		err = fmt.Errorf("expected one such as %q", example)
	case method != http.MethodGet:
		err = errors.New("the method must be GET")
	case strings.ContainsAny(target, " #\\"):
		err = errors.New(`spaces, "#", and "\" must be percent-encoded`)
	case unknown != nil:
		err = unknown
	case strings.ContainsAny(probeVariable.ReplaceAllString(target, ""), "{}"):
		err = errors.New("braces are allowed only around a variable")
	}
	return err
}

// namesKey reports whether the value of a variable in a compiled lookup comes from the key.
func namesKey(variable string) bool {
	return variable == "key" || strings.HasPrefix(variable, partMark)
}

// checkProbeScope returns an error if the lookup of a route with scope: route could find the wrong operation. With this
// scope, a key can be used once for each method and path.
func checkProbeScope(target string, match *pattern) error {
	if match.rest && match.restName == "" || len(match.methods) > 1 {
		return errors.New("with scope: route, a route with a lookup needs a match with one method and without *, such as POST /accounts/{account}/charge")
	}
	used := probeVariable.FindAllStringSubmatch(target, -1)
	for i, name := range match.names() {
		if name != "" && !slices.ContainsFunc(used, func(v []string) bool { return match.variable(v[1]) == i && (v[1] != "key" || name == "key") }) {
			return fmt.Errorf("with scope: route, the lookup must contain {%s}; otherwise, it could find another operation with the same key", name)
		}
	}
	return nil
}

var errAmbiguousProbe = errors.New("the upstream could read the path in more than one way")

// renderProbe replaces the variables in the path and query of a lookup. It returns an error if the
// upstream could read the path in more than one way, because it might then look up something else.
func renderProbe(target string, value func(name string) string) (*url.URL, error) {
	replace := func(text string, escape func(string) string) string {
		return probeVariable.ReplaceAllStringFunc(text, func(v string) string { return escape(value(v[1 : len(v)-1])) })
	}
	path, query, _ := strings.Cut(target, "?")
	u, err := url.ParseRequestURI(replace(path, url.PathEscape))
	if err != nil {
		return nil, err
	}
	if isOdd(u.EscapedPath()) {
		return nil, errAmbiguousProbe
	}
	u.RawQuery = strings.ReplaceAll(replace(query, url.QueryEscape), "+", "%20") // some servers do not decode "+"
	return u, nil
}

// CanProbe reports whether the route has a lookup for operations with an unknown outcome. p can be nil.
func (p *Policy) CanProbe() bool { return p != nil && p.probe != "" }

// AsksInGap reports whether the route asks its service before it runs an operation during a gap.
func (p *Policy) AsksInGap() bool { return p.CanProbe() && !p.Observes }

// SharesLookup reports whether the lookup of a route may find the operation of another account.
func (s *Settings) SharesLookup(p *Policy) bool { return !s.Account.Single() && !p.ProbeByAccount }

// AttemptWindow describes how long the unknown attempt of rec may still be running. The route can have changed since the
// attempt started, or be different on the gateway that started it. The longer times apply.
func (p *Policy) AttemptWindow(rec onced.Record) protect.AttemptWindow {
	if rec.UnknownReason == stored.UnconfirmedRejection { // The attempt is over, but a rate limit can last for hours.
		return protect.AttemptWindow{Advice: 24 * time.Hour}
	}
	return protect.AttemptWindow{Timeout: max(p.Timeout, rec.Timeout), After: max(p.ProbeAfter, rec.ProbeAfter)}
}

// ProbeURL returns the path and query of the lookup for a request with this key and these path segments.
func (p *Policy) ProbeURL(key onced.Key, segments []string) (*url.URL, error) {
	var missing error
	u, err := renderProbe(p.probe, func(name string) string {
		if !namesKey(name) {
			return p.pattern.value(name, segments)
		}
		value, err := p.keyValue(name, key)
		missing = cmp.Or(missing, err)
		return value
	})
	if missing != nil {
		return nil, missing
	}
	return u, err
}

// servicesOf returns identifiers for the service behind a route. New records contain the first one. Gateways look up
// only the operations of their own service, because another one would respond that the operation never happened.
//
// An upstream identifies a service only on one machine, because the same address can lead to a different service
// elsewhere, such as in a test environment. With lookup_headers, the operator confirms that all gateways with the same
// secret, account header, and match protect the same service. The second identifier is then for operations from before
// the option was set. The identifiers do not depend on the lookup, so that a corrected lookup also settles older
// operations.
func (s *Settings) servicesOf(secret []byte, p *Policy) []string {
	identify := func(upstream, machine string) string {
		mac := hmac.New(sha256.New, secret)
		mac.Write([]byte(stored.Sprintf("onced gateway service v1 %q %q %q %q", s.Account.Header, p.Match, upstream, machine)))
		return base64.RawURLEncoding.EncodeToString(mac.Sum(nil)[:12])
	}
	services := []string{identify(s.Upstream.String(), s.machine)}
	if s.ProbeHeaders != nil {
		services = slices.Insert(services, 0, identify("", ""))
	}
	return services
}

// HasLookup reports whether the route can look up a key or an order.
func (p *Policy) HasLookup() bool { return p.CanProbe() || p.HasPays() }

// PolicyOfRecord returns the route that can look up a record's key or order, or nil.
func (s *Settings) PolicyOfRecord(rec onced.Record) *Policy {
	for _, p := range s.Policies {
		if p.HasLookup() && slices.Contains(p.services, rec.Service) {
			return p
		}
	}
	return nil
}

// PolicyForLookup is like PolicyOfRecord, but only for a route that can look up the key.
func (s *Settings) PolicyForLookup(rec onced.Record) *Policy {
	if p := s.PolicyOfRecord(rec); p.CanProbe() {
		return p
	}
	return nil
}

// Hints returns suggestions for the configuration.
func (s *Settings) Hints() (hints []string) {
	if v := s.Account.tokens; v != nil && v.hint != "" {
		hints = append(hints, "jwt_secret_file: "+v.hint)
	}
	for i, p := range s.Policies {
		if p.Protected() && !p.CanProbe() && !p.HasPays() && p.OnLapse == onced.Hold {
			hints = append(hints, fmt.Sprintf("unknown outcomes of the route %q must be settled by hand; to let the gateway settle them, set lookup", p.Match))
		}
		if strings.Contains(p.probe, "{key}") && p.derivesForLookup() {
			hints = append(hints, fmt.Sprintf("in the lookup of the route %q, %s", p.Match, p.derivedKeyAdvice()))
		}
		if j := slices.IndexFunc(s.Policies[:i], p.sharesLookupWith); j >= 0 {
			hints = append(hints, fmt.Sprintf("for the route %q, %s", p.Match, sharedLookupAdvice(s.Policies[j])))
		}
		if p.Contract.Acknowledges && len(p.keySources) > 1 {
			hints = append(hints, fmt.Sprintf("the route %q uses only the first source in key_from that a delivery has; to combine them, write [[A, B]]", p.Match))
		}
		if p.pattern.isGet() {
			hints = append(hints, fmt.Sprintf("the route %q pays with GET, which proxies behind the gateway retry by default, so they can charge twice; "+
				"turn their retries off; see docs/gateway.md#proxies-behind-the-gateway", p.Match))
		}
		if later := p.ReplacedBy(); later != nil {
			hints = append(hints, fmt.Sprintf("the route %q has no effect, because %q protects the same requests; remove it", p.Match, later.Match))
		}
	}
	return hints
}

func (s *Settings) setProbeHeaders(c *checker, config Config) {
	var err error
	option, headers := "lookup_headers", config.ProbeHeaders
	if config.LookupHeadersFile != "" {
		option = "lookup_headers_file"
		if headers != nil {
			c.check(option, errors.New("lookup_headers is set too; set only one of them"))
		}
		headers, err = readHeaders(config.LookupHeadersFile)
		c.check(option, err)
	}
	s.ProbeHeaders, err = s.parseProbeHeaders(headers)
	c.check(option, err)
}

// parseProbeHeaders returns the lookup_headers option in canonical form, or nil if it is not set.
func (s *Settings) parseProbeHeaders(headers map[string]string) (http.Header, error) {
	if headers == nil {
		return nil, nil
	}
	h := http.Header{}
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		canonical := textproto.CanonicalMIMEHeaderKey(name)
		switch {
		case !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(headers[name]):
			return nil, elementErr(name, fmt.Errorf("invalid header %q", name))
		case canonical == onced.KeyHeader, canonical == s.Account.Header && !s.Account.FromCredentials(), upstream.IsHopByHop(canonical):
			return nil, elementErr(name, fmt.Errorf("the gateway sets %s itself: expected credentials, such as Authorization", canonical))
		}
		h[canonical] = []string{headers[name]}
	}
	return h, nil
}

// A service knows an operation either by the Idempotency-Key that it received, or by the parts of the request that the key
// comes from. A lookup that asks for the wrong one finds nothing, and the operation runs again. This file lets a lookup
// name the parts. Their values come from the key, because a lookup in the background has nothing else.

// In a compiled lookup, {@0} is the first part of the key, and {@key} is the Idempotency-Key that the service received.
const (
	partMark    = "@"
	receivedKey = partMark + "key"
)

var partVariable = regexp.MustCompile(`{((?:header|body|path|query|form):[^{}]*)}`)

// numberParts replaces the variables that name parts of the key, and {path:NAME} by {NAME}.
func (p *Policy) numberParts(text string) (numbered string, err error) {
	numbered = partVariable.ReplaceAllStringFunc(text, func(variable string) string {
		name := variable[1 : len(variable)-1]
		if err != nil || p.pattern.variable(name) >= 0 { // such as {path:int}
			return variable
		}
		var part fingerprint.Part
		switch part, err = fingerprint.ParsePart(name); {
		case err != nil:
			return variable
		case part.Kind == fingerprint.InPath:
			if _, err = p.pattern.resolve(part); err != nil {
				return variable
			}
			return "{" + part.Name + "}"
		case part.Kind == fingerprint.InHeader && part.Name == onced.KeyHeader:
			return "{" + receivedKey + "}"
		case len(p.keySources) != 1:
			err = fmt.Errorf("%s requires key_from with one source; with several, use {header:%s}", variable, onced.KeyHeader)
			return variable
		}
		i := slices.IndexFunc(p.keySources[0].parts, func(k keyPart) bool { return k.Part == part })
		if i < 0 {
			err = fmt.Errorf("%s is not in key_from: a lookup can contain only the parts of the key, and the variables of match", variable)
		}
		return numberedPart(i)
	})
	return numbered, err
}

func numberedPart(i int) string { return "{" + partMark + strconv.Itoa(i) + "}" }

// identifyOperation verifies that a parsed lookup names the whole key or all its parts. In the second case, it numbers
// the variables of the path that are parts, so that a decoy changes them.
func (p *Policy) identifyOperation(target string) (string, error) {
	switch {
	case strings.Contains(target, "{key}") && p.derivesForLookup() && p.strictLookups():
		return "", errors.New(p.derivedKeyAdvice())
	case strings.Contains(target, "{key}"), strings.Contains(target, "{"+receivedKey+"}"):
		return target, nil
	case len(p.keySources) != 1 || p.keySources[0].scope == "" && !strings.Contains(target, numberedPart(0)):
		return "", errors.New("it must contain {key}, which identifies the operation")
	}
	for i, part := range p.keySources[0].parts {
		target = probeVariable.ReplaceAllStringFunc(target, func(v string) string {
			if part.Kind == fingerprint.InPath && p.pattern.variable(v[1:len(v)-1]) == p.pattern.variable(part.Name) {
				return numberedPart(i)
			}
			return v
		})
		if !strings.Contains(target, numberedPart(i)) {
			return "", fmt.Errorf("it must contain {%s:%s}, which is part of the key; otherwise, it could find another operation", part.Kind, part.Name)
		}
	}
	return target, nil
}

// derivesForLookup reports whether {key} can be a derived key instead of a value that the client sent.
func (p *Policy) derivesForLookup() bool {
	return slices.ContainsFunc(p.keySources, func(s keySource) bool { return !s.plain() })
}

// strictLookups reports whether {key} must not be a derived key. It can be on the routes that earlier releases accepted.
func (p *Policy) strictLookups() bool {
	return p.Contract.PlainLookups || slices.ContainsFunc(p.keySources, func(s keySource) bool {
		return s.hasText() || p.KeyOptional() && s.has(fingerprint.InBody)
	})
}

func (p *Policy) derivedKeyAdvice() string {
	var parts []string
	for _, part := range p.keySources[0].parts {
		parts = append(parts, fmt.Sprintf("{%s:%s}", part.Kind, part.Name))
	}
	plain := "write " + strings.Join(parts, " and ")
	if len(p.keySources) > 1 {
		plain = "keep one source in key_from, and name its parts"
	}
	return fmt.Sprintf(`{key} is a derived key such as 7:"evt_1", and an operation that the lookup does not find runs again: `+
		"if your service looks for the plain ID, %s; if it stores the header %s, write {header:%[2]s}", plain, onced.KeyHeader)
}

// sharesLookupWith reports whether the lookup of p can find an operation of the other route, although the same key means
// another operation there.
func (p *Policy) sharesLookupWith(other *Policy) bool {
	return p.CanProbe() && p.probe == other.probe && (p.scopeRoute || other.scopeRoute)
}

func sharedLookupAdvice(other *Policy) string {
	return fmt.Sprintf("the route %q has the same lookup, but with scope: route, the same key is another operation there; "+
		"one could get the other's result and never run, so give each route its own lookup", other.Match)
}

// LooksUpParts reports whether the lookup names the parts of the key instead of the key.
func (p *Policy) LooksUpParts() bool {
	return p.CanProbe() && !strings.Contains(p.probe, "{key}") && !strings.Contains(p.probe, "{"+receivedKey+"}")
}

var errNoPlainKey = errors.New("the ID has spaces or special characters, or is too long, so its record does not contain it, and the lookup cannot ask for it")

// keyValue returns the value of {key} or of a numbered variable.
func (p *Policy) keyValue(name string, key onced.Key) (string, error) {
	switch {
	case name == "key" && stored.IsDerived(key) && slices.ContainsFunc(p.keySources, keySource.hasText):
		return "", errNoPlainKey
	case name == "key" || name == receivedKey:
		return string(key), nil
	}
	source := p.keySources[0]
	if source.scope == "" || source.plain() && !stored.IsDerived(key) {
		return string(key), nil
	}
	texts, ok := stored.DerivedTexts(key)
	if !ok || len(texts) != len(source.parts) {
		return "", errNoPlainKey
	}
	i, _ := strconv.Atoi(name[len(partMark):])
	text := texts[i]
	if source.parts[i].Kind == fingerprint.InBody && strings.HasPrefix(text, `"`) && json.Unmarshal([]byte(texts[i]), &text) != nil {
		return "", errNoPlainKey
	}
	return text, nil
}
