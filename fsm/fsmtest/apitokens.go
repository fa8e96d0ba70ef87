package fsmtest

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// APITokens returns the tokens in the Keeper's table.
func (k *Keeper) APITokens() onced.APITokens { return apiTokens{k} }

type apiTokens struct{ k *Keeper }

// FindAPIToken implements onced.APITokens.
func (a apiTokens) FindAPIToken(ctx context.Context, digest onced.TokenDigest) (*onced.APIToken, error) {
	tokens, now, err := a.change(ctx, onced.APITokenChange{})
	return tokens.Find(digest, now), err
}

// ListAPITokens implements onced.APITokens.
func (a apiTokens) ListAPITokens(ctx context.Context) (onced.APITokenList, error) {
	return a.ChangeAPITokens(ctx, onced.APITokenChange{})
}

// ChangeAPITokens implements onced.APITokens.
func (a apiTokens) ChangeAPITokens(ctx context.Context, change onced.APITokenChange) (onced.APITokenList, error) {
	tokens, now, err := a.change(ctx, change)
	return tokens.At(now), err
}

func (a apiTokens) change(ctx context.Context, change onced.APITokenChange) (*fsm.APITokens, onced.Instant, error) {
	result, _, err := a.k.apply(ctx, fsm.APITokensCommand(change))
	a.k.mu.Lock()
	defer a.k.mu.Unlock()
	return a.k.table.Meta().APITokens, onced.Instant(result.Now), err
}
