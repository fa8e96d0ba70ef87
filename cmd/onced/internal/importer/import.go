package importer

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// Cluster is the part of admin.Transfer that an import needs.
type Cluster interface {
	Import(ctx context.Context, r admin.ImportRequest) ([]admin.ImportOutcome, error)
}

// Counts contains the number of entries by their result.
type Counts struct {
	Read    int `json:"read"`
	Added   int `json:"added"`
	Updated int `json:"updated"`
	Present int `json:"present"`
	Expired int `json:"expired"`
	Skipped int `json:"skipped"`
	Failed  int `json:"failed"`
	Unknown int `json:"unknown"` // were in progress in the source; the other numbers include them
}

// Import is a run of onced import.
type Import struct {
	Source  Source
	Cluster Cluster // nil for a dry run, which does not save its state either
	State   *State  // must have been saved

	Understood func(Entry)        // is called for each valid entry
	Failed     func(Entry, error) // is called for each entry that fails
	Progress   func(done float64) // is called after each page
}

// ErrConflict is the error of an entry whose key has a different record in the cluster.
var ErrConflict = errors.New("onced already has another operation, result, or guard for this key; " +
	"compare it with onced keys get: if both are the same operation, keep it, and only if it is wrong, delete it with onced keys forget")

var (
	errValueConflict = errors.New("onced already has another value for this key; " +
		"check it with GET at the Redis port, and if the source is right, delete it there with DEL")
	errQuota = errors.New("the tenant has reached its quota; increase tenant_max_keys")
)

// Run imports all entries after the position of the state. If it reaches the end, it deletes the file of the state and
// returns nil, even if entries have failed.
func (i *Import) Run(ctx context.Context) error {
	err := i.Source.Read(ctx, i.State.Position, func(page Page) error {
		if err := i.importPage(ctx, page); err != nil {
			return err
		}
		i.Progress(page.Done)
		if i.Cluster == nil || page.Next == "" {
			return ctx.Err()
		}
		i.State.Position = page.Next
		return i.State.Save()
	})
	if i.Cluster != nil && (err == nil || i.State.Position == "") { // There is nothing to resume.
		err = cmp.Or(err, i.State.remove())
	}
	return err
}

func (i *Import) importPage(ctx context.Context, page Page) error {
	var batch Page
	for _, e := range page.Entries {
		i.State.Read++
		if errors.Is(e.Err, errSkipped) {
			i.State.Skipped++
			continue
		}
		if e.Err != nil {
			i.fail(e, e.Err)
			continue
		}
		if i.Cluster == nil && expired(e.Item) {
			i.State.Expired++
			continue
		}
		if e.Item.State == onced.StateUnknown {
			i.State.Unknown++
		}
		for _, u := range e.Unguarded {
			if !expired(e.Item) {
				i.State.addUnguarded(u)
			}
		}
		i.Understood(e)
		for _, e := range e.withCopy() {
			batch.add(e)
			if !batch.full() {
				continue
			}
			if err := i.send(ctx, batch.Entries); err != nil {
				return err
			}
			batch = Page{}
		}
	}
	return i.send(ctx, batch.Entries)
}

// expired reports whether a cluster would find that the item has expired. Unknown records never expire.
func expired(item admin.Item) bool {
	canExpire := item.ExpiresAt != 0 && (item.State != onced.StateUnknown || item.Value != nil)
	return canExpire && time.Since(item.ExpiresAt.Time()) >= item.Tombstone
}

// send imports entries in one call. If the cluster refuses its size, send divides it to find the entries that are too large.
func (i *Import) send(ctx context.Context, entries []Entry) error {
	if i.Cluster == nil || len(entries) == 0 {
		return nil
	}
	items := make([]admin.Item, len(entries))
	for n, e := range entries {
		items[n] = e.Item
	}
	outcomes, err := i.Cluster.Import(ctx, admin.ImportRequest{Items: items})
	switch code := onced.CodeOf(err); {
	case err == nil:
		for n, outcome := range outcomes {
			i.count(entries[n], outcome)
		}
		return nil
	case code != onced.CodeResponseTooLarge && code != onced.CodeRequestTooLarge:
		return err
	case len(entries) == 1:
		i.fail(entries[0], err)
		return nil
	}
	if err := i.send(ctx, entries[:len(entries)/2]); err != nil {
		return err
	}
	return i.send(ctx, entries[len(entries)/2:])
}

func (i *Import) count(e Entry, outcome admin.ImportOutcome) {
	if e.isCopy && outcome != admin.ImportConflict && outcome != admin.ImportOverQuota {
		return
	}
	switch outcome {
	case admin.ImportAdded:
		i.State.Added++
	case admin.ImportUpdated:
		i.State.Updated++
	case admin.ImportPresent:
		i.State.Present++
	case admin.ImportExpired:
		i.State.Expired++
	case admin.ImportConflict:
		if e.Item.Value != nil {
			i.fail(e, errValueConflict)
		} else {
			i.fail(e, ErrConflict)
		}
	case admin.ImportOverQuota:
		i.fail(e, errQuota)
	}
}

func (i *Import) fail(e Entry, err error) {
	if p, ok := errors.AsType[*onced.Problem](err); ok {
		err = errors.New(p.Detail) // Codes describe requests, not entries.
	}
	i.State.Failed++
	i.Failed(e, err)
}
