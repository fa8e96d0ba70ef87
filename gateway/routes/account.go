package routes

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/textproto"
	"regexp"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/authorize"
	"github.com/onced/onced/gateway/upstream"
)

// Account determines the tenant of a request (docs/authorize.md).
type Account struct {
	Header string         // the canonical name of the header that identifies the account; "" means account: single
	cookie string         // if not "", only the cookie with this name counts
	key    []byte         // if not nil, the tenant is a hash of the header's or the cookie's value with this key
	tokens *tokenVerifier // if not nil, the header contains a token that identifies the account

	// Source is where the response of endpoint names the account. If it is not nil, the credentials can be in any header,
	// and Header is only the usual one.
	Source   *authorize.Source
	endpoint authorize.Endpoint
}

// singleTenant is the tenant of all requests with account: single.
const singleTenant = "default"

// Single reports whether all requests have the same tenant.
func (a Account) Single() bool { return a.Header == "" }

// FromCredentials reports whether the client's credentials determine the tenant. The gateway cannot restore them from
// the tenant.
func (a Account) FromCredentials() bool { return a.key != nil || a.tokens != nil || a.FromService() }

// FromToken reports whether a claim of the client's bearer token determines the tenant.
func (a Account) FromToken() bool { return a.tokens != nil }

func parseAccount(text string, tokens *tokenVerifier, secret []byte) (Account, error) {
	const expected = "expected header:NAME, jwt:CLAIM, cookie:NAME, authorization, authorize:header:NAME, authorize:body:POINTER, or single"
	name, isHeader := strings.CutPrefix(text, "header:")
	cookie, isCookie := strings.CutPrefix(text, "cookie:")
	switch {
	case text == "":
		return Account{}, errors.New("required: " + expected)
	case text == "single":
		return Account{}, nil
	case tokens != nil && tokens.claim != "":
		return Account{Header: "Authorization", tokens: tokens}, nil
	case strings.HasPrefix(text+":", accountPrefix):
		return parseServiceAccount(text)
	case text == "authorization":
		return Account{Header: "Authorization", key: keyedHash(secret, "onced gateway account v1")}, nil
	case isCookie:
		return Account{Header: "Cookie", cookie: cookie, key: keyedHash(secret, "onced gateway cookie v1 "+cookie)}, checkCookieName(cookie)
	case !isHeader || !httpguts.ValidHeaderFieldName(name):
		return Account{}, fmt.Errorf("invalid value %q: %s", text, expected)
	}
	name = textproto.CanonicalMIMEHeaderKey(name)
	if name == "Authorization" || name == onced.KeyHeader || upstream.IsHopByHop(name) {
		return Account{}, fmt.Errorf("%s cannot identify an account: expected the header that your authentication layer sets, account: jwt:CLAIM, or account: authorization", name)
	}
	return Account{Header: name}, nil
}

// SetTenant adds the header that identifies a tenant. It returns false if the header is not known.
func (a Account) SetTenant(h http.Header, tenant string) bool {
	if !a.Single() && !a.FromCredentials() {
		h[a.Header] = []string{tenant}
	}
	return !a.FromCredentials()
}

// Caller is the sender of a request.
type Caller struct {
	Tenant string
	Issuer string // if a token determines the tenant: the first in jwt_issuer, or else the token's
	Name   string // the value of the claim, or the account that the service has named; otherwise ""
}

// Caller is like Tenant, but also returns what the tenant is derived from.
func (a Account) Caller(h http.Header) (Caller, error) {
	if a.FromService() {
		return Caller{}, errors.New("only the service knows the account of a request")
	}
	if a.tokens == nil {
		tenant, err := a.tenantWithoutToken(h)
		return Caller{Tenant: tenant}, err
	}
	value, err := a.headerValue(h)
	if err != nil {
		return Caller{}, err
	}
	return a.tokens.account(value)
}

// Tenant returns the tenant of a request. It returns an unauthenticated problem unless the header or the cookie
// has exactly one valid value. If jwt_keys is a URL, it can wait for the keys, and return an unavailable problem.
func (a Account) Tenant(h http.Header) (string, error) {
	c, err := a.Caller(h)
	return c.Tenant, err
}

func (a Account) headerValue(h http.Header) (string, error) {
	lines := h[a.Header]
	if len(lines) != 1 || strings.Trim(lines[0], " \t") == "" {
		return "", onced.Problemf(onced.CodeUnauthenticated, "this operation requires exactly one %s header, which identifies the account", a.Header)
	}
	return strings.Trim(lines[0], " \t"), nil
}

