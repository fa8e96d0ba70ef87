package jwks

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/lestrrat-go/httprc/v3"
)

const (
	// Between these limits, the provider's Cache-Control decides when the keys are fetched again. A key that it has removed
	// works until then.
	minRefresh, maxRefresh = time.Minute, 5 * time.Minute

	// Pause is the time between two fetches that tokens cause, and between two attempts after a failure.
	Pause = 5 * time.Second

	fetchTimeout = 5 * time.Second
	// patience delays the report of failing fetches. It does not apply until the first keys have arrived.
	patience = time.Minute
)

// ErrTooSoon means that another token has just caused a fetch.
var ErrTooSoon = errors.New("the keys were fetched a moment ago")

// Remote contains the keys at a URL. It keeps the last keys while the provider fails. It is safe for concurrent use.
type Remote struct {
	resource *httprc.ResourceBase[[]jose.JSONWebKey]
	name     string        // the URL without its query, which can contain a secret
	fetched  chan struct{} // has an element if Follow has not seen the result of a fetch

	mu       sync.Mutex
	running  *fetch // nil if there is none
	last     *fetch // the latest that has ended
	demanded *fetch // the latest that a token has caused
	failing  time.Time
	follower *follower // nil unless Follow is active
}

// fetch is one request to the provider.
type fetch struct {
	start time.Time
	keyID string        // of the token that caused it
	done  chan struct{} // closed when err is set
	err   error
}

// NewRemote returns a Remote without keys. It does not connect to the provider.
func NewRemote(address string) (*Remote, error) { return newRemote(address, newClient()) }

func newRemote(address string, client httprc.HTTPClient) (*Remote, error) {
	name, err := checkURL(address)
	if err != nil {
		return nil, err
	}
	resource, err := httprc.NewResource(address, httprc.TransformFunc[[]jose.JSONWebKey](readResponse),
		httprc.WithHTTPClient(client), httprc.WithMinInterval(minRefresh), httprc.WithMaxInterval(maxRefresh))
	return &Remote{resource: resource, name: name, fetched: make(chan struct{}, 1)}, err
}

// URL returns the address of the keys.
func (r *Remote) URL() string { return r.resource.URL() }

// Keys returns the known keys. The caller must not modify them.
func (r *Remote) Keys() []jose.JSONWebKey { return r.resource.Resource() }

// Find fetches the keys for a token whose key is not known. If it returns nil, and the key is still missing, the provider
// does not have it.
func (r *Remote) Find(keyID string) error {
	r.mu.Lock()
	earlier := r.running
	r.mu.Unlock()
	if earlier != nil { // It can bring the key. It proves nothing if it does not, because it began before the token arrived.
		if <-earlier.done; earlier.err != nil || r.has(keyID) {
			return earlier.err
		}
	}
	r.mu.Lock()
	f := r.demanded
	if f == nil || time.Since(f.start) >= Pause {
		f = r.startLocked()
		f.keyID, r.demanded = keyID, f
	}
	r.mu.Unlock()
	if <-f.done; f.err == nil && f.keyID != keyID && !r.has(keyID) {
		return ErrTooSoon
	}
	return f.err
}

func (r *Remote) has(keyID string) bool {
	for _, key := range r.Keys() {
		if key.KeyID == keyID {
			return true
		}
	}
	return false
}

// startLocked starts a fetch unless one is already running, and returns it.
func (r *Remote) startLocked() *fetch {
	if r.running != nil {
		return r.running
	}
	f, parent := &fetch{start: time.Now(), done: make(chan struct{})}, context.Background()
	if r.running = f; r.follower != nil {
		parent = r.follower.ctx
	}
	go func() {
		ctx, cancel := context.WithTimeout(parent, fetchTimeout)
		defer cancel()
		r.finish(f, r.resource.Sync(ctx))
	}()
	return f
}

func (r *Remote) finish(f *fetch, err error) {
	if err == nil && len(r.Keys()) == 0 {
		err = errEmptyJWKS
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.failing = time.Time{}
	} else if f.err = fmt.Errorf("fetching %s: %w", r.name, causeOf(err)); r.failing.IsZero() {
		r.failing = f.start
	}
	r.running, r.last = nil, f
	close(f.done)
	select {
	case r.fetched <- struct{}{}:
	default:
	}
}

// follower is the goroutine that keeps the keys up to date.
type follower struct {
	ctx    context.Context
	cancel context.CancelFunc
	done   chan struct{}
}

// Follow fetches the keys now, and keeps them up to date until ctx ends or Stop is called. After each fetch, it calls report
// with a lasting failure, or with nil. If it is already active, it only fetches the keys. It does not block.
func (r *Remote) Follow(ctx context.Context, report func(error)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.follower == nil {
		f := &follower{done: make(chan struct{})}
		f.ctx, f.cancel = context.WithCancel(ctx)
		r.follower = f
		go r.follow(f, report)
	}
	r.startLocked()
}

func (r *Remote) follow(f *follower, report func(error)) {
	defer close(f.done)
	var due <-chan time.Time
	for {
		select {
		case <-f.ctx.Done():
			return
		case <-due:
			r.mu.Lock()
			r.startLocked()
			r.mu.Unlock()
		case <-r.fetched:
			next, failure := r.state()
			if due = time.After(next); f.ctx.Err() == nil {
				report(failure)
			}
		}
	}
}

// state returns the time until the next fetch, and the failure that an operator must know about.
func (r *Remote) state() (next time.Duration, failure error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.last.err == nil:
		return max(time.Until(r.resource.Next()), Pause), nil
	case len(r.Keys()) == 0 || time.Since(r.failing) >= patience:
		return Pause, r.last.err
	}
	return Pause, nil
}

// Stop ends Follow for good, and waits for its last report. Requests that are still running can use the keys.
func (r *Remote) Stop() {
	r.mu.Lock()
	f := r.follower
	r.mu.Unlock()
	if f != nil {
		f.cancel()
		<-f.done
	}
}
