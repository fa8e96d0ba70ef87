package routes

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/onced/onced"
)

// This file reads the cookie of account: cookie:NAME. It does not use the parser of net/http, which drops values that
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
