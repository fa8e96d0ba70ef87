// Package doctor finds mistakes in the setup of a cluster, and says what to change.
//
// The nodes measure, onced doctor collects their results as [Facts], and [Examine] evaluates them without any I/O. A
// check never passes for lack of facts: it is skipped, and a member without a diagnosis causes a finding.
package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced/internal/admin"
)

// Facts is what is known about a cluster.
type Facts struct {
	Now    time.Time
	Status admin.ClusterStatus // from the best-informed node; zero if none responds
	Nodes  []admin.NodeDiagnosis
	APIs   []API
	Twins  string // describes two processes that run as the same node, or is ""
	// NoChoice says why other commands refuse to use a cluster. Status may then be that of a stray node.
	NoChoice error
}

// API is the result of calling the API of a node.
type API struct {
	URL        string
	Err        error
	Discovered bool // the URL is from the cluster and not from the user, so it may be meant for another network
}

// Level is the result of a check, or the severity of a finding.
type Level string

// The values of Level.
const (
	Skipped Level = "skipped" // there were no facts to check
	OK      Level = "ok"
	Note    Level = "note"    // a risk that can be intended, so it does not count for the report's level
	Warning Level = "warning" // the cluster is slow or at risk
	Error   Level = "error"   // something fails now, or operations can run twice
)

func worse(a, b Level) Level {
	order := []Level{Skipped, OK, Note, Warning, Error}
	return order[max(slices.Index(order, a), slices.Index(order, b))]
}

// Report is the output of onced doctor.
type Report struct {
	Level  Level                 `json:"level"` // the worst of all checks
	Checks []Check               `json:"checks"`
	Nodes  []admin.NodeDiagnosis `json:"nodes,omitempty"`
}

// Check is the result for one topic.
type Check struct {
	Name     string    `json:"name"`
	Level    Level     `json:"level"`
	Summary  string    `json:"summary"` // what was measured
	Findings []Finding `json:"findings,omitempty"`
}

// Finding is something that the operator should change.
type Finding struct {
	Level   Level  `json:"level"`
	Problem string `json:"problem"`
	Fix     string `json:"fix,omitempty"` // "" if Problem already says what to do
}

// summarize says what was measured, and marks the check as done.
func (c *Check) summarize(format string, args ...any) {
	c.Level, c.Summary = worse(c.Level, OK), fmt.Sprintf(format, args...)
}

func (c *Check) add(level Level, problem, fix string) {
	c.Level, c.Findings = worse(c.Level, level), append(c.Findings, Finding{level, problem, fix})
}

// addOnce adds a problem that says what to do, unless the check already has it. Several members can report the same one.
func (c *Check) addOnce(level Level, problem string) {
	if !slices.ContainsFunc(c.Findings, func(f Finding) bool { return f.Problem == problem }) {
		c.add(level, problem, "")
	}
}

// Examine runs all checks.
func Examine(f Facts) Report {
	r := Report{Level: OK, Nodes: f.Nodes}
	for _, check := range []struct {
		name string
		run  func(*Check)
	}{
		{"cluster", f.checkCluster}, {"ports", f.checkPorts}, {"clocks", f.checkClocks}, {"disks", f.checkDisks},
		{"limits", f.checkLimits}, {"certificates", f.checkCertificates}, {"versions", f.checkVersions}, {"settings", f.checkSettings},
		{"routes", f.checkRoutes}, {"redis", f.checkRedis},
	} {
		c := Check{Name: check.name, Level: Skipped, Summary: "nothing was measured"}
		check.run(&c)
		r.Level, r.Checks = worse(r.Level, c.Level), append(r.Checks, c)
	}
	if r.Level == Note {
		r.Level = OK
	}
	return r
}

// HasNode reports whether there is a diagnosis of a node.
func (f *Facts) HasNode(clusterID, nodeID string) bool {
	return slices.ContainsFunc(f.Nodes, func(n admin.NodeDiagnosis) bool { return n.ClusterID == clusterID && n.NodeID == nodeID })
}

// AddFindings adds to f.Status what the nodes of its cluster report about themselves. The best-informed node may not
// reach them, or may run a release that does not pass findings on.
func (f *Facts) AddFindings(statuses []admin.ClusterStatus) {
	for _, s := range statuses {
		isNode := func(m admin.Member) bool { return m.ID == s.NodeID }
		from, to := slices.IndexFunc(s.Members, isNode), slices.IndexFunc(f.Status.Members, isNode)
		if s.ClusterID == f.Status.ClusterID && from >= 0 && to >= 0 {
			// checkCluster reports each text once.
			f.Status.Members[to].Findings = slices.Concat(f.Status.Members[to].Findings, s.Members[from].Findings)
			f.Status.Members[to].Redis = cmp.Or(s.Members[from].Redis, f.Status.Members[to].Redis)
		}
	}
}

func count(n int, noun string) string { return english.Plural(n, noun, "") }

func series(words []string) string { return english.OxfordWordSeries(words, "and") }

// formatMs formats a duration, rounded for readability.
func formatMs(ms float64) string {
	if ms < 1000 {
		return fmt.Sprintf("%.1fms", ms)
	}
	return time.Duration(ms * float64(time.Millisecond)).Round(100 * time.Millisecond).String()
}

// electionMs returns a node's election timeout. A node that is just starting reports no settings.
func electionMs(n admin.NodeDiagnosis) float64 {
	timeout, err := time.ParseDuration(n.Settings["election_timeout"])
	if err != nil {
		timeout = 400 * time.Millisecond
	}
	return float64(timeout.Milliseconds())
}
