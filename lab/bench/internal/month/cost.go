package month

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/clients"
)

const (
	// referenceKeys is the size of the table with which the large one is compared.
	referenceKeys = 1_000_000
	// turns is how often the two nodes alternate, because the speed of a machine drifts.
	turns = 10
)

// caller is a way to send new keys.
type caller struct {
	name        string
	concurrency int
	keysPerCall int
	operation   func(clients.Keys, *clients.Client, int) error
}

var (
	singly    = caller{"Pairs", 64, 1, clients.Keys.Pair}
	inBatches = caller{"Batches", 4, clients.BatchSize, clients.Keys.Batch}
)

// send sends new keys to a node, until the count of calls or the duration in o is reached.
func (c caller) send(ctx context.Context, n *node, o harness.LoadOptions) (harness.LoadResult, error) {
	keys := newKeys()
	o.Callers = c.concurrency
	return n.run(ctx, o, func(client *clients.Client, i int) error { return c.operation(keys, client, i) })
}

// cost compares the CPU time of a new key with that in a small table.
func (m *measurement) cost(ctx context.Context) error {
	for _, c := range []caller{singly, inBatches} {
		if err := m.compare(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

// compare adds the same number of keys to both tables. The small one grows from half of referenceKeys to one and a half times
// as many. A node's usage includes the compactions that follow its turn.
func (m *measurement) compare(ctx context.Context, c caller) (err error) {
	added := min(referenceKeys, m.Keys)
	small, err := m.newSmallNode(ctx, history{added / 2, month})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, small.remove()) }()
	if _, err := small.start(ctx); err != nil {
		return err
	}
	var cpu, elapsed [2]time.Duration
	for turn := range turns {
		fmt.Fprintf(m.Progress, "  %s, turn %d of %d\n", c.name, turn+1, turns)
		for i, n := range []*node{small, m.large} {
			before, beforeErr := n.settle(ctx)
			result, err := c.send(ctx, n, harness.LoadOptions{Count: added / turns / c.keysPerCall})
			after, afterErr := n.settle(ctx)
			if err := errors.Join(beforeErr, err, afterErr); err != nil {
				return err
			}
			cpu[i] += after.CPU - before.CPU
			elapsed[i] += result.Elapsed
		}
	}
	for i, table := range []string{"small", "large"} {
		name := fmt.Sprintf("%s, %s table", c.name, table)
		m.add(name, "per second", float64(added)/elapsed[i].Seconds())
		m.add(name+", CPU time per pair", "µs", float64(cpu[i].Microseconds())/float64(added))
	}
	m.add(c.name+", CPU time of the large table ÷ the small one", "", cpu[1].Seconds()/cpu[0].Seconds())
	return nil
}
