package gateway

import (
	"sync"
	"time"

	"github.com/onced/onced"
)

// detector finds clients that create a new key for each retry: they send the same payload with different
// keys within a short time (docs/gateway.md#clients-that-change-keys). It only reports them, because two identical operations can be
// intentional.
//
// Its memory is limited. If a tenant has too many requests, the detector forgets only that tenant's
// requests. It can therefore report too few retries, but not too many.
type detector struct {
	mu      sync.Mutex
	tenants map[string]*tenantRequests
	total   int // requests of all tenants
}

// tenantRequests are the recent requests of a tenant.
type tenantRequests struct {
	byFingerprint map[string]keyUse
	logged        time.Time // when a retry with a new key was last logged
}

// keyUse is the latest use of a key for a fingerprint.
type keyUse struct {
	keyDigest string
	time      time.Time
}

const (
	maxDetectorRequests = 64 << 10
	maxTenantRequests   = maxDetectorRequests / 2
	detectorLogInterval = time.Minute // for each tenant
)

// check remembers a request. If the same payload was sent with another key within the window, it returns the
// digest of that key, and whether to log the request.
func (d *detector) check(id onced.ID, fingerprint string, window time.Duration) (earlierKeyDigest string, log bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.total >= maxDetectorRequests || d.tenants == nil {
		d.tenants, d.total = map[string]*tenantRequests{}, 0
	}
	t := d.tenants[id.Tenant]
	if t == nil {
		t = &tenantRequests{byFingerprint: map[string]keyUse{}}
		d.tenants[id.Tenant] = t
	}
	if len(t.byFingerprint) >= maxTenantRequests {
		d.total -= len(t.byFingerprint)
		clear(t.byFingerprint)
	}
	now := time.Now()
	earlier, ok := t.byFingerprint[fingerprint]
	if !ok {
		d.total++
	}
	t.byFingerprint[fingerprint] = keyUse{keyDigest: id.Digest(), time: now}
	if !ok || earlier.keyDigest == id.Digest() || now.Sub(earlier.time) >= window {
		return "", false
	}
	if log = now.Sub(t.logged) >= detectorLogInterval; log {
		t.logged = now
	}
	return earlier.keyDigest, log
}

// detectRetry reports a request that is probably a retry with a new key. It ignores requests without a body,
// and those whose fingerprint includes nothing of it or only some fields, because two orders can have the same amount.
// A request that has passed once_per follows a decline, or is for another order.
func (o *operation) detectRetry() {
	if o.cfg.DetectWindow == 0 || len(o.body) == 0 || o.policy.IgnoresBody || o.policy.HasOncePer() || o.policy.HasPays() {
		return
	}
	earlier, log := o.g.detector.check(o.id, o.fingerprint, o.cfg.DetectWindow)
	if earlier != "" {
		o.g.Meter.SuspectedRetry(o.id.Tenant)
	}
	if log {
		o.log.Warn("gateway: the same payload was sent with another key; the client may create a new key for each retry",
			"route", o.policy.Match, "earlier_key_digest", earlier)
	}
}
