package admin

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// This file describes a record that stays unknown, so that the status, the commands, and notifications agree.

// UnknownSince returns when the incident of a record began. Retries and resumes that fail again do not postpone it.
func UnknownSince(r onced.Record) onced.Instant {
	first := slices.IndexFunc(r.Attempts, func(a onced.Attempt) bool { return a.Outcome == onced.AttemptUnknown })
	switch {
	case r.Operation != nil && r.Attempt > 1 && (first < 0 || first == len(r.Attempts)-1): // Attempts without a step are not kept.
		return r.CreatedAt
	case (r.Unfinished || r.Operation != nil) && first >= 0:
		return r.Attempts[first].UnknownAt
	}
	return r.UnknownSince()
}

// UnknownAdvice says how an interrupted named operation goes on, and what to do. It has nothing that an erasure must remove.
func UnknownAdvice(stopped onced.StopReason) string {
	if stopped == "" {
		return "the operation is being resumed; if it keeps failing, the log of its service says why"
	}
	return "the operation waits for a person, because " + stopped.Explanation() + ": " + cmp.Or(Remedies[stopped], "remove the cause, and resume it")
}

// Remedies says what an operator should do about each stop, as a clause.
var Remedies = map[onced.StopReason]string{
	onced.StoppedByStep:    "find out whether the step happened, and settle it",
	onced.StoppedByCode:    "deploy a function that can continue, and resume it; if the result of a step was not kept, supply it with onced keys resolve --step",
	onced.StoppedUnclaimed: "start a process that registers its name, with the same scope and a token of the same tenant",
	onced.StoppedByCrashes: "fix what ends the process, and resume it",
	onced.StoppedByAge:     "fix the error in the log of its service, and resume it",
	onced.StoppedByGap:     "check that its remaining steps should still run, and resume it; if it was canceled or undone, settle it as completed instead",
	onced.StoppedByErasure: "finish or undo it by hand, and settle it as completed",
}

// Disagreement returns the likeliest cause and its cure if a stored success blocks an order although its lookup has given this
// answer. It returns "" for an answer that does not contradict a success. The console shows only 200 characters of it.
func Disagreement(answer onced.OrderStatus) string {
	switch answer {
	case onced.OrderUnpaid:
		return "a decline was probably sent as a success: send a 4xx or Onced-Outcome: declined, or use the declined option of once; " +
			"if the service cannot be changed, use a lookup with proof that says failed"
	case onced.OrderFailed:
		return "failed overrides a success only if both requests have proof"
	}
	return ""
}

// UnconfirmedAdvice says what to do about one of admin.UnconfirmedOrders.
const UnconfirmedAdvice = "the order is paid, but the rest of its handler may not have run: check the order in your service, " +
	"complete or refund it there, and run onced keys check; do not delete the key or allow another payment"

const (
	pause     = 10 * time.Minute // without a key, after which a new group begins
	maxGroups = 20               // apart from the one for the remaining keys
	maxKinds  = 10_000           // limits the memory if each key has its own reason
)

// address matches the parts of an error that differ between the connections to one service.
var address = regexp.MustCompile(`\d+(\.\d+){3}(:\d+)?` + // IPv4
	`|\[[\w:.%]+\]:\d+|[\da-f:]*::[\da-f:.]*\d[\da-f]*|([\da-f]+:){7}[\da-f:]+` + // IPv6
	`|(localhost|[\w.-]+[.-][\w-]+):\d+|[\w-]+:\d{4,5}\b` + // a host with its port, but not "status:502"
	`|\bport=\d+|\b0x[\da-f]{9,}`) // Python also prints the memory address of a connection.

// withoutAddresses replaces the addresses in a reason. The pattern is slow, so it gets only the words that have a digit.
func withoutAddresses(reason string) string {
	words := strings.Split(reason, " ")
	previous := ""
	for i, word := range words {
		switch {
		case !strings.ContainsFunc(word, unicode.IsDigit):
		case previous == "port", previous == "ID": // as in the "stream ID 7" of HTTP/2
			words[i] = "*"
		default:
			words[i] = address.ReplaceAllString(word, "*")
		}
		previous = word
	}
	return strings.Join(words, " ")
}

// MayBeOlder reports whether an operation can be older than its record, as after an import or a gap.
func MayBeOlder(r onced.Record) bool {
	return r.Imported || r.GapQuietAt != 0 || r.UnknownReason == stored.LostStep
}

// HasLookup reports whether a client of the cluster looks a record up in the background.
func HasLookup(r onced.Record) bool { return r.Lookup != nil && r.Lookup.Name != "" }

// kind is what the keys of a group have in common. Nodes and commands of different releases must agree on its digest.
type kind struct {
	route, reason string
	routeDigest   string // tells services apart; in a private one, it has that prefix even without a route
	lookup        bool
	unfinished    bool
}

