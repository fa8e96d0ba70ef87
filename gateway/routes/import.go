package routes

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/stored"
)

// This part determines where the gateway will look for a key that another system has stored. If that is not certain,
// the result is an error, because a retry that does not find its key runs again.

// TenantOf returns the tenant of the requests of an account. name is the value of the account's header, cookie, or claim,
// or what the service names.
func (a Account) TenantOf(name string) (string, error) {
	switch {
	case a.FromService():
		return onced.TenantOf(name), nil
	case a.tokens != nil && a.tokens.expected.Issuer == "":
		return "", errors.New("the tenant depends on the issuer of the tokens: set jwt_issuer in the gateway's configuration")
	case a.tokens != nil:
		return a.tokens.caller(a.tokens.expected.Issuer, name).Tenant, nil
	case a.FromCookie() && (strings.HasPrefix(name, a.cookie+"=") || strings.Contains(name, ";")):
		return "", fmt.Errorf("with account: cookie:%s, the account must be the value of that cookie, without its name or other cookies", a.cookie)
	case a.FromCookie():
		name = a.cookie + "=" + name
	case a.key != nil && !strings.Contains(name, " "):
		return "", errors.New("with account: authorization, the account must be the whole value of the header, such as Bearer TOKEN")
	}
	return a.Tenant(http.Header{a.Header: {name}})
}

// ErrNoRequest means that the scope of a key depends on the method and the path of its request.
var ErrNoRequest = errors.New("the gateway needs the method and the path of the request to find the key")

// ErrUnprotected means that the gateway forwards a request without looking for its key.
var ErrUnprotected = errors.New("no route of the gateway protects the request")

// Location is where the gateway looks for a key.
type Location struct {
	Scope    string
	Key      onced.Key
	Policies []*Policy // of the routes that can receive the retry
}

// Locate returns the location for a request whose key source contains value. method and path can be empty if
// the scope and the key do not depend on them.
func (s *Settings) Locate(method, path, value string) (Location, error) {
	method = strings.ToUpper(method)
	path, _, _ = strings.Cut(path, "?") // A query can contain secrets.
	if method == "" || path == "" {
		return s.locateInAny(method, path, value)
	}
	u, err := url.ParseRequestURI(path)
	if err != nil {
		return Location{}, fmt.Errorf("%.80q is not the path of a request", path)
	}
	m, err := s.MatchRetry(&http.Request{Method: method, URL: u})
	switch {
	case err != nil:
		return Location{}, err
	case !m.Policy.Protected():
		return Location{}, fmt.Errorf("%w %.100q", ErrUnprotected, method+" "+u.EscapedPath())
	case m.Policy.derivesKeys():
		key, err := m.Policy.keyOfField(value)
		return Location{m.scope(m.Policy.keySources[0].scope), key, []*Policy{m.Policy}}, err
	}
	key, err := m.Policy.keyOfHeader(value)
	return Location{m.scope(""), key, []*Policy{m.Policy}}, err
}

// locateInAny returns the location for a request whose method or path is not known. At least one route must accept it.
func (s *Settings) locateInAny(method, path, value string) (l Location, err error) {
	err = fmt.Errorf("%w %.100q", ErrUnprotected, strings.TrimSpace(method+" "+path))
	for _, p := range s.Policies {
		switch {
		case !p.Protected(), method != "" && !slices.Contains(p.pattern.methods, method), path != "" && !p.pattern.match(Segments(path)):
			continue
		case p.scopeRoute || p.derivesKeys():
			return Location{}, ErrNoRequest
		}
		var key onced.Key
		if key, err = p.keyOfHeader(value); err == nil {
			l.Key, l.Policies = key, append(l.Policies, p)
		}
	}
	if l.Policies != nil {
		return l, nil
	}
	return l, err
}

// keyOfHeader returns the key for the stored value of a header, if the route accepts it with or without quotes. The
// application may have removed them.
func (p *Policy) keyOfHeader(value string) (onced.Key, error) {
	key, err := onced.StoredKey(value)
	if err != nil {
		return "", err
	}
	name := p.keySources[0].parts[0].Name
	if _, err := p.headerKey(name, http.Header{name: {strconv.Quote(string(key))}}); err != nil {
		return "", fmt.Errorf("the route %q would refuse the retry: %s", p.Match, onced.AsProblem(err).Detail)
	}
	return key, nil
}

// derivesKeys reports whether a key can come from anything other than a single header.
func (p *Policy) derivesKeys() bool {
	return slices.ContainsFunc(p.keySources, func(s keySource) bool { return s.scope != "" })
}

