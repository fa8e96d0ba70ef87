//go:build linux

package cluster

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/reports"
)

// isJustified reports whether a fault can cause a finding: faults make disks slow, full, or broken, and keep members behind. No fault
// changes a setting or a key, copies a node, moves one, or takes a committed entry from a majority: a replacement has a new
// name and address, and only one node at a time has damaged files. Tables differ only in the [Incidents].
func isJustified(kind admin.FindingKind) bool {
	return kind == admin.FindingSlowDisk || kind == admin.FindingOldBytes || kind == admin.FindingCatchUp ||
		kind == admin.FindingDisksFull
}

// statusAlarms returns the unmatched requests of a status, and the warnings and problems that no fault justifies. It finds the
// justified ones by assessing a copy that has only what faults change, so any new kind of problem is an alarm.
func statusAlarms(s admin.ClusterStatus) (alarms []string) {
	faulty := admin.ClusterStatus{ClusterID: s.ClusterID, NodeID: s.NodeID, Role: s.Role, Leader: s.Leader, CommitIndex: s.CommitIndex}
	for _, m := range s.Members {
		hasIncident := m.Reports(admin.FindingTablesDiffer)
		m.MemberInfo = admin.MemberInfo{
			DiskFreeBytes: m.DiskFreeBytes, DiskMinBytes: m.DiskMinBytes,
			Findings: slices.DeleteFunc(slices.Clone(m.Findings), func(f admin.Finding) bool { return !isJustified(f.Kind) }),
		}
		if hasIncident { // It changes the advice about members that are down. Its own text remains an alarm.
			m.Findings = append(m.Findings, admin.Finding{Kind: admin.FindingTablesDiffer})
		}
		faulty.Members = append(faulty.Members, m)
	}
	for _, w := range s.Warnings {
		if w.Kind == "breaker" { // A restart of the service can stop any route.
			faulty.Warnings = append(faulty.Warnings, w)
		}
	}
	faulty.Assess(time.Now())
	for _, problem := range s.Problems {
		if !slices.Contains(faulty.Problems, problem) {
			alarms = append(alarms, "problem: "+problem)
		}
	}
	for _, hint := range s.Hints {
		if strings.HasPrefix(hint, reports.HintWarning) && !slices.Contains(faulty.Hints, hint) {
			alarms = append(alarms, hint)
		}
	}
	for _, u := range s.Unmatched {
		alarms = append(alarms, "unmatched: "+u.Request)
	}
	return alarms
}

// FalseAlarms describes the first finding of each unjustified kind that each node has reported. It reads the logs, because
// the metric onced_finding does not show findings that have ended, or whose node has. Call Failures first, which saves
// the logs of containers.
func (c *Cluster) FalseAlarms() (alarms []string) {
	for _, n := range slices.Concat(c.Nodes(), c.removed) {
		log, err := os.ReadFile(n.Log)
		if err != nil {
			alarms = append(alarms, fmt.Sprintf("the findings of %s are unknown: %v", n.Name, err))
		}
		for _, kind := range slices.DeleteFunc(slices.Clone(admin.FindingKinds), isJustified) {
			text, json := []byte(" finding="+kind), []byte(`"finding":"`+kind+`"`)
			for line := range bytes.Lines(log) {
				if !bytes.Contains(line, text) && !bytes.Contains(line, json) {
					continue
				}
				// The line about the end of a finding does not say which one it was, but follows one that does.
				isEnd := kind == admin.FindingTablesDiffer && bytes.Contains(line, []byte("a problem has ended"))
				if !isEnd && !c.Incidents.justifies(string(line)) {
					alarms = append(alarms, fmt.Sprintf("%s reported %s: %s", n.Name, kind, bytes.TrimSpace(line)))
					break
				}
			}
		}
	}
	return alarms
}