func kindOf(r onced.Record) kind {
	reason := withoutAddresses(r.UnknownReason)
	if r.Step != nil {
		reason = fmt.Sprintf("step %q: %s", r.Step.Name, reason)
	}
	if MayBeOlder(r) {
		reason += " (can be older, because of an import or a gap)"
	}
	digest := onced.FullTenant(onced.ServiceOf(r.Tenant), onced.LocalTenant(r.RouteDigest))
	return kind{r.Route, reason, digest, HasLookup(r), r.Unfinished || r.Operation != nil}
}

func (k kind) digest() string {
	return fmt.Sprintf("%.4x", sha256.Sum256(fmt.Append(nil, k)))
}

// span counts keys, and has the limits of their times.
type span struct {
	count       int
	first, last onced.Instant // of their first use
	unknownBy   onced.Instant // when the last outcome became unknown
}

func (s span) join(other span) span {
	if s.count == 0 {
		return other
	}
	return span{s.count + other.count, min(s.first, other.first), max(s.last, other.last), max(s.unknownBy, other.unknownBy)}
}

// UnknownGroups sorts records into groups by route, reason, and time, without keeping them. It goes by the first use of a key, because
// a retry, a lookup, or a late report can move the time at which its outcome became unknown. The zero value is ready to use.
type UnknownGroups struct {
	kinds  map[kind]map[time.Duration]span // by periods that are too short to contain a pause
	others span
}

// Add counts a record. The order of the records does not matter.
func (g *UnknownGroups) Add(r onced.Record) {
	k := kindOf(r)
	one := span{1, r.CreatedAt, r.CreatedAt, r.UnknownSince()}
	if g.kinds == nil {
		g.kinds = map[kind]map[time.Duration]span{}
	}
	if g.kinds[k] == nil {
		if len(g.kinds) == maxKinds {
			g.others = g.others.join(one)
			return
		}
		g.kinds[k] = map[time.Duration]span{}
	}
	period := r.CreatedAt.Sub(0).Truncate(pause)
	g.kinds[k][period] = g.kinds[k][period].join(one)
}

// List returns the groups, the largest first. If there are too many, a last one without an ID counts the remaining keys.
func (g *UnknownGroups) List() (groups []UnknownGroup) {
	for k, periods := range g.kinds {
		var s span
		for _, period := range slices.Sorted(maps.Keys(periods)) {
			s = s.join(periods[period])
			if next, ok := periods[period+pause]; ok && next.first.Sub(s.last) < pause {
				continue
			}
			id := GroupSelector{k.digest(), s}.String()
			groups = append(groups, UnknownGroup{
				ID: id, Service: onced.ServiceOf(k.routeDigest), Route: k.route, Reason: k.reason, Count: s.count, First: s.first, Last: s.last,
			})
			s = span{}
		}
	}
	slices.SortFunc(groups, func(a, b UnknownGroup) int {
		return cmp.Or(b.Count-a.Count, cmp.Compare(a.First, b.First), cmp.Compare(a.ID, b.ID))
	})
	if len(groups) <= maxGroups {
		return groups
	}
	rest := g.others
	for _, small := range groups[maxGroups:] {
		rest = rest.join(span{small.Count, small.First, small.Last, 0})
	}
	return append(groups[:maxGroups], UnknownGroup{Reason: "(all others)", Count: rest.count, First: rest.first, Last: rest.last})
}

// GroupSelector is the ID of a group. It contains the group's limits, so it stays valid while keys are settled, and never selects
// a key that became unknown later. It needs no quotes in a shell. The zero value selects all records.
type GroupSelector struct {
	digest string
	span
}

// The digest comes last, so that an ID is invalid if its end is cut off.
const idFormat = "%x-%x-%x-%8s"

// String returns the ID.
func (s GroupSelector) String() string {
	return fmt.Sprintf(idFormat, s.first, s.last-s.first, s.unknownBy-s.last, s.digest)
}

// UnmarshalText reads an ID.
func (s *GroupSelector) UnmarshalText(text []byte) error {
	_, err := fmt.Sscanf(string(text), idFormat, &s.first, &s.last, &s.unknownBy, &s.digest)
	s.last += s.first
	s.unknownBy += s.last
	if err != nil || s.String() != string(text) {
		return fmt.Errorf("%.60q is not the ID of a group; copy it from onced status", text)
	}
	return nil
}

// Selects reports whether an unknown record belongs to the group.
func (s GroupSelector) Selects(r onced.Record) bool {
	if s.digest == "" {
		return true
	}
	return s.first <= r.CreatedAt && r.CreatedAt <= s.last && r.UnknownSince() <= s.unknownBy && kindOf(r).digest() == s.digest
}
