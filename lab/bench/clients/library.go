package clients

import (
	"context"
	"fmt"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/frontend"
)

// KeeperPair is like Pair, but calls onced through its Go client.
func (k Keys) KeeperPair(ctx context.Context, keeper onced.Keeper, i int) error {
	id := onced.ID{Key: onced.Key(k.Key(i))}
	r, err := keeper.Reserve(ctx, onced.ReserveRequest{ID: id, Fingerprint: k.fingerprint(i), Retention: k.Retention(i), Tombstone: k.Tombstone})
	if err != nil {
		return err
	}
	if r.Replayed {
		return fmt.Errorf("the new key %s was replayed", id.Key)
	}
	_, err = keeper.Complete(ctx, onced.CompleteRequest{ID: id, Token: r.Record.Token, Response: k.data.Response(k.body, i)})
	return err
}

// StorePair is like Pair, but calls a store without its frontend.
func (k Keys) StorePair(ctx context.Context, store frontend.Store, i int) error {
	key := k.Key(i)
	r, err := store.Reserve(ctx, key, k.fingerprint(i), k.Retention(i))
	if err != nil {
		return err
	}
	if r.Response != nil {
		return fmt.Errorf("the new key %s was replayed", key)
	}
	return store.Complete(ctx, key, r.Token, k.data.Append([]byte("201\nContent-Type: application/json\n\n"), k.body, i))
}

func (k Keys) fingerprint(i int) string { return string(k.data.Append(nil, harness.Fingerprint, i)) }
