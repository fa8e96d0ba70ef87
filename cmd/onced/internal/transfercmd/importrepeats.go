package transfercmd

import (
	"context"
	"fmt"
	"hash/maphash"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/terminal"
)

// repeatFinder finds the operations that have run both in the source of an import and in the cluster. An import accepts two kinds
// of them: a key with equal responses from different times, and another key for the same order.
type repeatFinder struct {
	admin.Transfer
	records onced.Keeper
	seed    maphash.Seed
	created map[uint64]onced.Instant // of the items that were present, by the hash of their ID
	guarded map[uint64]bool          // the hashes of the IDs of the items with a guard
	orders  map[order]payment        // of the items
}

// order is the name and the value of a once_per or a pays, for one tenant or for all.
type order struct{ tenant, digest string }

// payment is a record that blocks an order.
type payment struct {
	onced.ID
	state   onced.State
	created onced.Instant
}

func (p payment) String() string {
	return fmt.Sprintf("tenant %s, scope %q, key %q (%s, started at %s)", p.Tenant, p.Scope, p.Key, p.state, p.created.Time().Format(time.RFC3339))
}

func newRepeatFinder(cluster admin.Transfer, records onced.Keeper) *repeatFinder {
	return &repeatFinder{
		Transfer: cluster, records: records, seed: maphash.MakeSeed(),
		created: map[uint64]onced.Instant{}, guarded: map[uint64]bool{}, orders: map[order]payment{},
	}
}

// Import implements importer.Cluster. A lookup can return another response than the first one, which is no conflict here.
func (f *repeatFinder) Import(ctx context.Context, r admin.ImportRequest) ([]admin.ImportOutcome, error) {
	outcomes, err := f.Transfer.Import(ctx, r)
	for i, outcome := range outcomes {
		item := &r.Items[i]
		id := maphash.Comparable(f.seed, item.ID)
		switch {
		case outcome == admin.ImportPresent && item.CreatedAt != 0:
			f.created[id] = item.CreatedAt
		case outcome == admin.ImportConflict:
			if rec, ok := f.onlyReplayed(ctx, item, item.CreatedAt); ok && rec.State == onced.StateCompleted && blocksLike(&rec, item) {
				outcomes[i] = admin.ImportPresent
			}
		}
		if !item.Subject.IsGuarded() || outcome == admin.ImportExpired {
			continue
		}
		f.guarded[id] = true
		for _, g := range blockingGuards(item) {
			for _, o := range ordersOf(item, g) {
				f.orders[o] = payment{item.ID, item.State, item.CreatedAt}
			}
		}
	}
	return outcomes, err
}

// blockingGuards returns the guards that allow no other success after an item.
func blockingGuards(item *admin.Item) (guards []onced.Guard) {
	s := item.Subject
	if s == nil || item.Declined || item.Allowed {
		return nil
	}
	if s.HasOrder() && item.OrderStatus != onced.OrderFailed {
		guards = append(guards, s.Pays.Guard())
	}
	if s.OncePer != (onced.Guard{}) {
		guards = append(guards, s.OncePer)
	}
	return guards
}

// ordersOf returns the orders under which a guard counts an item.
func ordersOf(item *admin.Item, g onced.Guard) []order {
	digest := string(item.Subject.AppendDigest(nil, g))
	if g.AcrossAccounts {
		return []order{{item.Tenant, digest}, {"", digest}}
	}
	return []order{{item.Tenant, digest}}
}

// blocksLike reports whether a record blocks every order that an item does.
func blocksLike(rec *onced.Record, item *admin.Item) bool {
	return !slices.ContainsFunc(blockingGuards(item), func(g onced.Guard) bool {
		return !rec.Blocks() || !slices.Contains(rec.Subject.Guards(), g) || rec.Subject.Contradicts(item.Subject)
	})
}

