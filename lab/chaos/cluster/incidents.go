//go:build linux

package cluster

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"sync"

	"github.com/onced/onced/internal/admin"
)

// Incidents are the findings about tables that differ which a fault has caused on purpose. All others are false alarms.
//
// A node that restarts applies the end of its log again, and can briefly report an incident that was cleared. An incident
// is therefore recognized by the start of its period in doubt, and not by the time of the report.
type Incidents struct {
	mu        sync.Mutex
	expecting bool
	starts    []string
}

var periodStart = regexp.MustCompile(`keys used (?:from|since) (an unknown time|\S+)`)

// Expect justifies any incident until the call of Identify.
func (i *Incidents) Expect() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.expecting = true
}

// Identify justifies the incident of a finding, and no new ones. It returns an error if the finding names no period.
func (i *Incidents) Identify(finding string) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.expecting = false
	match := periodStart.FindStringSubmatch(finding)
	if match == nil || match[1] == "an unknown time" {
		return fmt.Errorf("the finding %q does not name the period in doubt", finding)
	}
	i.starts = append(i.starts, match[1])
	return nil
}

// justifies reports whether a text is about one of the incidents.
func (i *Incidents) justifies(text string) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	match := periodStart.FindStringSubmatch(text)
	if match == nil {
		return false
	}
	return i.expecting || slices.Contains(i.starts, match[1])
}

// Incident returns the node's own finding about tables that differ, or "".
func (n *Node) Incident(ctx context.Context) (string, error) {
	status, err := n.Status(ctx)
	if err != nil {
		return "", err
	}
	i := slices.IndexFunc(status.Members, func(m admin.Member) bool { return m.ID == n.Name })
	if i < 0 {
		return "", fmt.Errorf("%s is missing from its own status", n.Name)
	}
	for _, f := range status.Members[i].Findings {
		if f.Kind == admin.FindingTablesDiffer {
			return f.Text, nil
		}
	}
	return "", nil
}

// CheckNoIncident returns an error if a node reports that tables differ.
func (c *Cluster) CheckNoIncident(ctx context.Context) error {
	for _, n := range c.Nodes() {
		finding, err := n.Incident(ctx)
		if err != nil {
			return err
		}
		if finding != "" {
			return fmt.Errorf("%s reports %q", n.Name, finding)
		}
	}
	return nil
}
