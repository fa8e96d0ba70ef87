package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/reports"
)

// Health summarizes the state of a cluster.
type Health string

// The values of Health.
const (
	Healthy    Health = "healthy"
	Degraded   Health = "degraded"    // something is wrong, but the cluster accepts requests or soon does again
	NoMajority Health = "no_majority" // protected requests are refused
)

// maxLag is the number of log entries that a member can be behind without a problem.
const maxLag = 1000

// Assess sets Health and Problems, and appends to Hints. It clears Leader if the leader does not respond, because the
// other members have not noticed this yet or are electing a new one.
func (s *ClusterStatus) Assess(now time.Time) {
	if slices.ContainsFunc(s.Members, func(m Member) bool { return m.ID == s.Leader && m.Down() }) {
		s.Leader = ""
	}
	s.Problems = []string{}
	majority := s.hasMajority()
	s.checkFindings()
	s.checkCluster(majority)
	for _, m := range s.Members {
		switch {
		case !m.Down():
			s.checkMember(m, now)
		case m.NotReady == NotMigrated:
			s.addProblem("%s still runs onced 0.1.0: stop it, and run onced migrate; see docs/upgrade-old.md#from-010", m.ID)
		case m.NotReady == NotTrusted:
			s.addProblem("%s and %s cannot connect, because their cluster secrets or authorities differ, or a certificate is invalid: "+
				"restart no other node, and see docs/rotation.md#if-a-step-is-wrong", s.NodeID, m.ID)
		case !majority, m.Reports(FindingLostEntries): // checkCluster or checkFindings has already reported it.
		case s.anyReports(FindingMovedNode), s.anyReports(FindingTablesDiffer):
			// A replacement would do harm, because the node may be running elsewhere, or have the only intact table.
			s.addProblem("%s does not respond at %s", m.ID, m.Address)
		case m.NotReady != "":
			s.addProblem("%s is down, and a node without its data is running at its address: a replacement takes a minute; "+
				"if this persists, check that node's log", m.ID)
		default:
			s.addProblem("%s is down: start it again, or replace it if its disk is lost", m.ID)
		}
	}
	problems, hints := s.Routes.Assess(s.Services.Private...)
	s.Problems = append(s.Problems, problems...)
	s.Hints = append(s.Hints, hints...)
	s.checkReloads()
	s.checkRejectedCertificates()
	s.checkNotifiers()
	s.AssessBackups(now)
	s.assessEncryption()
	switch {
	case !majority:
		s.Health = NoMajority
	case len(s.Problems) > 0:
		s.Health = Degraded
	default:
		s.Health = Healthy
	}
	s.addHints(now)
}

func (s *ClusterStatus) addProblem(format string, args ...any) {
	s.Problems = append(s.Problems, fmt.Sprintf(format, args...))
}

// checkReloads adds the failed reloads of gateways without a node. Those of nodes are findings.
func (s *ClusterStatus) checkReloads() {
	for _, name := range s.FailedReloads {
		s.addProblem("the gateway %q could not reload a file, and keeps the old content: its log says why; correct the file, and send SIGHUP again", name)
	}
}

// checkFindings adds what the members have noticed themselves. It comes first, because it may explain the other problems.
func (s *ClusterStatus) checkFindings() {
	for _, m := range s.Members {
		for _, f := range m.Findings {
			if !slices.Contains(s.Problems, f.Text) {
				s.Problems = append(s.Problems, f.Text)
			}
		}
	}
}

// anyReports reports whether a member has a finding of the given kind.
func (s *ClusterStatus) anyReports(kind FindingKind) bool {
	return slices.ContainsFunc(s.Members, func(m Member) bool { return m.Reports(kind) })
}

// checkCluster finds the problems that affect all requests.
func (s *ClusterStatus) checkCluster(majority bool) {
	switch {
	case s.Role == "starting" && s.ClusterID != "":
		s.addProblem("%s is starting: if this lasts, its log says what it is waiting for", s.NodeID)
	case s.Role == "starting":
		s.addProblem("%s has not found its cluster yet: its log says what it is waiting for; "+
			"if it was a member before, check the mount of its data directory", s.NodeID)
	case !majority && slices.ContainsFunc(s.Members, func(m Member) bool { return m.NotReady == NotMigrated }):
		s.addProblem("protected requests are refused until a majority of the nodes is migrated")
	case !majority && (s.anyReports(FindingMovedNode) || slices.ContainsFunc(s.Members, func(m Member) bool { return m.NotReady == NotTrusted })):
		// The members are not lost, so a recovery would do harm.
		s.addProblem("protected requests are refused until a majority of the members can reach each other")
	case !majority && s.anyReports(FindingLostEntries):
		s.addProblem("protected requests are refused, because too few members are running and replicating: start those that are down, " +
			"keep all data directories, and see docs/backup.md#bring-back-lost-keys")
	case !majority:
		var down []string
		for _, m := range s.Members {
			if m.Down() {
				down = append(down, m.ID)
			}
		}
		s.addProblem("protected requests are refused, because %s cannot reach %s: start them again, or check the network; "+
			"if their disks are lost, see docs/backup.md#recover-from-a-lost-majority", s.NodeID, strings.Join(down, " and "))
	case slices.ContainsFunc(s.Members, func(m Member) bool { return m.ID == s.NodeID && m.Reports(FindingLostEntries) }):
		// This node no longer hears from the leader.
	case s.Leader == "":
		s.addProblem("there is no leader: if this lasts longer than a few seconds, check that the nodes can reach each other's cluster ports")
	}
}

