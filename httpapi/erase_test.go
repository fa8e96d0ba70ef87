package httpapi

import (
	"context"

	"github.com/onced/onced"
)

func (s *scripted) Erase(ctx context.Context, r onced.EraseRequest) (onced.EraseResult, error) {
	return onced.EraseResult{Records: 1, Tenants: []string{"acme"}, External: []onced.ExternalBody{{Blob: "b"}, {Reference: "r"}}}, s.ask(ctx, r)
}

func (s *scripted) AwaitPurge(ctx context.Context) (onced.PurgeStatus, error) {
	return onced.PurgeStatus{Pending: []onced.PendingPurge{{Node: "n3", Down: true, Reason: "it does not respond"}}}, s.ask(ctx, nil)
}
