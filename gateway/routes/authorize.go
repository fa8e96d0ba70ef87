package routes

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/gateway/internal/authorize"
	"github.com/onced/onced/internal/stored"
)

const (
	authorizeOff = "off"
	// An account option that starts with accountPrefix reads the account from the authorize endpoint's response.
	accountPrefix = "authorize:"

	defaultAuthorizeCache   = 5 * time.Second
	maxAuthorizeCache       = 5 * time.Minute
	defaultAuthorizeTimeout = 5 * time.Second
	maxAuthorizeTimeout     = time.Minute
)

// Authorization contains the settings that all authorize options share.
type Authorization struct {
	Endpoints []authorize.Endpoint // of all protected routes, each once
	Cache     time.Duration
	Timeout   time.Duration

	fallback authorize.Endpoint // for routes without the option
}

// setAuthorization compiles the options of the gateway. The upstream and the account must be set.
func (s *Settings) setAuthorization(c *checker, config Config) {
	a := &s.Authorization
	a.Cache = c.duration("authorize_cache", config.AuthorizeCache, defaultAuthorizeCache, 0, maxAuthorizeCache)
	a.Timeout = c.duration("authorize_timeout", config.AuthorizeTimeout, defaultAuthorizeTimeout, time.Millisecond, maxAuthorizeTimeout)
	var err error
	a.fallback, err = s.parseAuthorize(config.Authorize)
	c.check("authorize", err)
	s.Account.endpoint = a.fallback
	if config.Authorize != "" && config.Authorize != authorizeOff || slices.ContainsFunc(config.Routes, func(r Route) bool { return r.Authorize != "" }) {
		return
	}
	unused := errors.New("the option requires authorize, such as authorize: GET /whoami")
	for option, set := range map[string]bool{"authorize_cache": config.AuthorizeCache != "", "authorize_timeout": config.AuthorizeTimeout != ""} {
		if set {
			c.check(option, unused)
		}
	}
	if s.Account.FromService() {
		c.check("account", unused)
	}
}

func (s *Settings) parseAuthorize(text string) (authorize.Endpoint, error) {
	if text == "" || text == authorizeOff {
		return authorize.Endpoint{}, nil
	}
	e, err := authorize.ParseEndpoint(text)
	switch {
	case !e.IsGRPC():
	case s.Upstream != nil && s.Upstream.Scheme == "http":
		err = errors.New("gRPC requires an upstream with h2c:// or https://")
	case s.Account.Source.InBody():
		err = errors.New("a gRPC method can name the account only in its metadata: expected account: authorize:header:NAME")
	}
	return e, err
}

// setAuthorize compiles the option of the next route.
func (s *Settings) setAuthorize(p *Policy, text string) (err error) {
	if !p.Protected() {
		return nil
	}
	if p.Authorize = s.Authorization.fallback; text != "" {
		if p.Authorize, err = s.parseAuthorize(text); err != nil {
			return err
		}
	}
	if a := &s.Account; a.FromService() {
		if a.endpoint.IsZero() {
			a.endpoint = p.Authorize
		}
		switch {
		case p.Authorize.IsZero():
			return errors.New("required, because the option account reads its response; set it for the route or for the gateway")
		case p.Authorize != a.endpoint: // Two endpoints could give different callers the same name.
			return fmt.Errorf("the option account reads the response of %s, so all protected routes must ask it: got %s", a.endpoint, p.Authorize)
		}
	}
	for i, earlier := range s.Policies {
		if earlier.Authorize.IsZero() != p.Authorize.IsZero() && p.sharesGuardWith(earlier) {
			return fmt.Errorf("routes[%d] (%s) has the same guard, whose refusals would tell a revoked caller about the other route: "+
				"expected authorize in both routes or in neither", i, earlier.Match)
		}
	}
	if !p.Authorize.IsZero() && !slices.Contains(s.Authorization.Endpoints, p.Authorize) {
		s.Authorization.Endpoints = append(s.Authorization.Endpoints, p.Authorize)
	}
	return nil
}

func (p *Policy) sharesGuardWith(other *Policy) bool {
	return slices.ContainsFunc(p.guards, func(g guardOption) bool {
		return slices.ContainsFunc(other.guards, func(o guardOption) bool { return g.Name == o.Name })
	})
}

// commonAuthorize returns the endpoint that all protected routes ask, or none if they differ.
func (s *Settings) commonAuthorize() authorize.Endpoint {
	switch a := s.Authorization; {
	case s.Account.FromService():
		return s.Account.endpoint
	case len(a.Endpoints) == 0 && !slices.ContainsFunc(s.Policies, (*Policy).Protected):
		return a.fallback
	case len(a.Endpoints) == 1 && !slices.ContainsFunc(s.Policies, func(p *Policy) bool { return p.Protected() && p.Authorize.IsZero() }):
		return a.Endpoints[0]
	}
	return authorize.Endpoint{}
}

// AuthorizeDiffers reports whether some protected routes ask another endpoint than others, or none.
func (s *Settings) AuthorizeDiffers() bool {
	return len(s.Authorization.Endpoints) > 0 && s.commonAuthorize().IsZero()
}

// AuthorizeOf returns the endpoint of the protected route with this match. It returns false if there is no such route.
func (s *Settings) AuthorizeOf(match string) (authorize.Endpoint, bool) {
	i := slices.IndexFunc(s.Policies, func(p *Policy) bool { return p.Protected() && p.Match == match })
	if i < 0 {
		return authorize.Endpoint{}, false
	}
	return s.Policies[i].Authorize, true
}

// AuthorizeDigest identifies a route, the endpoint that it asks, and the source of its accounts.
func (s *Settings) AuthorizeDigest(p *Policy) string {
	return shortDigest(nil, stored.Sprintf("%q %q %q", p.pattern.name(), p.Authorize, s.Account.describe()))
}

// FromService reports whether the response of the authorize endpoint names the account.
func (a Account) FromService() bool { return a.Source != nil }

// parseServiceAccount parses an account option that begins with accountPrefix.
func parseServiceAccount(text string) (Account, error) {
	source, err := authorize.ParseSource(strings.TrimPrefix(text, accountPrefix))
	if err != nil {
		return Account{}, fmt.Errorf("invalid value %q: %w", text, err)
	}
	return Account{Header: "Authorization", Source: source}, nil
}

// describeService is describe for an account from the service. It includes the endpoint, because another one can give the
// same caller another name.
func (a Account) describeService() string {
	return limit(accountPrefix + (&url.URL{Path: a.Source.String()}).EscapedPath() + " of " + a.endpoint.String())
}
