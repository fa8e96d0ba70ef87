package cli

import (
	"cmp"
	"context"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/remote"
)

// KeyClient is a client for operators. For them, the markers of the Redis port are records like all others.
type KeyClient struct {
	*remote.Client
	Limits func() tokenLimits
}

// IsMarker reports whether a scope contains markers of the Redis port.
func IsMarker(scope string) bool { return strings.HasPrefix(scope, onced.MarkerScope) }

// markerCursor begins the cursors of the markers, which follow the last record of a list.
const markerCursor = "redis:"

// List implements onced.Keeper.
func (k KeyClient) List(ctx context.Context, r onced.ListRequest) (onced.ListResult, error) {
	if r.Unfinished || r.Scope != nil && !IsMarker(*r.Scope) {
		return k.Client.List(ctx, r)
	}
	cursor, ok := strings.CutPrefix(r.Cursor, markerCursor)
	if r.Scope == nil && !ok {
		page, err := k.Client.List(ctx, r)
		if page.NextCursor == "" {
			page.NextCursor = markerCursor
		}
		return page, err
	}
	r.Cursor = cursor
	page, err := k.ListMarkers(ctx, r)
	if page.NextCursor != "" {
		page.NextCursor = markerCursor + page.NextCursor
	}
	return page, err
}

// Get implements onced.Keeper.
func (k KeyClient) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	if !IsMarker(r.Scope) {
		return k.Client.Get(ctx, r)
	}
	if r.Wait != 0 || r.Stale {
		return onced.Record{}, onced.Problemf(onced.CodeInvalidRequest, "--wait and --stale: not allowed for a key of the Redis port")
	}
	page, err := k.ListMarkers(ctx, onced.ListRequest{Tenant: r.Tenant, Scope: &r.Scope, Prefix: string(r.Key), Limit: 1})
	if err == nil && (len(page.Records) == 0 || page.Records[0].Key != r.Key) {
		err = onced.Problemf(onced.CodeKeyNotFound, "no application has marked this key as in progress, but it can have a result")
	}
	if err != nil {
		return onced.Record{}, err
	}
	return page.Records[0], nil
}

// Resolve implements onced.Keeper. The body of the response is the new value of a marker.
func (k KeyClient) Resolve(ctx context.Context, r onced.ResolveRequest) (onced.Record, error) {
	if !IsMarker(r.Scope) {
		return k.Client.Resolve(ctx, r)
	}
	marker := redistable.ResolveMarkerRequest{ID: r.ID, Token: r.Token, Reason: r.Reason}
	if r.Response != nil {
		value := string(r.Response.Body)
		marker.Value = &value
	}
	return onced.Record{ID: r.ID}, k.ResolveMarker(ctx, marker)
}

// Forget implements onced.Keeper.
func (k KeyClient) Forget(ctx context.Context, r onced.ForgetRequest) error {
	if !IsMarker(r.Scope) {
		return k.Client.Forget(ctx, r)
	}
	record, err := k.Get(ctx, onced.GetRequest{ID: r.ID})
	if err != nil {
		return err
	}
	if !r.Force {
		return onced.Problemf(onced.CodeOutcomeUnknown, "the application may still be running the operation")
	}
	reason := cmp.Or(r.Reason, "onced keys forget")
	return k.ResolveMarker(ctx, redistable.ResolveMarkerRequest{ID: r.ID, Token: record.Token, Reason: reason})
}
