package gateway

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/admission"
	"github.com/onced/onced/gateway/internal/grpcwire"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/errorpage"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/protect"
)

// errUnprotected means that the key is optional, and the body has none.
var errUnprotected = errors.New("the request has no key")

// identify reads the request body and determines the request's tenant, key, and fingerprint.
func (o *operation) identify(w http.ResponseWriter) (err error) {
	keyInBody := o.policy.KeyInBody(o.req.Header)
	mayPass := keyInBody && o.policy.KeyOptional() && !o.policy.HasPays() // a request without a key needs no account
	asksLater := mayPass && !o.policy.Authorize.IsZero()                  // nor does it wait for the service
	var accountErr, keyErr error
	if !keyInBody {
		keyErr = o.readKey(nil, "")
	}
	if intake.IsOverload(keyErr) { // Checking the caller can be expensive.
		return keyErr
	}
	if !asksLater {
		accountErr = o.identifyCaller()
	}
	if accountErr != nil && !mayPass {
		return accountErr
	}
	if keyErr != nil { // an invalid key is refused before the body arrives
		return keyErr
	}
	compared, err := o.readRequest(w)
	if err == nil && keyInBody {
		done := o.awaitWork(int64(len(compared.Body)))
		err = o.readKey(compared.Body, compared.Coding)
		done()
	}
	if mayPass && onced.CodeOf(err) == onced.CodeKeyRequired {
		return errUnprotected
	}
	if err == nil && asksLater {
		accountErr = o.identifyCaller()
	}
	if err = cmp.Or(err, accountErr); err != nil {
		return err
	}
	o.chooseWait()
	defer o.awaitWork(decodedSize(len(compared.Body), o.req.Header.Get(grpcwire.EncodingHeader), o.policy.MaxRequest))()
	subject, err := o.match.Subject(compared)
	if err != nil {
		return err
	}
	payment, orderURL, err := o.match.Payment(compared)
	if err != nil {
		return err
	}
	sums := o.policy.Compare(compared)
	if grpcwire.Is(o.req.Header) {
		if sums.Corrected, err = o.uncompressedFingerprint(compared, sums.Fingerprint); err != nil {
			return err
		}
	}
	o.fingerprint = sums.Fingerprint
	o.reservation = &protect.Operation{
		Keeper: &o.g.gated, Internal: o.g.Internal, Timeout: o.g.RequestTimeout, Log: o.log, LeaseEnds: o.logLeaseEnd,
		EarlierFingerprints: func(ctx context.Context) ([]string, error) { return o.earlierFingerprints(ctx, compared) },
		Request: onced.ReserveRequest{
			ID: o.id, Fingerprint: o.fingerprint, OwnerSuffix: ownerSuffix(sums), Lease: o.policy.Lease, Retention: o.policy.Retention,
			Tombstone: o.policy.Tombstone, OnLapse: o.policy.OnLapse,
			Route: o.policy.Match, Request: outbound.TargetOf(o.req).String(), Service: o.policy.Service,
			Timeout: o.policy.AttemptTime(), ProbeAfter: o.policy.ProbeAfter, RouteDigest: o.cfg.digests[o.policy],
			Subject: subject, Pays: payment, ObserveGuards: o.policy.Observes && o.policy.IsGuarded(),
		},
	}
	if payment != nil {
		o.order = lookup.NewOrder(o.g.upstream, o.cfg.Settings, o.policy, o.req, orderURL)
	}
	return nil
}

// readKey determines the scope and the key. It invents them for a payment whose optional key is missing.
// During an overload, it refuses a new key.
func (o *operation) readKey(body []byte, coding string) (err error) {
	o.id.Scope, o.id.Key, err = o.match.Key(o.req.Header, body, coding)
	if onced.CodeOf(err) == onced.CodeKeyRequired && o.policy.KeyOptional() && o.policy.HasPays() {
		o.id.Scope, o.id.Key, err = admission.KeylessScope, admission.InventKey(), nil
	}
	if err != nil || o.policy.Observes { // An observed request runs anyway.
		return err
	}
	return o.g.checkOverload(o.policy.Match, o.id.Key)
}

// chooseWait determines how long a duplicate waits for the running operation.
func (o *operation) chooseWait() {
	switch o.prefer, o.wait = o.preference(), o.policy.Wait; {
	case grpcwire.Is(o.req.Header): // A gRPC client cannot receive 202.
		o.prefer = preference{}
	case o.prefer.async:
		o.wait = o.prefer.wait
	case errorpage.Wanted(o.req.Header):
		o.wait = o.policy.PageWait
	}
}

// readRequest reads and decodes the body, and returns the parts of the request that can be compared.
func (o *operation) readRequest(w http.ResponseWriter) (r fingerprint.Request, err error) {
	if o.body, err = o.readBody(w); err != nil {
		return r, err
	}
	r = fingerprint.Request{RawQuery: o.req.URL.RawQuery, Header: o.req.Header, Raw: o.body}
	r.Method, r.Path = o.match.FingerprintTarget(o.req)
	if codings := o.req.Header["Content-Encoding"]; codings != nil {
		hold := o.newHold(&o.g.work)
		defer hold.Release()
		size := decodedSize(len(o.body), strings.Join(codings, ","), o.policy.MaxRequest)
		if err := hold.Await(o.req.Context(), o.g.RequestTimeout, 2*size); err != nil { // Decoding makes a copy.
			return r, err
		}
	}
	if r.Body, r.Coding, err = decodeBody(o.req.Header, o.body, o.policy.MaxRequest); err != nil {
		return r, err
	}
	if len(r.Body) != len(o.body) { // it is a second body in memory
		err = o.addBody(int64(len(r.Body)))
	}
	return r, err
}

// earlierFingerprints returns the fingerprints that the first release can have computed for a request. See
// protect.MayBeEarlier. That release also decoded brotli and zstd. This can take a lot of work, as decodeBody explains,
// so the gateway decodes one such body at a time.
func (o *operation) earlierFingerprints(ctx context.Context, r fingerprint.Request) ([]string, error) {
	if r.Coding != "" {
		select {
		case o.g.decoding <- struct{}{}:
			defer func() { <-o.g.decoding }()
		case <-ctx.Done():
			return nil, onced.Problemf(onced.CodeUnavailable, "the gateway is busy decoding other requests; nothing was started")
		}
		if plain, err := coding.Decode(r.Coding, r.Raw, o.policy.MaxRequest); err == nil {
			r.Body, r.Coding = plain, ""
		}
	}
	defer o.awaitWork(int64(len(r.Body)))()
	return o.match.EarlierFingerprints(o.req, r), nil
}
