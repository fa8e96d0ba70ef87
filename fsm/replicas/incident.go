package replicas

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// IncidentID names the value that has the Incident in JSON. As a value, it reaches every node of every release through the
// log, in order with the verdict. Its scope is no database, so the Redis port cannot reach it.
var IncidentID = onced.ID{Tenant: stored.ClusterTenant, Scope: stored.InternalScope, Key: "incident"}

// Guide explains what to do after an incident.
const Guide = "docs/backup.md#tables-differ"

// Incident describes all differences between checksums since an operator has last cleared it.
type Incident struct {
	Since     onced.Instant `json:"since"` // 0 if it is unknown
	Until     onced.Instant `json:"until"`
	Outvoted  []string      `json:"outvoted,omitempty"`
	Undecided bool          `json:"undecided,omitempty"` // new keys are refused
}

// IsUndecided reports whether there is an incident that no majority has decided.
func (i *Incident) IsUndecided() bool { return i != nil && i.Undecided }

// Disputes reports whether a node may have another table than the leader.
func (i *Incident) Disputes(node string) bool {
	return i != nil && (i.Undecided || slices.Contains(i.Outvoted, node))
}

// With returns the incident after a result, or nil if that changes nothing. i is nil if there is no incident.
// Only a majority ends an undecided one, because silence decides nothing.
func (i *Incident) With(r Result, now onced.Instant) *Incident {
	differs := r.Undecided || len(r.Outvoted) > 0
	if i == nil && !differs {
		return nil
	}
	if i == nil {
		return &Incident{Since: r.Since, Until: now, Outvoted: r.Outvoted, Undecided: r.Undecided}
	}
	next := Incident{
		Since: i.Since, Until: now, Undecided: r.Undecided || (i.Undecided && r.Majority == nil),
		Outvoted: slices.Compact(slices.Sorted(slices.Values(slices.Concat(i.Outvoted, r.Outvoted)))),
	}
	differsAgain := r.Since > i.Until
	if differsAgain || next.Undecided != i.Undecided || len(next.Outvoted) > len(i.Outvoted) {
		return &next
	}
	return nil
}

// String says what has happened, and which keys are in doubt.
func (i *Incident) String() string {
	since := "an unknown time"
	if i.Since != 0 {
		since = i.Since.Time().Format(time.RFC3339)
	}
	if i.Undecided {
		return "new keys are refused, because the nodes' tables differ and no majority agrees; keys used since " + since + " are in doubt"
	}
	outvoted := ""
	if len(i.Outvoted) > 0 {
		outvoted = ", and the majority outvoted " + strings.Join(i.Outvoted, " and ")
	}
	until := i.Until.Add(time.Second).Time().Format(time.RFC3339) // The format rounds down.
	return fmt.Sprintf("the nodes' tables differed%s; keys used from %s to %s are in doubt", outvoted, since, until)
}

// Finding is like String, and adds what to do. It returns "" if i is nil.
func (i *Incident) Finding() string {
	switch {
	case i == nil:
		return ""
	case i.Undecided:
		return i.String() + ": start each node that is down, which decides it; if that does not help, replace no node, but follow " + Guide
	}
	return i.String() + ": keep all data directories, follow " + Guide + ", and then run onced incident clear"
}
