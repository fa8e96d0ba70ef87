package reports

import (
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// This file makes the names of routes and requests for a Report. Gateways and middleware share it, so that
// the cluster can add up their counts.

// ShortenName cuts a name to the limit of a report.
func ShortenName(name string) string {
	const mark = "…"
	if len(name) <= MaxReportNameBytes {
		return name
	}
	return strings.ToValidUTF8(name[:MaxReportNameBytes-len(mark)], "") + mark
}

const (
	maxUnmatched = 50 // kinds of requests
	maxSiblings  = 8  // different segments after the same prefix; more are probably names, such as those of customers
	maxDepth     = 12 // segments
	// unmatchedMemory is how long the kinds are remembered. Afterward, new ones have room again, and each is logged again.
	unmatchedMemory = 24 * time.Hour
	anyID           = "{id}"
)

// word matches a segment that is probably not an ID, such as "payment_intents", "v1", "oauth2", or "jobs:cancel".
var word = regexp.MustCompile(`^(?:|v\d[a-z\d.]{0,8}|[a-z]{2,12}\d|[A-Za-z$._:-]{1,32})$`)

// IsWord reports whether a segment of a path is probably not an ID.
func IsWord(segment string) bool { return word.MatchString(segment) }

// RequestNames groups requests by their path without IDs, so that one missing route results in few names. The zero
// value is ready to use, and is safe for concurrent use.
type RequestNames struct {
	mu       sync.Mutex
	since    time.Time
	names    map[string]bool
	children map[string][]string // the segments that follow a prefix in names
}

// Name returns the name of a request, such as "POST /orders/{id}/pay", and whether it is new.
func (u *RequestNames) Name(method, path string) (name string, first bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if time.Since(u.since) >= unmatchedMemory {
		u.since, u.names, u.children = time.Now(), map[string]bool{}, map[string][]string{}
	}
	segments := strings.SplitN(strings.TrimPrefix(path, "/"), "/", maxDepth+1)
	if len(segments) > maxDepth {
		segments[maxDepth] = "*"
	}
	name = method[:min(len(method), 20)] + " "
	for i, segment := range segments {
		if i < maxDepth {
			segment = u.generalize(name, segment)
		}
		name += "/" + segment
	}
	if name = ShortenName(name); !u.names[name] && len(u.names) >= maxUnmatched {
		name = Other
	}
	first, u.names[name] = !u.names[name], true
	return name, first
}

// generalize returns the segment after a prefix, or anyID in its place.
func (u *RequestNames) generalize(prefix, segment string) string {
	known := u.children[prefix]
	switch _, verb, hasVerb := strings.Cut(segment, ":"); {
	case slices.Contains(known, segment):
		return segment
	case len(known) == maxSiblings:
		return anyID
	case word.MatchString(segment):
	case hasVerb && word.MatchString(verb):
		if segment = anyID + ":" + verb; slices.Contains(known, segment) {
			return segment
		}
	default:
		return anyID
	}
	if len(u.names) < maxUnmatched && len(prefix) < MaxReportNameBytes && len(u.children) < maxUnmatched*maxDepth {
		u.children[prefix] = append(known, strings.Clone(segment))
	}
	return segment
}
