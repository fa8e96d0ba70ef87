//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/check"
	"github.com/onced/onced/lab/chaos/cluster"
)

// The pause between two comparisons grows with the table, so that they leave most of the machine to the clients.
const (
	comparePause       = 500 * time.Millisecond
	comparePausePerKey = 20 * time.Microsecond
)

// comparisons counts the comparisons on demand, none of which may report a difference.
type comparisons struct {
	Full        int `json:"under_load_with_all_nodes"`
	Partial     int `json:"under_load_with_nodes_left_out"`
	Interrupted int `json:"under_load_interrupted"` // after at least one range
	Quiet       int `json:"after_rounds"`
	Keys        int `json:"keys"`
}

func (c comparisons) String() string {
	return fmt.Sprintf("%s keys; under load %d times with all nodes, %d times with some, and %d times until an interruption;\n"+
		"  after a round %d times", thousands(c.Keys), c.Full, c.Partial, c.Interrupted, c.Quiet)
}

// compareRegularly compares the tables through one node after the other, until ctx ends or keys differ.
func (c *campaign) compareRegularly(ctx context.Context) []check.Violation {
	counts := &c.report.Comparisons
	for turn := 0; ctx.Err() == nil; turn++ {
		through := c.cluster.Nodes()[turn%cluster.Size]
		result, err := c.cluster.Compare(ctx, through)
		counts.Keys += result.Compared
		switch {
		case len(result.Nodes) == 0: // A fault is in the way.
		case err != nil:
			counts.Interrupted++
		case len(result.LeftOut) > 0:
			counts.Partial++
		default:
			counts.Full++
		}
		if err := differences(result); err != nil {
			text := fmt.Sprintf("under load, through %s at %s: %v", through.Name, time.Now().Format("15:04:05.000"), err)
			return []check.Violation{{Check: check.Comparison, Text: text}}
		}
		harness.Sleep(ctx, comparePause+time.Duration(result.Compared)*comparePausePerKey)
	}
	return nil
}

// compareAfterRound compares the tables of the healthy cluster.
func (c *campaign) compareAfterRound(ctx context.Context) error {
	result, err := c.cluster.CompareAll(ctx, c.cluster.Nodes()[c.report.Rounds%cluster.Size])
	c.report.Comparisons.Quiet++
	c.report.Comparisons.Keys += result.Compared
	return errors.Join(err, differences(result))
}

func differences(result replicas.Page) error {
	if len(result.Differences) == 0 {
		return nil
	}
	return fmt.Errorf("%d keys differ, for example %+q", len(result.Differences), result.Differences[0])
}