func (a Account) tenantWithoutToken(h http.Header) (string, error) {
	if a.Single() {
		return singleTenant, nil
	}
	if a.FromCookie() {
		value, err := a.cookieValue(h[a.Header])
		if err != nil {
			return "", err
		}
		return a.hashedTenant(value), nil
	}
	value, err := a.headerValue(h)
	if err != nil {
		return "", err
	}
	if a.key != nil {
		if scheme, credentials, ok := strings.Cut(value, " "); ok { // schemes are case-insensitive (RFC 9110 §11.1)
			value = strings.ToLower(scheme) + " " + strings.TrimLeft(credentials, " ")
		}
		return a.hashedTenant(value), nil
	}
	if onced.CheckTenant(value) != nil {
		return "", onced.Problemf(onced.CodeUnauthenticated, "the %s header is not a valid account name: expected 1 to %d characters from A-Z a-z 0-9 . _ : @ -", a.Header, onced.MaxTenantBytes)
	}
	return value, nil
}

// hashedTenant returns a tenant that does not reveal the credentials.
func (a Account) hashedTenant(credentials string) string {
	return "a_" + base64.RawURLEncoding.EncodeToString(keyedHash(a.key, credentials)[:16])
}

func keyedHash(key []byte, text string) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
}

// This part reads the cookie of account: cookie:NAME. It does not use the parser of net/http, which drops values that
// browsers send and frameworks accept, such as those with JSON or UTF-8. Errors never contain a value.

// maxCookieName keeps the account option short enough for the cluster to store it as text.
const maxCookieName = 256

func checkCookieName(name string) error {
	if len(name) > maxCookieName || !httpguts.ValidHeaderFieldName(name) { // both are tokens (RFC 6265 §4.1.1)
		return fmt.Errorf("invalid cookie name %.80q: expected the name of the login cookie without its value, such as cookie:sessionid", name)
	}
	return nil
}

// chunkCount matches the value that ASP.NET Core gives a cookie that it has split into several.
var chunkCount = regexp.MustCompile(`^chunks[-:][0-9]+$`)

// cookieValue returns the value of the account's cookie in the Cookie lines of a request.
func (a Account) cookieValue(lines []string) (string, error) {
	refuse := func(reason string) (string, error) {
		return "", onced.Problemf(onced.CodeUnauthenticated, "the cookie %s, which identifies the account, %s", a.cookie, reason)
	}
	value, found := "", false
	for _, line := range lines {
		for pair := range strings.SplitSeq(line, ";") {
			if next, ok := a.valueInPair(pair); ok {
				if found && next != value { // Frameworks disagree about which one counts.
					return refuse("was sent with different values: delete the cookies of this site, and sign in again")
				}
				value, found = next, true
			}
		}
	}
	switch {
	case value == "":
		return refuse("is missing or empty: sign in first")
	case value[0] == '"': // The service may read on after a semicolon, where the values of two accounts differ.
		return refuse("has an unclosed quote, or a semicolon between its quotes")
	case chunkCount.MatchString(value):
		return refuse("only counts the parts of a larger cookie, so other accounts have the same value: set account to another cookie")
	}
	return value, nil
}

// valueInPair returns the value of NAME=VALUE without its quotes. It returns false unless the name is that of the account's
// cookie.
func (a Account) valueInPair(pair string) (string, bool) {
	name, value, ok := strings.Cut(pair, "=")
	if !ok || strings.Trim(name, " \t") != a.cookie {
		return "", false
	}
	value = strings.Trim(value, " \t")
	if len(value) > 1 && value[0] == '"' && value[len(value)-1] == '"' {
		value = value[1 : len(value)-1]
	}
	return value, true
}

// FromCookie reports whether a cookie determines the tenant.
func (a Account) FromCookie() bool { return a.cookie != "" }

// ReplacesCookie reports whether a response gives the account's cookie another value than it has in the request. The
// client's next request then has another tenant.
func (a Account) ReplacesCookie(request, response http.Header) bool {
	if !a.FromCookie() {
		return false
	}
	old, _ := a.cookieValue(request["Cookie"]) // Without a valid cookie, every value is new.
	for _, line := range response["Set-Cookie"] {
		pair, _, _ := strings.Cut(line, ";")
		if value, ok := a.valueInPair(pair); ok && value != old {
			return true
		}
	}
	return false
}

// SetsAccount reports whether a header line of a response sets the account's cookie, which must never be stored.
func (p *Policy) SetsAccount(name, line string) bool {
	if name != "Set-Cookie" || !p.account.FromCookie() {
		return false
	}
	pair, _, _ := strings.Cut(line, ";")
	_, ok := p.account.valueInPair(pair)
	return ok
}