// checkMember finds the problems of a member that responds.
func (s *ClusterStatus) checkMember(m Member, now time.Time) {
	switch {
	case m.Reports(FindingLostEntries): // checkFindings has already reported it.
	case m.NotReady != "" && s.Leader != "": // Without a leader, no member is ready.
		s.addProblem("%s is not ready: %s (if this lasts, check its log)", m.ID, m.NotReady)
	case m.DiskFreeBytes < 2*m.DiskMinBytes:
		s.addProblem("the disk of %s is nearly full: free some space", m.ID)
	case s.Lag(m) > maxLag:
		s.addProblem("%s is %d log entries behind: if the number grows, check its disk, CPU load, and network", m.ID, s.Lag(m))
	}
	if m.MaxFeatureLevel != 0 && IsTooOld(m.Version, m.MaxFeatureLevel) {
		s.addProblem("%s runs a release before %s, and no newer node can start while it runs: stop it, and upgrade it; see %s",
			m.ID, OldestRelease, UpgradeGuide)
	}
	for _, c := range m.Certificates {
		if now.After(c.RenewalTime()) {
			expires := "expires"
			if now.After(c.ExpiresAt.Time()) {
				expires = "expired"
			}
			s.addProblem("the certificate of %s in %s %s at %s: replace the file, and send SIGHUP to the node",
				m.ID, c.Name, expires, c.ExpiresAt.Time().Format(time.RFC3339))
		}
	}
}

// RenewalTime returns when the certificate should have been replaced: 14 days before it expires. A certificate that is
// valid for less than 8 weeks can be used for three quarters of that time.
func (c Certificate) RenewalTime() time.Time {
	return c.ExpiresAt.Add(-min(14*24*time.Hour, c.ExpiresAt.Sub(c.IssuedAt)/4)).Time()
}

// hasMajority reports whether a majority of the voters responds and takes part in Raft. A node that is starting has not found any.
func (s *ClusterStatus) hasMajority() bool {
	voters, available := 0, 0
	for _, m := range s.Members {
		if m.Voter {
			voters++
			if !m.Down() && !m.Reports(FindingLostEntries) {
				available++
			}
		}
	}
	return s.Role != "starting" && (voters == 0 || 2*available > voters)
}

// StopProblems returns the reasons why the member with the given name should not be stopped now. If name is "", it returns
// the reasons for any member.
func (s *ClusterStatus) StopProblems(name string) []string {
	problems := []string{}
	if s.Leader == "" {
		problems = append(problems, "there is no leader")
	}
	voters, stopsVoter := 0, false
	for _, m := range s.Members {
		if m.Voter {
			voters++
			stopsVoter = stopsVoter || name == "" || m.ID == name
		}
		switch {
		case m.ID == name:
		case m.Down():
			problems = append(problems, m.ID+" is down")
		case !m.Voter:
			problems = append(problems, m.ID+" is not a voter yet")
		case m.NotReady != "":
			problems = append(problems, m.ID+" is not ready: "+m.NotReady)
		case s.Lag(m) > maxLag:
			problems = append(problems, m.ID+" is behind the leader")
		}
	}
	if stopsVoter && voters < 3 {
		problems = append(problems, "the cluster has fewer than three voters, so protected requests fail while one of them is stopped")
	}
	return problems
}

// Lag returns the number of committed log entries that a member has not applied, or 0 if it is unknown.
func (s *ClusterStatus) Lag(m Member) uint64 {
	if m.AppliedIndex == 0 {
		return 0
	}
	return s.CommitIndex - min(s.CommitIndex, m.AppliedIndex)
}

