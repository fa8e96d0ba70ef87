package transfercmd

import (
	"context"
	"fmt"
	"hash/maphash"
	"io"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/progress"
)

// repeatFinder finds the operations that have run both in the source of an import and in the cluster. An import counts them
// as present if the responses are equal, but their records were created at different times.
type repeatFinder struct {
	onced.Transfer
	seed    maphash.Seed
	created map[uint64]onced.Instant // of the items that were present, by the hash of their ID
}

func newRepeatFinder(cluster onced.Transfer) *repeatFinder {
	return &repeatFinder{Transfer: cluster, seed: maphash.MakeSeed(), created: map[uint64]onced.Instant{}}
}

// Import implements importer.Cluster.
func (f *repeatFinder) Import(ctx context.Context, r onced.ImportRequest) ([]onced.ImportOutcome, error) {
	outcomes, err := f.Transfer.Import(ctx, r)
	for i, outcome := range outcomes {
		if item := r.Items[i]; outcome == onced.ImportPresent && item.CreatedAt != 0 {
			f.created[maphash.Comparable(f.seed, item.ID)] = item.CreatedAt
		}
	}
	return outcomes, err
}

// report reads all keys of the cluster, and lists the repeated ones. It returns an error if there are any.
func (f *repeatFinder) report(ctx context.Context, w io.Writer) error {
	bar := progress.New(w)
	bar.Begin("compare", "keys")
	defer bar.Finish()
	var page onced.ExportResult
	keys, repeats := 0, 0
	for more := true; more; more = page.NextCursor != "" {
		var err error
		if page, err = f.Export(ctx, page.NextCursor); err != nil {
			return fmt.Errorf("looking for repeated operations: %w; repeat the command", err)
		}
		for _, item := range page.Items {
			if first, ok := f.created[maphash.Comparable(f.seed, item.ID)]; ok && first != item.CreatedAt {
				repeats++
				bar.Printf("repeated: tenant %s, scope %q, key %q: started at %s and at %s", item.Tenant, item.Scope, item.Key,
					first.Time().Format(time.RFC3339), item.CreatedAt.Time().Format(time.RFC3339))
			}
		}
		keys += len(page.Items)
		bar.Show(0, progress.Thousands(keys)+" keys")
	}
	if repeats == 0 {
		return nil
	}
	return fmt.Errorf("%s of the present keys started twice; check in your service whether their operations ran twice", progress.Thousands(repeats))
}
