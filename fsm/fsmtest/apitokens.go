package fsmtest

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
)

// APITokens returns the tokens in the Keeper's table.
func (k *Keeper) APITokens() admin.APITokens { return apiTokens{k} }

type apiTokens struct{ k *Keeper }

// FindAPIToken implements admin.APITokens.
func (a apiTokens) FindAPIToken(ctx context.Context, digest admin.TokenDigest) (*admin.APIToken, error) {
	tokens, now, err := a.change(ctx, admin.APITokenChange{})
	return tokens.Find(digest, now), err
}

// ListAPITokens implements admin.APITokens.
func (a apiTokens) ListAPITokens(ctx context.Context) (admin.APITokenList, error) {
	return a.ChangeAPITokens(ctx, admin.APITokenChange{})
}

// ChangeAPITokens implements admin.APITokens.
func (a apiTokens) ChangeAPITokens(ctx context.Context, change admin.APITokenChange) (admin.APITokenList, error) {
	tokens, now, err := a.change(ctx, change)
	return tokens.At(now), err
}

// PrivateServices implements admin.APITokens.
func (a apiTokens) PrivateServices() []string {
	a.k.mu.Lock()
	defer a.k.mu.Unlock()
	return a.k.table.Meta().APITokens.PrivateServices()
}

func (a apiTokens) change(ctx context.Context, change admin.APITokenChange) (*fsm.APITokens, onced.Instant, error) {
	result, _, err := a.k.apply(ctx, fsm.APITokensCommand(change))
	a.k.mu.Lock()
	defer a.k.mu.Unlock()
	return a.k.table.Meta().APITokens, onced.Instant(result.Now), err
}