// keyOfField returns the key of a request whose field, parameter, or path variable is the given string.
func (p *Policy) keyOfField(value string) (onced.Key, error) {
	const advice = "derive the key yourself, and use onced import jsonl"
	if err := admin.CheckStoredText("key", value); err != nil {
		return "", err
	}
	switch {
	case len(p.keySources) > 1 || len(p.keySources[0].parts) > 1:
		return "", fmt.Errorf("the route %q takes its keys from several places: %s", p.Match, advice)
	case p.keySources[0].plain() && (value == "" || len(value) > maxKeyPart || stored.IsPlaceholder(value)):
		return "", fmt.Errorf("the route %q would refuse the retry: the key is empty, a placeholder, or longer than %d bytes", p.Match, maxKeyPart)
	case p.keySources[0].plain():
		return stored.PlainID(value), p.checkKeyPattern(value)
	case json.Valid([]byte(value)):
		return "", fmt.Errorf("the key of the route %q depends on whether the field is a JSON string, which is not known: %s", p.Match, advice)
	}
	body, _ := json.Marshal(map[string]string{"key": value}) // never fails for strings
	fields, err := fingerprint.ParseFields([]string{"/key"})
	if err != nil {
		return "", err
	}
	literals, _ := fields.Literals(body) // The body is valid.
	if reason := notKeys[literals[0]]; reason != "" {
		return "", fmt.Errorf("the key is %s", reason)
	}
	return stored.DerivedKey(literals[0]), nil
}

// This part finds the labels of a request of which another system has stored only a part.

// storedLabels returns the labels of the route, followed by the parts of its order under their names in a record.
func (p *Policy) storedLabels() []label {
	all := slices.Clone(p.labels)
	for i, part := range p.pays.order {
		if own := p.label(part.name); len(p.pays.order) > 1 {
			part.name += "." + strconv.Itoa(i+1)
		} else if own != nil && own.Part != part.Part {
			part.name = "pays." + part.name
		}
		part.guarded = true
		all = append(all, part)
	}
	return all
}

// LabelNames returns the names for which StoredSubject can ask. A name can occur twice.
func (p *Policy) LabelNames() (names []string) {
	for _, l := range p.storedLabels() {
		names = append(names, l.name)
	}
	return names
}

// BlocksAfterSuccess reports whether a completed operation of a route blocks new keys. With only one_at_a_time, it does so if
// another route has a once_per of that name.
func (s *Settings) BlocksAfterSuccess(p *Policy) bool {
	return p.HasPays() || p.HasOncePer() || slices.ContainsFunc(s.Policies, func(other *Policy) bool {
		return other.HasOncePer() && other.oncePer.Name == p.oneAtATime.Name
	})
}

// StoredSubject returns the labels and the guards that the gateway would have recorded for a request, or nil. target is its path
// with any query, and header has the headers that are known. Both can be empty. stored returns the value that was stored for a
// label, or "".
//
// If a guard lacks a value, the subject is nil, and missing names its labels. A later import can add labels only to a record
// that has none.
func (p *Policy) StoredSubject(target string, header http.Header, stored func(label string) string) (s *onced.Subject, missing []string, err error) {
	labels := p.storedLabels()
	if len(labels) == 0 {
		return nil, nil, nil
	}
	m := Match{Policy: p}
	if u, err := url.ParseRequestURI(target); err == nil && p.pattern.match(Segments(u.EscapedPath())) {
		m.path, m.query, m.Segments = u.EscapedPath(), u.RawQuery, Segments(u.EscapedPath())
	}
	values := map[fingerprint.Part]string{} // Labels with the same source have the same value.
	for _, l := range labels {
		if l.Kind == fingerprint.InHeader || l.Kind != fingerprint.InBody && m.path != "" {
			value, _ := m.labelValue(l, fingerprint.Request{Header: header}) // Without a clear value, the stored one counts.
			values[l.Part] = cmp.Or(values[l.Part], value)
		}
		text := stored(l.name)
		if text == "" {
			continue
		}
		value, err := l.valueIn(sighting{values: []string{text}})
		switch known := values[l.Part]; {
		case err != nil: // The gateway would not use it either.
		case known == "":
			values[l.Part] = value
		case onced.LabelValue(known) != onced.LabelValue(value):
			return nil, nil, fmt.Errorf("the label %s is %.40q, but the request's %s is %.40q", l.name, value, l.Describe(), known)
		}
	}
	var lacking []fingerprint.Part
	for _, l := range labels {
		if l.guarded && values[l.Part] == "" && !slices.Contains(lacking, l.Part) {
			lacking, missing = append(lacking, l.Part), append(missing, l.name)
		}
	}
	if missing != nil {
		return nil, missing, nil
	}
	return p.subjectWith(values), nil, nil
}

// subjectWith returns the subject of a reserve whose request has these values, or nil if it has no labels.
func (p *Policy) subjectWith(values map[fingerprint.Part]string) *onced.Subject {
	r := onced.ReserveRequest{Subject: &onced.Subject{Labels: map[string]string{}, OncePer: p.oncePer, OneAtATime: p.oneAtATime}}
	for _, l := range p.labels {
		if value := values[l.Part]; value != "" {
			r.Subject.Labels[l.name] = value
		}
	}
	if p.HasPays() {
		r.Pays = &onced.Payment{Name: p.pays.guard.Name, Proof: p.pays.guard.Proof}
		for _, l := range p.pays.order {
			r.Pays.Order = append(r.Pays.Order, values[l.Part])
		}
	}
	if s := r.WithDefaults().Subject; len(s.Labels) > 0 {
		return s
	}
	return nil
}
