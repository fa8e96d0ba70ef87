//go:build linux

package cluster

import (
	"bytes"
	"fmt"
	"os"
	"slices"

	"github.com/onced/onced"
)

// falseAlarms are the findings that no fault justifies. No fault copies a node, moves one, or takes a committed entry
// from a majority: a replacement has a new name and address, and only one node at a time has damaged files.
var falseAlarms = []onced.FindingKind{onced.FindingLostEntries, onced.FindingCopiedNode, onced.FindingMovedNode}

// FalseAlarms describes the first finding of each such kind that each node has reported. It reads the logs, because
// the metric onced_finding does not show findings that have ended, or whose node has. Call Failures first, which saves
// the logs of containers.
func (c *Cluster) FalseAlarms() (alarms []string) {
	for _, n := range slices.Concat(c.Nodes(), c.removed) {
		log, err := os.ReadFile(n.Log)
		if err != nil {
			alarms = append(alarms, fmt.Sprintf("the findings of %s are unknown: %v", n.Name, err))
		}
		for _, kind := range falseAlarms {
			text, json := []byte(" finding="+kind), []byte(`"finding":"`+kind+`"`)
			for line := range bytes.Lines(log) {
				if bytes.Contains(line, text) || bytes.Contains(line, json) {
					alarms = append(alarms, fmt.Sprintf("%s reported %s: %s", n.Name, kind, bytes.TrimSpace(line)))
					break
				}
			}
		}
	}
	return alarms
}
