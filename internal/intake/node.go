package intake

import (
	"context"
	"time"

	"github.com/onced/onced"
)

// Node has the budgets that the API and the Redis port of a node share.
type Node struct {
	Requests Budget
	Results  Budget // the requests that can store a response, for which other requests may be waiting
	Replies  Budget
	storing  Budget // the copies of responses on their way through the log into the table
}

// SetMemory divides the usable memory of the node.
func (n *Node) SetMemory(usable int64) {
	for _, b := range []*Budget{&n.Requests, &n.Results, &n.Replies} {
		b.SetLimit(usable/16, false)
	}
	n.storing.SetLimit(usable/16, true)
}

// These are the times for which their callers wait for memory.
const (
	Patience       = 3 * time.Second  // for a reply; shorter than one try of a client
	UploadPatience = 20 * time.Second // for a request, which can carry the result of an operation
)

// Keeper returns k, but it stores only a few large responses at a time.
func (n *Node) Keeper(k onced.Keeper) onced.Keeper { return storingKeeper{k, &n.storing} }

type storingKeeper struct {
	onced.Keeper
	budget *Budget
}

// Complete implements onced.Keeper.
func (k storingKeeper) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	const copies = 8
	if size := ResponseSize(r.Response); size > Small {
		hold := Hold{Budget: k.budget}
		defer hold.Release()
		if err := hold.Await(ctx, UploadPatience, copies*int64(size)); err != nil {
			return onced.Record{}, err
		}
	}
	return k.Keeper.Complete(ctx, r)
}
