package protect

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// A service can redirect a request with 307 or 308, for example to add a slash to the path. Nothing has
// happened yet, so the key is released, and the client repeats the request at the second URL with the
// same key. Its fingerprint differs, because it covers the path.
//
// Once the operation has happened at the second URL, a retry that starts at the first one conflicts
// with its record. An Operation therefore stores each redirect before it releases the key, and replays
// it instead of the conflict. The retry then finds the stored response at the second URL.

// InternalScope is the scope of onced's own records in each tenant.
const InternalScope = stored.InternalScope

// IsRedirect reports whether a status asks the client to repeat its request at another URL.
func IsRedirect(status int) bool {
	return status == http.StatusTemporaryRedirect || status == http.StatusPermanentRedirect
}

const (
	// redirectSlack is how much longer a redirect is kept than a response, because the operation at the
	// second URL ends later.
	redirectSlack = time.Hour
	// maxToken is larger than any token (spec §3.10).
	maxToken = 1 << 53
)

// StoreInternal stores a response in one of onced's own records. If the record is already completed, it
// does nothing, so it is safe to repeat.
func StoreInternal(ctx context.Context, k onced.Keeper, id onced.ID, retention time.Duration, response *onced.Response) error {
	return storeInternal(ctx, k, onced.ReserveRequest{ID: id, Retention: retention}, response)
}

func storeInternal(ctx context.Context, k onced.Keeper, r onced.ReserveRequest, response *onced.Response) error {
	r.Owner, r.OnLapse = "onced", onced.Retry
	granted, err := k.Reserve(ctx, r)
	if err != nil || granted.Replayed {
		return err
	}
	_, err = k.Complete(ctx, onced.CompleteRequest{ID: r.ID, Token: granted.Record.Token, Response: response})
	return err
}

// storeRedirect stores the redirect of the ending.
func (o *Operation) storeRedirect(ctx context.Context) error {
	id := o.redirectID()
	id.Key += onced.Key(fmt.Sprintf("%016d", uint64(maxToken-o.State.Token))) // sorts the latest redirect first
	id.Key += onced.Key(o.Request.OwnerSuffix)
	retention := cmp.Or(o.Request.Retention, onced.DefaultRetention) + redirectSlack
	redirect := *o.ending.Redirect
	redirect.BodyOmitted = false // clients need only the headers
	subject := &onced.Subject{Labels: map[string]string{stored.RedirectLabel: stored.KeyDigest(o.Request.ID)}}
	err := storeInternal(ctx, o.internal(), onced.ReserveRequest{ID: id, Retention: min(retention, onced.MaxRetention), Subject: subject}, &redirect)
	switch onced.CodeOf(err) {
	case onced.CodeResponseTooLarge, onced.CodeInvalidRequest, onced.CodeQuotaExceeded:
		o.Log.Error("a redirect cannot be stored; a later retry at its URL gets a conflict", "error", err)
	case "":
	default:
		return err
	}
	o.ending.Redirect = nil
	return nil
}

// ReplayRedirect returns the latest redirect of this request as a replay, or the Keeper's conflict if
// the request was never redirected under this key.
func (o *Operation) ReplayRedirect(ctx context.Context, conflict error) (onced.ReserveResult, error) {
	id := o.redirectID()
	page, err := o.internal().List(ctx, onced.ListRequest{Tenant: id.Tenant, Scope: &id.Scope, State: onced.StateCompleted, Prefix: string(id.Key), Limit: 1})
	if err != nil {
		return onced.ReserveResult{}, err
	}
	if len(page.Records) == 0 || stored.TagsDiffer(string(page.Records[0].Key), o.Request.OwnerSuffix) {
		return onced.ReserveResult{}, conflict
	}
	rec, err := o.internal().Get(ctx, onced.GetRequest{ID: page.Records[0].ID})
	if onced.CodeOf(err) == onced.CodeKeyNotFound { // it has just expired
		err = conflict
	}
	return onced.ReserveResult{Replayed: true, Record: rec}, err
}

// redirectID returns the ID of this request's redirects. Each redirect adds its own suffix to the key.
func (o *Operation) redirectID() onced.ID {
	r := o.Request
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", r.Scope, r.Key, r.Fingerprint))
	return onced.ID{Tenant: r.Tenant, Scope: InternalScope, Key: onced.Key(stored.RedirectNote + "." + base64.RawURLEncoding.EncodeToString(sum[:]) + ".")}
}

func (o *Operation) internal() onced.Keeper {
	if o.Internal != nil {
		return o.Internal
	}
	return o.Keeper
}
