// Package issuers tells a gateway under which other issuers the key of a request can be stored.
//
// The tenant of a JWT depends on its issuer, and one identity provider can have several. Gateways therefore leave a note in
// the cluster for each issuer under which they store keys. After a gateway has reserved a key, it looks for that key under
// the other issuers. Of two simultaneous requests, at least one thus sees the other.
//
// With a single issuer, that costs one read per [maxAge]. A provider can also have an issuer for each of its customers. Only
// the first few then get a note. The others share one, and leave a note for each key instead.
//
// A gateway trusts its copy of the notes for [maxAge]. Before it uses an issuer beside others, it waits that long. Every
// request that does not know the new issuer has then reserved its key, so that the gateway finds it.
package issuers

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// A note is an internal record of stored.IssuerTenant. Its key is SUBJECT/NAME/HOUR, where HOUR is when it expires. A later note with
// the same name extends it. These texts are stored.
const others = "others" // the name of the note that the issuers beyond maxNamed share

const (
	maxNamed = 3 // Each costs the others a read for every new key.
	maxAge   = time.Second
	// slack is how much longer a note is kept than a key. It covers the rounding of HOUR, and the differences between clocks.
	slack = 3 * time.Hour
	// maxLifetime leaves room to extend a note only once a day.
	maxLifetime = onced.MaxRetention - 24*time.Hour
)

// Registry is a gateway's copy of the notes about the issuers of one service. It is safe for concurrent use.
type Registry struct {
	subject string
	turn    chan struct{} // has an element while the notes are read
	view    atomic.Pointer[view]
}

// view contains the notes at one time. It is immutable.
type view struct {
	read  time.Time        // when the read began
	named map[string]entry // by issuer
	rest  entry            // for the other issuers; zero if there are none
}

type entry struct {
	expires time.Time
	known   time.Time // from then on, all gateways know the note
}

// New returns the registry of a service whose accounts come from a claim.
func New(service, claim string) *Registry {
	r := &Registry{subject: stored.IssuerSubject(service, claim), turn: make(chan struct{}, 1)}
	r.view.Store(&view{})
	return r
}

// Use describes a key that the gateway has reserved.
type Use struct {
	ID       onced.ID
	Issuer   string        // from which ID.Tenant is derived
	Account  string        // the value of the claim
	Lifetime time.Duration // how long the key's record can exist
}

// needs returns how long a note must exist for the key.
func (u Use) needs() time.Duration { return min(u.Lifetime+slack, maxLifetime) }

// Alone reports whether the cluster is known to have no other issuer, so that Record and Others have nothing to do.
func (r *Registry) Alone(u Use) bool {
	v := r.view.Load()
	return time.Since(v.read) < maxAge && len(v.named) == 1 && v.rest.expires.IsZero() && v.named[u.Issuer].covers(u)
}

func (e entry) covers(u Use) bool { return time.Until(e.expires) >= u.needs() }

// Record leaves the notes that lead other issuers to a key. It returns when Others can be called at the earliest.
func (r *Registry) Record(ctx context.Context, k onced.Keeper, u Use) (time.Time, error) {
	v, err := r.load(ctx, k, time.Now().Add(-maxAge))
	if err != nil {
		return time.Time{}, err
	}
	own, named := v.named[u.Issuer]
	name, body := stored.NoteDigest(u.Issuer), u.Issuer
	if named = named || len(v.named) < maxNamed; !named {
		own, name, body = v.rest, others, ""
		if err := writeNote(ctx, k, r.subjectOf(u), u.ID.Tenant, "", u.needs()); err != nil {
			return time.Time{}, err
		}
	}
	if !own.covers(u) {
		if err := writeNote(ctx, k, r.subject, name, body, min(2*u.needs(), onced.MaxRetention)); err != nil {
			return time.Time{}, err
		}
		if v, err = r.load(ctx, k, time.Now()); err != nil {
			return time.Time{}, err
		}
		if own = v.rest; named {
			own = v.named[u.Issuer]
		}
	}
	if named && len(v.named) == 1 && v.rest.expires.IsZero() {
		return time.Time{}, nil // An issuer that comes later waits for this one.
	}
	return own.known, nil
}