func (s *ClusterStatus) addHints(now time.Time) {
	if slices.ContainsFunc(s.UnknownKeys, func(k UnknownKeys) bool {
		return k.Route != redistable.MarkerRoute && k.Count > k.Unfinished && StaysUnknown(k.Since, now)
	}) {
		s.Hints = append(s.Hints, "add a lookup to the route, so that the gateway settles its unknown keys; "+
			"if the route has one, the gateway's log says why it fails: see docs/lookups.md")
	}
	s.Hints = slices.Concat(s.Hints, s.explainWarnings(), s.explainStops(), s.explainMemory())
	var versions []string
	for _, m := range s.Members {
		if m.Version != "" && !slices.Contains(versions, m.Version) {
			versions = append(versions, m.Version)
		}
	}
	if len(versions) > 1 {
		s.Hints = append(s.Hints, fmt.Sprintf("the nodes run different versions (%s): finish the upgrade", strings.Join(versions, ", ")))
	}
}

// explainStops returns a hint for each reason why named operations wait for a person.
func (s *ClusterStatus) explainStops() (hints []string) {
	for _, k := range s.UnknownKeys {
		if k.Stopped > 0 {
			hints = append(hints, "a named operation waits for a person, because "+k.StopReason.Explanation()+
				"; see docs/troubleshooting.md#a-named-operation-has-stopped")
		}
	}
	slices.Sort(hints)
	return slices.Compact(hints)
}

// StaysUnknown reports whether an outcome has been unknown for so long that a lookup will probably not settle it.
func StaysUnknown(since onced.Instant, now time.Time) bool {
	return now.Sub(since.Time()) > 5*time.Minute
}

// Down reports whether the member does not respond.
func (m Member) Down() bool { return m.Role == "down" }

// checkNotifiers finds the members that would send no notifications as the leader, although others would.
func (s *ClusterStatus) checkNotifiers() {
	var with, without []string
	for _, m := range s.Members {
		switch {
		case m.Down():
		case m.Notifies:
			with = append(with, m.ID)
		default:
			without = append(without, m.ID)
		}
	}
	if len(with) > 0 && len(without) > 0 {
		s.addProblem("notify_url is set on %s, but not on %s: set it on all nodes, because only the leader sends notifications",
			strings.Join(with, " and "), strings.Join(without, " and "))
	}
}

var warningTexts = map[string]string{
	"pattern": "the middleware's pattern %q matches no route that it protects, so its guard is off, and a new key can pay an order again: " +
		"write the whole path, with any prefix, and put the middleware before the route",
	"transaction": "%q calls once inside a database transaction, so after a rollback, a retry gets a success that was not saved: " +
		"call once outside the transaction",
	"hook": "the middleware cannot see the errors that handlers throw in %q, so only the header Onced-Outcome frees a key: " +
		"the log of the service says what to do",
	"result": "a result of the step %q could not be stored in the last 24 hours, so after a crash, its operation needs the step's lookup " +
		"or an operator: return a small, plain value, such as an ID",
}

// EndedTokenHint begins the hint about reports.EndedToken, and is followed by the name of the token. It lacks
// reports.HintWarning, which would let the holder of a revoked token change the health that the console shows.
const EndedTokenHint = "in the last 24 hours, a service has used the expired or revoked token "

// serverWarningTexts explains the warnings of gateways and nodes.
var serverWarningTexts = map[string]string{
	"breaker": "the circuit breaker of %q has refused new keys in the last minute, because your service failed or fell behind for at least one account; " +
		"it lets them through again by itself; see docs/gateway.md#when-your-service-fails",
	"issuer": "the API certificate of %q got a new issuer in the last 24 hours, so callers that do not trust it cannot reconnect: " +
		"check their ca before you restart anything; see docs/rotation.md#replace-a-ca",
}

// nodeCertificate is the kind of the only warning that is a problem. The role client cannot send it.
const nodeCertificate = "node_certificate"

// checkRejectedCertificates adds the gateways that cannot verify a node.
func (s *ClusterStatus) checkRejectedCertificates() {
	for _, w := range s.Warnings {
		if w.Kind == nodeCertificate {
			s.addProblem("the gateway %q rejects the certificate of a node, so it cannot open new connections: "+
				"before you restart anything, do what its log says", w.Subject)
		}
	}
}

// explainWarnings returns the hints for the warnings. They do not affect Health, because any client can send one.
func (s *ClusterStatus) explainWarnings() (hints []string) {
	for _, w := range s.Warnings {
		if w.Kind == nodeCertificate {
			continue
		}
		if w.Kind == reports.EndedToken {
			hints = append(hints, EndedTokenHint+strconv.Quote(w.Subject))
			continue
		}
		text := cmp.Or(warningTexts[w.Kind], "a middleware warns about %q, and the log of its service says why")
		text += "; see docs/middleware.md#warnings"
		text = cmp.Or(serverWarningTexts[w.Kind], text)
		hints = append(hints, reports.HintWarning+fmt.Sprintf(text, w.Subject))
	}
	return hints
}
