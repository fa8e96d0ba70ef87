package keys

import (
	"context"
	"encoding/hex"
	"fmt"
	"regexp"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/store"
)

var _ redistable.Markers = (*Calls)(nil)

// ListMarkers implements redistable.Markers.
func (k *Calls) ListMarkers(ctx context.Context, r onced.ListRequest) (onced.ListResult, error) {
	if r.Scope != nil {
		database, err := markerDatabase(*r.Scope)
		if err != nil {
			return onced.ListResult{}, err
		}
		r.Scope = &database
	}
	r.Prefix = unescapeKey(r.Prefix)
	result, err := k.list(ctx, r, store.ListQuery{Markers: true})
	for i := range result.Records {
		record := &result.Records[i]
		record.ID = MarkerID(record.ID)
	}
	return result, err
}

// ResolveMarker implements redistable.Markers.
func (k *Calls) ResolveMarker(ctx context.Context, r redistable.ResolveMarkerRequest) error {
	if err := r.Validate(); err != nil {
		return err
	}
	database, err := markerDatabase(r.Scope)
	if err != nil {
		return err
	}
	write := redistable.ValueWrite{
		Key: unescapeKey(string(r.Key)), Action: redistable.DeleteValue, If: redistable.IfMarker | redistable.IfWrittenAt, WrittenAt: onced.Instant(r.Token),
	}
	if r.Value != nil {
		current, err := k.ReadValues(ctx, redistable.ReadValuesRequest{Tenant: r.Tenant, Scope: database, Keys: []string{write.Key}})
		if err != nil {
			return err
		}
		if v := current.Values[0]; v != nil && !v.Erased {
			if err := k.checkResult(write.Key, v.Data, []byte(*r.Value), current.Now.Time()); err != nil {
				return onced.Problemf(onced.CodeInvalidRequest, "%s", err)
			}
		}
		write.Action, write.Data, write.Expiry.Keep = redistable.SetValue, []byte(*r.Value), true
		// Applications often let a marker expire much earlier than a result.
		if v := current.Values[0]; v != nil && v.ExpiresAt != 0 && v.ExpiresAt < current.Now.Add(onced.DefaultRetention) {
			write.Expiry = redistable.ExpiryTime{AfterMs: onced.DefaultRetention.Milliseconds()}
		}
	}
	id := MarkerID(onced.ID{Tenant: r.Tenant, Scope: database, Key: onced.Key(write.Key)}) // The operator may have escaped more bytes.
	results, err := k.writeValues(ctx, redistable.WriteValuesRequest{Tenant: r.Tenant, Scope: database, Writes: []redistable.ValueWrite{write}},
		fsm.ResolveDecision(id, r.Value != nil, r.Who, r.Reason))
	switch {
	case onced.CodeOf(err) == onced.CodeOutcomeUnknown: // This code is about operations, not about calls.
		return Unavailable(err)
	case err != nil:
		return err
	case !results[0].Existed:
		return onced.Problemf(onced.CodeKeyNotFound, "the key has no value")
	case !results[0].Applied:
		return onced.Problemf(onced.CodeStaleToken, "the application has set the key again")
	}
	return nil
}

// MarkerID returns the ID of the record that shows a marker, given the ID of the value.
func MarkerID(value onced.ID) onced.ID {
	return onced.ID{Tenant: value.Tenant, Scope: onced.MarkerScope + value.Scope, Key: onced.Key(escapeKey(string(value.Key)))}
}

// markerDatabase returns the scope of the values whose markers have the given scope.
func markerDatabase(scope string) (string, error) {
	database, ok := strings.CutPrefix(scope, onced.MarkerScope)
	if !ok {
		return "", onced.Problemf(onced.CodeInvalidRequest,
			"the scope is %.80q; expected %s followed by the number of a database", scope, onced.MarkerScope)
	}
	return database, nil
}

// escapeKey returns a key that can be an argument in a shell, in quotes.
func escapeKey(key string) string {
	var escaped strings.Builder
	for _, c := range []byte(key) {
		if c > ' ' && c <= '~' && !strings.ContainsRune(`%'"`, rune(c)) {
			escaped.WriteByte(c)
		} else {
			fmt.Fprintf(&escaped, "%%%02X", c)
		}
	}
	return escaped.String()
}

var escapedByte = regexp.MustCompile(`%[0-9A-Fa-f]{2}`)

// unescapeKey is the inverse of escapeKey. The key can also be the beginning of a key.
func unescapeKey(key string) string {
	return escapedByte.ReplaceAllStringFunc(key, func(escape string) string {
		b, _ := hex.DecodeString(escape[1:])
		return string(b)
	})
}
