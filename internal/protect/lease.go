package protect

import (
	"context"
	"time"

	"github.com/onced/onced"
)

// leaseRenewer renews the lease of one reservation.
type leaseRenewer struct {
	*Operation
	token  onced.Token
	until  time.Time // when the lease expires at the earliest, by this machine's clock
	warned bool
}

// StartRenewing renews the lease in the background until the outcome is recorded or ctx ends. A duplicate therefore
// cannot take over while the response of a finished operation is still being stored.
func (o *Operation) StartRenewing(ctx context.Context) {
	if o.Request.Lease <= 0 {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	k := &leaseRenewer{Operation: o, token: o.State.Token, until: time.Unix(0, o.renewed.Load()).Add(o.Request.Lease)}
	// Most operations end before the first renewal, and so never need a goroutine.
	first := time.AfterFunc(min(o.Request.Lease/3, max(time.Until(k.until)/2, 1)), func() {
		defer close(ended)
		k.run(ctx)
	})
	o.stop = func() {
		cancel()
		if first.Stop() {
			k.Operation = nil // Go can keep a stopped timer until it is due, and with it the request and the response.
			close(ended)
		}
		<-ended
	}
}

// StopRenewing ends the renewals and waits for a call that is in flight. Record calls it when the outcome is recorded.
func (o *Operation) StopRenewing() {
	if o.stop != nil {
		o.stop()
	}
}

func (k *leaseRenewer) run(ctx context.Context) {
	for ctx.Err() == nil {
		if next := k.renewOnce(ctx); next <= 0 || !sleep(ctx, next) {
			return
		}
	}
}

// renewOnce renews the lease and returns the delay before the next renewal, or 0 if there is nothing left to renew.
func (k *leaseRenewer) renewOnce(ctx context.Context) time.Duration {
	lease := k.Request.Lease
	call, cancel := context.WithTimeout(ctx, max(lease/3, k.Timeout))
	defer cancel()
	if !k.warned { // a hanging call must not delay the warning that the lease is about to expire
		alarm := time.AfterFunc(time.Until(k.until)-lease/6, cancel)
		defer alarm.Stop()
	}
	sent := time.Now()
	rec, err := k.Keeper.Renew(call, onced.RenewRequest{ID: k.Request.ID, Token: k.token, Lease: lease})
	switch code := onced.CodeOf(err); {
	case ctx.Err() != nil:
		return 0
	case code == "":
		k.extended(sent, rec)
		k.until, k.warned = sent.Add(lease), false
		return lease / 3
	case Lost(code):
		k.lost.Store(true)
		k.notify(err, true)
		return 0
	}
	k.Log.Warn("renewing the lease failed; trying again", "error", err)
	if time.Until(k.until) <= lease/6 && !k.warned {
		k.warned = true
		k.notify(err, false)
	}
	return lease / 12
}

func (k *leaseRenewer) notify(err error, lost bool) {
	if k.LeaseEnds != nil {
		k.LeaseEnds(err, lost)
	}
}

// sleep waits for d and reports whether ctx is still valid.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