// Others calls Record, and returns where other gateways can have stored the same key for the same value of the claim: under
// the issuers, or in the tenants. Both can include those of u. The key must be reserved before the call.
func (r *Registry) Others(ctx context.Context, k onced.Keeper, u Use) (issuers, tenants []string, err error) {
	known, err := r.Record(ctx, k, u)
	if err != nil {
		return nil, nil, err
	}
	select {
	case <-time.After(time.Until(known)):
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
	v := r.view.Load()
	for issuer := range v.named {
		issuers = append(issuers, issuer)
	}
	if !v.rest.expires.IsZero() {
		found, err := readNotes(ctx, k, r.subjectOf(u))
		if err != nil {
			return nil, nil, err
		}
		for tenant := range found {
			tenants = append(tenants, tenant)
		}
	}
	return issuers, tenants, nil
}

// subjectOf returns the subject of the notes about one key, whose names are tenants.
func (r *Registry) subjectOf(u Use) string {
	return stored.NoteDigest(r.subject, u.Account, u.ID.Scope, string(u.ID.Key))
}

// load returns a view that was read after a time.
func (r *Registry) load(ctx context.Context, k onced.Keeper, after time.Time) (*view, error) {
	if v := r.view.Load(); v.read.After(after) {
		return v, nil
	}
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	old := r.view.Load()
	if old.read.After(after) {
		return old, nil
	}
	v := &view{read: time.Now(), named: map[string]entry{}}
	found, err := readNotes(ctx, k, r.subject)
	if err != nil {
		return nil, err
	}
	for name, note := range found {
		if name == others {
			v.rest = old.rest.extendedBy(note)
			continue
		}
		issuer, err := old.issuerOf(ctx, k, name, note)
		if err != nil {
			return nil, err
		}
		v.named[issuer] = old.named[issuer].extendedBy(note)
	}
	r.view.Store(v)
	return v, nil
}

// extendedBy returns the entry for a note that has just been read. e is the previous entry, and can be zero.
func (e entry) extendedBy(note onced.Record) entry {
	if time.Until(e.expires) < time.Hour { // The note can have been missing in the meantime.
		e.known = time.Now().Add(maxAge)
	}
	e.expires = note.ExpiresAt.Time()
	return e
}

// issuerOf returns the issuer in a note. A list of records does not contain their bodies.
func (v *view) issuerOf(ctx context.Context, k onced.Keeper, name string, note onced.Record) (string, error) {
	for issuer := range v.named {
		if stored.NoteDigest(issuer) == name {
			return issuer, nil
		}
	}
	rec, err := k.Get(ctx, onced.GetRequest{ID: note.ID})
	if err != nil {
		return "", err
	}
	if rec.Response == nil {
		return "", onced.Problemf(onced.CodeUnavailable, "the note about an issuer has changed")
	}
	return string(rec.Response.Body), nil
}

// writeNote is safe to repeat, also on other gateways.
func writeNote(ctx context.Context, k onced.Keeper, subject, name, body string, retention time.Duration) error {
	key := fmt.Sprintf("%s/%s/%d", subject, name, time.Now().Add(retention).Unix()/3600)
	id := onced.ID{Tenant: stored.IssuerTenant, Scope: protect.InternalScope, Key: onced.Key(key)}
	return protect.StoreInternal(ctx, k, id, retention, &onced.Response{Status: http.StatusOK, Body: []byte(body)})
}

// readNotes returns the notes about a subject by name. Of several with one name, it returns the one that expires last.
func readNotes(ctx context.Context, k onced.Keeper, subject string) (map[string]onced.Record, error) {
	found := map[string]onced.Record{}
	request := onced.ListRequest{Tenant: stored.IssuerTenant, Scope: new(protect.InternalScope), Prefix: subject + "/", Limit: onced.MaxListLimit}
	for {
		page, err := k.List(ctx, request)
		if err != nil {
			return nil, err
		}
		for _, note := range page.Records {
			name, _, _ := strings.Cut(strings.TrimPrefix(string(note.Key), request.Prefix), "/")
			if note.State == onced.StateCompleted && note.ExpiresAt > found[name].ExpiresAt {
				found[name] = note
			}
		}
		if request.Cursor = page.NextCursor; request.Cursor == "" {
			return found, nil
		}
	}
}
