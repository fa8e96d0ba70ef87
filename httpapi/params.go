package httpapi

import (
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/usertext"
	"github.com/onced/onced/internal/wire"
)

// params contains the query parameters of a call. If a parameter is missing, its method returns the default.
type params map[string]string

// parseParams returns an error if a parameter is not allowed or repeated.
func parseParams(query string, allowed []string) (params, error) {
	if query == "" {
		return nil, nil
	}
	values, err := url.ParseQuery(query)
	if err != nil {
		return nil, onced.Problemf(onced.CodeInvalidRequest, "the query %.100q is invalid: %v", query, err)
	}
	p := make(params, len(values))
	for name, list := range values {
		if !slices.Contains(allowed, name) {
			expected := "none"
			if len(allowed) > 0 {
				expected = strings.Join(allowed, ", ")
			}
			return nil, onced.Problemf(onced.CodeInvalidRequest, "the query parameter %.60q is unknown; allowed: %s", name, expected)
		}
		if len(list) > 1 {
			return nil, onced.Problemf(onced.CodeInvalidRequest, "the query parameter %q is repeated", name)
		}
		p[name] = list[0]
	}
	return p, nil
}

func (p params) boolean(name string) (bool, error) {
	switch text, ok := p[name]; {
	case !ok || text == "false":
		return false, nil
	case text == "true":
		return true, nil
	default:
		return false, onced.Problemf(onced.CodeInvalidRequest, "%s is %.40q; expected true or false", name, text)
	}
}

func (p params) forceAndReason() (force bool, reason string, err error) {
	if len(p["reason"]) > onced.MaxReason {
		return false, "", onced.Problemf(onced.CodeInvalidRequest, "reason is %d bytes long; the maximum is %d", len(p["reason"]), onced.MaxReason)
	}
	force, err = p.boolean("force")
	return force, p["reason"], err
}

func (p params) wait() (time.Duration, error) {
	text, ok := p["wait"]
	if !ok {
		return 0, nil
	}
	d, err := usertext.ParseDuration(text)
	if err != nil || d < 0 || d > onced.MaxWait {
		return 0, onced.Problemf(onced.CodeInvalidRequest, `wait is %.40q; expected a duration up to %s, such as "10s"`, text, wire.FormatDuration(onced.MaxWait))
	}
	return d, nil
}

func (p params) limit() (int, error) {
	text, ok := p["limit"]
	if !ok {
		return onced.DefaultListLimit, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > onced.MaxListLimit {
		return 0, onced.Problemf(onced.CodeInvalidRequest, "limit is %.40q; expected an integer from 1 to %d", text, onced.MaxListLimit)
	}
	return n, nil
}

// state returns the state to list, or StateAbsent for all states.
func (p params) state() (onced.State, error) {
	text, ok := p["state"]
	if !ok {
		return onced.StateAbsent, nil
	}
	state, err := onced.ParseState(strings.ToLower(text))
	if err == nil && state == onced.StateAbsent {
		err = onced.Problemf(onced.CodeInvalidRequest, "absent records cannot be listed")
	}
	return state, err
}

var validDigest = regexp.MustCompile(`^[0-9a-f]{16}$`)

func (p params) digest() (string, error) {
	digest, ok := p["digest"]
	if ok && !validDigest.MatchString(digest) {
		return "", onced.Problemf(onced.CodeInvalidRequest, "digest is %.40q; expected the key_digest of a log line: 16 digits from 0-9 a-f", digest)
	}
	return digest, nil
}

func (p params) prefix() (string, error) {
	prefix := p["prefix"]
	if prefix == "" {
		return "", nil
	}
	if _, err := onced.KeyFromPath(prefix); err != nil {
		return "", onced.Problemf(onced.CodeInvalidRequest, "prefix is invalid: %s", onced.AsProblem(err).Detail)
	}
	return prefix, nil
}