// onlyReplayed returns the cluster's record of an item's key, and whether it shows that a lookup has found the operation that
// began at first, instead of running another. It returns false if it cannot read the record.
func (f *repeatFinder) onlyReplayed(ctx context.Context, item *admin.Item, first onced.Instant) (onced.Record, bool) {
	if item.Value != nil {
		return onced.Record{}, false
	}
	rec, err := f.records.Get(ctx, onced.GetRequest{ID: item.ID})
	switch {
	case err != nil:
		return rec, false
	case len(rec.Attempts) == 0:
		return rec, isAmbiguous(rec.UnknownReason)
	}
	return rec, !slices.ContainsFunc(rec.Attempts, func(a onced.Attempt) bool {
		foundAtOnce := a.SettledBy == onced.ByLookup && a.UnknownAt == 0
		isFirst := a.StartedAt == first && (a.SettledBy == onced.ByLookup || a.Outcome == onced.AttemptUnknown) // The backup had it.
		return a.Outcome != onced.AttemptNotExecuted && !foundAtOnce && !isFirst && !isAmbiguous(a.UnknownReason)
	})
}

// isAmbiguous reports whether a key is unknown only because a lookup has found it, perhaps for another account.
func isAmbiguous(reason string) bool {
	return reason == stored.AmbiguousAtGateway || reason == stored.AmbiguousInTable
}

// describeRepeat says what an item of the cluster repeats, or returns "".
func (f *repeatFinder) describeRepeat(ctx context.Context, item *admin.Item) (text string, isOrder bool) {
	id := maphash.Comparable(f.seed, item.ID)
	first, present := f.created[id]
	if present && first != item.CreatedAt {
		text = fmt.Sprintf("tenant %s, scope %q, key %q: started at %s and at %s", item.Tenant, item.Scope, item.Key,
			first.Time().Format(time.RFC3339), item.CreatedAt.Time().Format(time.RFC3339))
	}
	for _, g := range blockingGuards(item) {
		for _, o := range ordersOf(item, g) {
			if earlier, ok := f.orders[o]; ok && text == "" && !f.guarded[id] { // The source knew about its own keys.
				first, isOrder = earlier.created, true
				text = fmt.Sprintf("%s has two keys: %s in the file, and %s in the cluster",
					cli.LabelText(item.Subject, g.Label), earlier, payment{item.ID, item.State, item.CreatedAt})
			}
		}
	}
	if text == "" {
		return "", false
	}
	if _, ok := f.onlyReplayed(ctx, item, first); ok {
		return "", false
	}
	return text, isOrder
}

// report reads all keys of the cluster, and lists the repeated ones. It returns an error if there are any.
func (f *repeatFinder) report(ctx context.Context, w io.Writer) error {
	bar := terminal.NewBar(w)
	bar.Begin("compare", "keys")
	defer bar.Finish()
	var page admin.ExportResult
	keys, repeatedKeys, repeatedOrders := 0, 0, 0
	for more := true; more; more = page.NextCursor != "" {
		var err error
		if page, err = f.Export(ctx, page.NextCursor); err != nil {
			return fmt.Errorf("looking for repeated operations: %w; repeat the command", err)
		}
		for i := range page.Items {
			text, isOrder := f.describeRepeat(ctx, &page.Items[i])
			switch {
			case text == "":
				continue
			case isOrder:
				repeatedOrders++
			default:
				repeatedKeys++
			}
			bar.Printf("repeated: %s", text)
		}
		keys += len(page.Items)
		bar.Show(0, terminal.Thousands(keys)+" keys")
	}
	var counts []string
	if repeatedKeys > 0 {
		counts = append(counts, terminal.Thousands(repeatedKeys)+" of the present keys started twice")
	}
	if repeatedOrders > 0 {
		counts = append(counts, terminal.Thousands(repeatedOrders)+" of the cluster's keys started for an order that another key may have paid")
	}
	if counts == nil {
		return nil
	}
	return fmt.Errorf("%s; check in your service whether their operations ran twice", strings.Join(counts, ", and "))
}
