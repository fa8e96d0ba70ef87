//go:build linux

package cluster

import (
	"context"
	"fmt"
	"slices"

	"github.com/onced/onced/internal/harness"
)

// Running returns the nodes that are running.
func (c *Cluster) Running() []*Node {
	return slices.DeleteFunc(c.Nodes(), func(n *Node) bool { return !n.Running() })
}

// Term returns the highest Raft term of the running nodes. Each election raises it.
func (c *Cluster) Term(ctx context.Context) (term int, err error) {
	for _, n := range c.Running() {
		metrics, err := n.Metrics(ctx)
		if err != nil {
			return 0, fmt.Errorf("reading the term of %s: %w", n.Name, err)
		}
		term = max(term, int(metrics["onced_term"]))
	}
	return term, nil
}

// WaitCaughtUp waits until the running nodes reach each other, and have applied what was committed before the call.
// A node can be ready long before that.
func (c *Cluster) WaitCaughtUp(ctx context.Context) error {
	var committed uint64
	for _, n := range c.Running() {
		if status, err := n.Status(ctx); err == nil { // the loop below reports a lasting error
			committed = max(committed, status.CommitIndex)
		}
	}
	return harness.Poll(ctx, func() error {
		running := c.Running()
		for _, n := range running {
			metrics, err := n.Metrics(ctx)
			if err != nil {
				return err
			}
			if applied := uint64(metrics["onced_applied_index"]); applied < committed {
				return fmt.Errorf("%s has applied %d of %d entries", n.Name, applied, committed)
			}
			status, err := n.Status(ctx)
			if err != nil {
				return err
			}
			for _, m := range status.Members {
				if m.Role == "down" && slices.ContainsFunc(running, func(other *Node) bool { return other.Name == m.ID }) {
					return fmt.Errorf("%s does not reach %s", n.Name, m.ID)
				}
			}
		}
		return nil
	})
}
